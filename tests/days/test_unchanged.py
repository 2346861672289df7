"""A run of a job with `compare_data` that has changed nothing stops there, and only such a run (P13)."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from functools import partial

import pytest

from agent.days.stale.inherited_marks import InheritedMarks
from agent.runtable.ticks import unchanged_runs
from agent.runtable.ticks.tick_data import Reading
from tests.days.compared import ComparingProject
from tests.days.incidents import applies
from tests.days.late_incidents import (
    LATE_INCIDENTS,
    first_week,
    last_tick,
    late_story,
    next_evening,
    next_tick,
    rows_arrive,
)
from tests.days.oracle import BUILD, DAY, LATE_SHAPES, LOAD, REPORT, SHAPES, WEEK, Job
from tests.days.project import text_of
from tests.days.warehouse.timetables import MINUTE
from tests.framework.effort import effort

pytestmark = pytest.mark.system


LOOKING_BACK = replace(LOAD, lookback=3 * DAY)
FOLLOWING = (LOOKING_BACK, replace(BUILD, at=2), replace(REPORT, at=2, on_stale="run"))  # with `after`
DIRECT = Job("report", "report", 4, ("load",))
DAY_3 = 4 * DAY + 2  # the tick of the load with the data of that day


def story_of(jobs, compared=None):
    """Return a decorator that makes a test of a story, which begins after a week of data and one night."""

    def decorate(story):
        async def whole(project):
            await first_week(project)
            await story(project)

        return lambda: ComparingProject(jobs, compared).play(whole)

    return decorate


async def refactor(project, name="load"):
    """Apply other code that writes the same rows, with a new revision."""
    project.more[name] = {"revision": 100}
    project.configs[name] = {"STYLE": "new"}
    await project.apply()


# -- what the key saves ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("compared", "quiet", "late"), [({"load"}, (4, 1, 1), (4, 2, 2)), ((), (4, 2, 4), (4, 2, 4))])
def test_a_quiet_night_runs_each_reader_once_and_a_late_row_only_its_day_again(compared, quiet, late):
    async def story(project):
        await first_week(project)
        assert await project.night() == quiet
        rows_arrive(project, 2)
        assert await project.night() == late

    ComparingProject(FOLLOWING, compared).play(story)


@story_of(SHAPES["plain"])
async def test_a_restated_refactoring_runs_no_reader(project):
    await project.night()
    await refactor(project)
    assert await project.problems() == (0, 8 + 1 + 8)
    assert project.count(await project.repair(stale=True)) == (8, 0, 0)
    assert await project.check_law()
    assert await project.unchanged("load", DAY_3) == [False, True]
    assert project.count(await project.backfill(3, 3, again=True)) == (1, 1, 1)


@story_of((LOOKING_BACK, BUILD, REPORT, Job("mail", "report", 5, ("report",))))
async def test_no_reader_that_waits_is_stale_after_a_quiet_night_and_only_its_day_after_a_late_row(project):
    assert await project.night() == (4, 1, 1, 1)
    rows_arrive(project, 2)
    await next_evening(project)
    assert await project.troubled("mail") == {last_tick(project) - 2 * DAY + 3}
    await next_evening(project)  # which reloads that day unchanged
    assert await project.problems() == (0, 2)


@story_of(
    (LOOKING_BACK, replace(DIRECT, name="clean", on_stale="run"), Job("report", "report", 5, ("clean",))), {"clean"}
)
async def test_a_job_in_the_middle_stops_the_reloads_of_a_load_without_the_key(project):
    assert await project.night() == (4, 4, 1)


def test_a_reader_that_depends_on_its_past_is_cleared_day_by_day():
    async def story(project):
        project.behaviors["report"] = {"depends_on_past": True}
        await first_week(project)
        assert await project.night() == (4, 1)
        rows_arrive(project, 2)
        await next_evening(project)
        assert await project.problems() == (0, 3)

    ComparingProject((LOOKING_BACK, DIRECT)).play(story)


# -- in doubt, a run has changed ---------------------------------------------------------------------------------------


async def half_written_reload(project):
    """A report reads the day after the failure. The next reload has the old hash."""
    broken = last_tick(project)
    project.fails = lambda *task: task == ("load", broken)
    await next_evening(project)
    assert await project.troubled("report") == {broken + 2}
    await project.reload("report", broken + 2)
    project.fails = lambda *_task: False
    assert await project.night() == (4, 2)
    assert await project.unchanged("load", broken) == [False, False, False]


async def manual_run(project):
    """A report reads its rows, and a reload restores the old ones."""
    tick = last_tick(project)
    hour = LOAD.window(tick)[0]
    project.world.late["load", hour] += 1
    await project.api("submitRun", {"scheduled_at": text_of(tick)}, job="load")
    await asyncio.sleep(300)
    await project.reload("report", tick + 2)
    project.world.late["load", hour] -= 1
    assert await project.night() == (4, 4)
    assert await project.night() == (4, 1)


async def second_attempt(project):
    project.behaviors["load"] = {"retry": {"count": 1, "delay": "1m"}}
    await project.apply()
    broken = ("load", last_tick(project))
    project.fails = lambda *task: task == broken and project.begun.count(broken) == 2
    assert await project.night() == (5, 2)
    assert await project.night() == (4, 1)


@pytest.mark.parametrize("incident", [half_written_reload, manual_run, second_attempt])
def test_a_run_with_the_old_hash_has_changed_if_the_table_had_other_rows_in_between(incident):
    story_of((LOOKING_BACK, replace(DIRECT, on_stale="run")))(incident)()


async def read_during_a_reload(reader, minutes, project):
    """The reader takes so many minutes, and the reload ten."""
    project.minutes = {"load": 10, reader: minutes}
    await project.reload("load", DAY_3)
    await project.reload(reader, last_tick(project) + 1 if reader == "build" else DAY_3 + 2)
    await asyncio.sleep(3600)
    project.minutes.clear()
    assert await project.unchanged("load", DAY_3) == [False, True]
    assert not await project.check_law()
    await project.repair(stale=True)
    assert await project.check_law()


OVERLAPS = {"report": (LOAD, DIRECT), "build": SHAPES["plain"]}


@pytest.mark.parametrize("minutes", [1, 20], ids=["ends first", "ends last"])
@pytest.mark.parametrize("reader", OVERLAPS)
def test_an_unchanged_run_is_a_change_for_a_reader_that_overlapped_it(reader, minutes):
    story_of(OVERLAPS[reader])(partial(read_during_a_reload, reader, minutes))()


@story_of(SHAPES["plain"])
async def test_a_report_that_reads_a_finished_rebuild_does_not_overlap_the_reload(project):
    await refactor(project)
    project.minutes["load"] = 10
    await project.reload("load", DAY_3)
    await project.reload("report", DAY_3 + 2)
    await asyncio.sleep(3600)
    assert DAY_3 + 2 not in await project.troubled("report")


async def restated_week_with_a_skip(project, *, is_marked_first):
    project.skips = lambda *task: task == ("load", DAY_3)
    await refactor(project)
    if is_marked_first:
        assert await project.problems() == (0, 7 + 1)
    for tick in (DAY_3, *(tick for tick in LOAD.ticks(project.now) if tick != DAY_3)):
        await project.reload("load", tick)
        await asyncio.sleep(120)
    assert await project.problems() == (0, 1)
    assert await project.troubled("report") == {WEEK + 4}


@pytest.mark.parametrize("is_marked_first", [True, False], ids=["the day is stale", "it runs at the revision"])
def test_a_weekly_report_with_six_unchanged_days_and_a_new_skip_stays_stale(*, is_marked_first):
    story = partial(restated_week_with_a_skip, is_marked_first=is_marked_first)
    story_of((LOAD, replace(DIRECT, every=WEEK)))(story)()


@story_of((LOOKING_BACK, replace(DIRECT, on_stale="run")))
async def test_a_skip_after_a_skip_is_unchanged(project):
    empty = next_tick(project)
    project.skips = lambda *task: task == ("load", empty)
    await next_evening(project)
    await next_evening(project)
    assert await project.unchanged("load", empty) == [False, True]
    assert await project.unchanged("report", empty + 2) == [False], "it has run again"
    assert await project.problems() == (0, 0)


DIAMOND = (LOAD, replace(DIRECT, name="clean", at=3), Job("report", "report", 4, ("clean", "load")))


@pytest.mark.parametrize("order", [("load", "clean"), ("clean", "load")])
def test_a_report_that_reads_a_load_and_its_reader_is_cleared_in_both_orders(order):
    @story_of(DIAMOND, {"load", "clean"})
    async def story(project):
        for name in order:
            await refactor(project, name)
        for name in order:
            assert DAY_3 + 2 in await project.troubled("report")
            await project.reload(name, DAY_3 + (name == "clean"))
            await asyncio.sleep(120)
        assert DAY_3 + 2 not in await project.troubled("report")
        assert project.count(await project.repair(stale=True)) == (6, 6, 0)
        assert await project.check_law()

    story()


@pytest.mark.parametrize(
    ("instead", "quiet", "log"),
    [({"version": "etag", "rows": 24}, (4, 1), []), ({"rows": 24}, (4, 4), ["w.load reported only a row count"])],
)
def test_a_correction_that_keeps_its_version_or_its_count_reaches_the_readers(instead, quiet, log):
    async def story(project):
        project.instead = instead
        await first_week(project)
        assert await project.night() == quiet
        assert project.attempts[-1].log == [f"not compared: {why}" for why in log]
        project.world.versions["load"] += 1
        project.more["load"] = {"revision": 1}  # only the code is new
        await project.apply()
        assert project.count(await next_evening(project)) == (4, 4)
        project.more["load"] = {"revision": 2}  # only the revision is new
        await project.apply()
        assert project.count(await project.repair(stale=True)) == (9, 9)
        assert await project.check_law()

    ComparingProject((LOOKING_BACK, replace(DIRECT, on_stale="run"))).play(story)


@story_of(FOLLOWING)
async def test_a_failover_between_marking_and_clearing_loses_no_mark(project):
    rows_arrive(project, 2)
    project.minutes["load"] = 5
    before = len(project.begun)
    await project.until(next_tick(project) + 8 / 60)
    assert project.count(project.begun[before:])[0] == 4, "the reloads do not run now"
    project.cluster.kill(project.cluster.leader, MINUTE, power=False)
    await project.night()
    assert project.count(project.begun[before:]) == (4, 2, 2)


@pytest.mark.parametrize(("minutes", "wait"), [(30, 0.5), (100, 1)])
def test_reloads_wait_for_a_running_rebuild_for_an_hour_at_most(minutes, wait):
    @story_of(FOLLOWING)
    async def story(project):
        project.minutes["build"] = minutes
        before = len(project.begun)
        tick = next_tick(project)
        await project.until(tick + wait)
        assert project.count(project.begun[before:])[0] == 1
        await project.until(tick + wait + 0.1)
        assert project.count(project.begun[before:])[0] == 4
        await project.night()

    story()


# -- with the incidents of late rows -----------------------------------------------------------------------------------

NIGHTLY = {shape: jobs for shape, jobs in LATE_SHAPES.items() if shape != "hourly"}
CASES = [(shape, one) for shape, jobs in NIGHTLY.items() for one in LATE_INCIDENTS if applies(one, jobs)]
SAMPLE = [(shape, one) for shape, one in CASES if (shape, one.__name__) == ("daily between builds", "slow_tasks")]


@pytest.mark.parametrize(("shape", "incident"), effort(short=SAMPLE, long=CASES))
def test_late_rows_reach_all_tables_also_with_the_key(shape, incident):
    ComparingProject(LATE_SHAPES[shape]).play(partial(late_story, incident))


async def no_readers(*_arguments):
    return []


@pytest.mark.parametrize(
    ("patch", "jobs", "story"),
    [
        (
            (InheritedMarks, "overlapping_readers", no_readers),
            OVERLAPS["build"],
            partial(read_during_a_reload, "build", 1),
        ),
        ((Reading, "overlaps", lambda *_: False), OVERLAPS["build"], partial(read_during_a_reload, "build", 20)),
        ((unchanged_runs, "_has_manual_run_since", lambda *_: False), (LOOKING_BACK, DIRECT), manual_run),
    ],
    ids=["an overlap that ends first", "an overlap that ends last", "manual runs"],
)
def test_wrong_data_is_not_listed_without_each_rule(monkeypatch, patch, jobs, story):
    monkeypatch.setattr(*patch)
    with pytest.raises(AssertionError, match=r"no problem at|is complete until"):
        story_of(jobs)(story)()
