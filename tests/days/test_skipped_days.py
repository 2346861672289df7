"""A load with `lookback` that skips a day, because it finds no rows yet."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

import pytest

from tests.days.incidents import fail, mend
from tests.days.late_incidents import first_week, good_night, last_tick, next_evening, next_tick, rows_arrive
from tests.days.oracle import DAY, LATE_SHAPES, LOAD, Job
from tests.days.project import Project

pytestmark = pytest.mark.system

NO_ROWS = 9
LATE_LOAD = replace(LOAD, lookback=3 * DAY)
REPORT = Job("report", "report", 4, ("load",), on_stale="run")
SHAPES = {
    "cron": (LATE_LOAD, REPORT),
    "after": (LATE_LOAD, replace(REPORT, at=2)),
    "build": LATE_SHAPES["plain"],
    "values": LATE_SHAPES["values"],
}


async def begin(project):
    task = project._spec(project.jobs["load"])["task"]
    project.more["load"] = {"task": task | {"skip_exit_code": NO_ROWS}}
    await first_week(project)


def skip(project, tick):
    project.fails = lambda *task: NO_ROWS if task == ("load", tick) else 0


def loads(tasks):
    return sorted(tick for name, tick in tasks if name == "load")


@pytest.mark.parametrize("shape", SHAPES)
@pytest.mark.parametrize("which", [next_tick, last_tick])
def test_a_skipped_day_is_loaded_again_and_its_readers_follow(shape, which):
    async def story(project):
        await begin(project)
        skip(project, which(project))
        for _night in range(2):
            rows_arrive(project, 1, 2, 3)
            assert len(loads(await next_evening(project))) == 4
            assert await project.problems() == (0, 0)
        mend(project)
        await good_night(project)

    Project(SHAPES[shape]).play(story)


@pytest.mark.parametrize("shape", ["cron", "after"])
def test_a_load_that_always_skips_tries_each_day_of_its_lookback_once_a_night(shape):
    async def story(project):
        await begin(project)
        project.fails = lambda name, _tick: NO_ROWS if name == "load" else 0
        for _night in range(5):
            tick = next_tick(project)
            assert loads(await next_evening(project)) == [tick - back * DAY for back in (3, 2, 1, 0)]
            assert await project.problems() == (0, 0)

    Project(SHAPES[shape]).play(story)


@pytest.mark.parametrize("shape", ["cron", "after"])
def test_a_failed_reload_of_a_skipped_day_gets_one_try_a_night(shape):
    async def story(project):
        await begin(project)
        tick = next_tick(project)
        skip(project, tick)
        await next_evening(project)
        fail(project, "load", tick)
        assert loads(await next_evening(project)).count(tick) == 1
        assert await project.troubled("load") == {tick}
        mend(project)
        await good_night(project)

    Project(SHAPES[shape]).play(story)


def test_a_reader_in_another_namespace_follows_and_a_mail_that_never_ran_is_missing():
    async def story(project):
        project.namespaces = {"report": "other", "mail": "other"}
        await begin(project)
        tick = next_tick(project, "report")
        skip(project, next_tick(project))
        await next_evening(project)
        mend(project)
        assert ("report", tick) in await next_evening(project)
        assert await project.repair() == [("mail", tick)]
        await good_night(project)
        assert set(Counter(task for task in project.begun if task[0] == "mail").values()) == {1}

    Project((LATE_LOAD, REPORT, Job("mail", "report", 4, ("report",), on_stale="ignore"))).play(story)


def test_a_skipped_reader_without_the_keys_stays_skipped():
    async def story(project):
        await begin(project)
        tick = next_tick(project, "report")
        skip(project, next_tick(project))
        await next_evening(project)
        mend(project)
        assert ("report", tick) not in await next_evening(project)
        assert tick not in await project.troubled("report")
        day = tick // DAY - 1
        assert await project.backfill(day, day, jobs=["report"], again=True) == [("report", tick)]

    Project((LATE_LOAD, replace(REPORT, on_stale=""))).play(story)


def test_a_reload_does_not_keep_the_skip_of_a_task_whose_hook_has_succeeded():
    async def story(project):
        await begin(project)
        config = {"IMAGE": "none", "WORK": "other 0"}
        hook = {"name": "container", "hooktype": "pre", "executor": "sim", "config": config}
        project.more["load"]["hooks"] = [hook]
        await project.apply()
        skip(project, next_tick(project))
        await next_evening(project)
        mend(project)
        assert len(loads(await good_night(project))) == 4

    Project((LATE_LOAD, REPORT, replace(LATE_LOAD, name="other"))).play(story)


def test_a_skipped_day_that_cannot_run_is_listed_as_stale_and_can_be_dismissed():
    async def story(project):
        await begin(project)
        tick = next_tick(project, "report")
        skip(project, next_tick(project))
        await next_evening(project)
        await project.api("disableSchedules", {"jobs": ["report"], "reason": "a migration"})
        mend(project)
        await next_evening(project)
        assert tick in await project.troubled("report")
        await project.api("dismissTicks", {"project": "shop", "jobs": ["load"], "stale": True, "reason": "unused"})
        assert await project.problems() == (0, 0)

    Project(SHAPES["cron"]).play(story)
