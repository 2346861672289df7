"""What the record of a build keeps of its successes."""

from agent.migrations import released
from agent.runtable.rows.model import Reason
from agent.runtable.ticks import builds
from tests.runtable.hourly import Hourly, hours


def test_a_job_that_becomes_a_build_counts_as_built_and_then_each_success_is_noted():
    d = Hourly().begin("job")
    d.ran("job", 1)
    assert d.record("job").builds == ()
    d.put("job", supersedes=True)
    became = d.table.rows.index
    d.failed("job", 2)
    d.ran("job", 3)
    first, (start, end) = d.record("job").builds
    assert (first, end) == ((became, 0), d.table.rows.index)
    assert became < start < end


def test_a_success_of_an_earlier_revision_counts_as_begun_before_the_new_one():
    d = Hourly().begin("job")
    d.put("job", supersedes=True, revision=2)
    d.ran("job", 1, revision=1)
    d.ran("job", 2, revision=2)
    assert [start > d.record("job").revised_index for start, _end in d.record("job").builds] == [False, True]


def test_the_late_hooks_of_an_older_tick_do_not_make_the_build_older():
    d = Hourly().begin("job")
    d.put("job", supersedes=True)
    d.ran("job", 2)
    builds.succeeded(d.table, "p/job", 1, wrote=False, outdated_revision=None)
    assert len({start for start, _end in d.record("job").builds}) == 1


def test_a_mark_counts_as_a_rebuild_only_if_no_later_tick_has_data():
    d = Hourly().begin("job")
    d.put("job", supersedes=True)
    older = d.failed("job", 1)
    d.ran("job", 2)
    newest = d.failed("job", 3)
    counts = []
    for run_id in (older, newest):
        assert d.mark_run(run_id, failed=False).ok
        counts.append(len(d.record("job").builds))
    assert counts == [1, 2]


def test_the_upgrade_closes_the_ticks_before_a_success_until_their_state_changes():
    d = Hourly().begin("job", "build")
    d.put("build", supersedes=True)
    for hour, reason in enumerate((Reason.EXIT_CODE, Reason.EXIT_CODE, None, Reason.EXIT_CODE)):
        d.ran("job", hour + 1, reason=reason)
    d.ran("build", 1)
    released.rules(20).builds.upgrade(d.table)
    assert (hours(d.record("job").closed), d.record("build").builds) == ([0, 1, 2], ((d.table.rows.index, 0),))
    d.ran("job", 0, reason=Reason.EXIT_CODE)
    assert hours(d.record("job").closed) == [1, 2]
