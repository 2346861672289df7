"""Which ticks a revision makes stale, by the run table alone. The hour 1 is 00:00 of MIDNIGHT."""

from __future__ import annotations

import pytest

from agent.runtable import commands as c
from agent.runtable.rows.model import InstanceState
from agent.runtable.rows.tick_rows import REVISIONS_MAX
from tests.days.stale.jobs import WITH_HOOK, Jobs

MIDNIGHT = "2023-11-15"
TOMORROW = "2023-11-16"


@pytest.fixture(params=[True, False], ids=["prompt", "late"])
def d(request: pytest.FixtureRequest) -> Jobs:
    """load -> facts."""
    d = Jobs(prompt=request.param)
    d.begin()
    d.add("load")
    d.add("facts", "load")
    return d


def test_a_revision_outdates_the_ticks_with_data_until_they_run_with_it(d: Jobs) -> None:
    d.run_all(0, 1, 2)
    d.failed("load", 3)
    d.revise("load", 2)
    assert not d.table.rows.runs
    d.ran("load", 0, revision=2)
    d.ran("facts", 0)
    d.ran("load", 1, revision=2)
    assert (d.roots("load"), d.roots("facts")) == ({"load": [2]}, {"load": [1, 2]})


def test_earlier_ticks_stay_and_only_another_number_has_an_effect(d: Jobs) -> None:
    d.run_all(0, 1)
    d.revise("load", 1, MIDNIGHT)
    assert d.stale() == {}
    d.revise("load", 5, MIDNIGHT)
    d.revise("load", 5)
    d.ran("load", 0)
    d.ran("facts", 0)
    assert d.stale() == {"load": [1], "facts": [1]}
    d.revise("load", 4)
    assert d.stale() == {"load": [0, 1], "facts": [0, 1]}


def test_a_run_of_another_revision_ends_stale_and_so_does_its_reader(d: Jobs) -> None:
    working = d.accept("load", 1)
    d.plan()
    d.start("bq2bq", working)
    d.revise("load", 2)
    assert d.stale() == {}
    d.end("bq2bq", None, working)
    d.ran("facts", 1)
    assert d.stale() == {"load": [1], "facts": [1]}
    d.clear(working, "bq2bq")
    d.go("bq2bq", None, working)
    assert d.stale() == {"load": [1], "facts": [1]}


def test_a_later_revision_for_fewer_ticks_does_not_excuse_the_first_one(d: Jobs) -> None:
    waiting = d.accept("load", 0)
    d.revise("load", 2)
    d.revise("load", 3, TOMORROW)
    d.go("bq2bq", None, waiting)
    d.ran("load", 1, revision=2)
    assert d.stale() == {"load": [0]}


def test_a_run_is_fresh_if_its_revision_has_come_back(d: Jobs) -> None:
    waiting = d.accept("load", 1)
    d.revise("load", 2)
    d.revise("load", 1)
    d.go("bq2bq", None, waiting)
    assert d.stale() == {}


def test_the_work_of_a_forgotten_revision_is_stale_p12(d: Jobs) -> None:
    for revision in range(2, REVISIONS_MAX + 3):
        d.revise("load", revision, TOMORROW)
    d.ran("load", 1)
    d.ran("load", 2, revision=2)
    assert (len(d.record("load").revisions), d.stale()) == (REVISIONS_MAX, {"load": [1]})


def test_a_marked_success_and_a_task_before_a_failed_hook_become_stale(d: Jobs) -> None:
    d.mark("bq2bq", InstanceState.SUCCESS, d.accept("load", 1))
    hooked = d.accept("load", 2, plans=WITH_HOOK)
    d.go("bq2bq", None, hooked)
    d.mark("publish", InstanceState.FAILED, hooked)
    d.revise("load", 2)
    assert d.stale() == {"load": [1, 2]}


def test_of_a_job_that_needs_its_latest_tick_only_that_one_is_stale(d: Jobs) -> None:
    d.add("full", size=0)
    d.run_all(1, 2, 3)
    d.revise("full", 2)
    assert d.stale() == {"full": [3]}


def test_the_revision_of_a_job_that_another_scheduler_runs_has_no_effect(d: Jobs) -> None:
    d.run_all(1)
    assert d.say(c.DisableSchedules(d.now_ms, "p", ("load",), "moved back", external=True)).ok
    d.revise("load", 2)
    assert (d.stale(), d.record("load").revisions) == ({}, ())
