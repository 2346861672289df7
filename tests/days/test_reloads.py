"""When a reload counts, which failed reloads get another try, and why a reloaded day is listed."""

from __future__ import annotations

import asyncio
from collections import Counter
from dataclasses import replace

import pytest

from tests.days.incidents import mend
from tests.days.late_incidents import first_week, good_night, is_right, last_tick, next_evening, next_tick
from tests.days.oracle import DAY, LOAD, Job
from tests.days.project import Project
from tests.days.warehouse.tasks import Attempt

pytestmark = pytest.mark.system

LATE_LOAD = replace(LOAD, lookback=3 * DAY)
REPORT = Job("report", "report", 4, ("load",), on_stale="run")


class ProjectWithStep(Project):
    """A project whose load begins with a step that always succeeds."""

    def _spec(self, job):
        spec = super()._spec(job)
        task = spec.pop("task")
        first = {"task": "container", "executor": "sim", "config": {"IMAGE": "none", "WORK": "load list"}}
        steps = {"list": first, "load": {**first, "config": task["config"], "after": ["list"]}}
        return {**spec, "window": task["window"], "steps": steps}

    def begin(self, environment):
        if environment["WORK"] == "load list":
            return Attempt(1000, 0, {}, lambda _code: None)
        return super().begin(environment)


async def labels(project):
    """Return the revision and the flag `lookback` of each entry of stale ticks."""
    found = await project.api("listProblems", {"consistent": True})
    return [(entry["revision"], entry["lookback"]) for entry in found["stale"]]


@pytest.mark.parametrize("minutes", [30, 90], ids=["ends before the new tick", "ends after it"])
def test_a_reload_that_began_before_the_new_tick_was_due_runs_again_p13(minutes):
    async def story(project):
        await first_week(project)
        due = next_tick(project)
        oldest = due - 3 * DAY
        project.world.arrivals["load", LATE_LOAD.window(oldest)[0]] = [due - 0.01]
        await project.until(due - 0.25)
        project.minutes["load"] = minutes
        day = int(oldest // DAY) - 1
        slow = asyncio.create_task(project.backfill(day, day, jobs=["load"], again=True))
        await project.until(due - 0.1)
        project.minutes["load"] = 45
        await slow
        await next_evening(project)
        await is_right(project)

    Project((LATE_LOAD, REPORT)).play(story)


def test_failed_reloads_get_one_try_together_until_one_succeeds():
    async def story(project):
        await first_week(project)
        project.fails = lambda _job, tick: project.now - tick > 2.5 * DAY  # the source refuses older days
        nights = [await next_evening(project) for _night in range(7)]
        assert [len(ran) for ran in nights] == [4, 5, 5, 5, 5, 5, 5]
        retries = Counter(min(tick for _name, tick in ran) for ran in nights[2:])
        assert len(retries) > 1, "the failed ticks do not take turns"
        mend(project)
        await good_night(project)

    Project((LATE_LOAD,)).play(story)


def test_a_load_that_fails_after_a_successful_step_stays_within_its_lookback():
    async def story(project):
        await first_week(project)
        first_bad = next_tick(project)
        project.fails = lambda _job, _tick: True
        for night in range(4):
            days = {(tick - first_bad) // DAY for _name, tick in await next_evening(project)}
            assert {night} < days <= set(range(-2, night + 1))
        mend(project)
        repaired = await project.repair(stale=True)
        assert {(tick - first_bad) // DAY for _name, tick in repaired} == set(range(-2, 4))
        await good_night(project)

    ProjectWithStep((replace(LOAD, lookback=2 * DAY),)).play(story)


def test_a_failed_rerun_of_loaded_days_does_not_extend_the_next_lookback():
    async def story(project):
        await first_week(project)
        due = next_tick(project)
        project.fails = lambda _job, _tick: True
        day = int(last_tick(project) // DAY) - 1
        await project.backfill(day - 1, day, jobs=["load"], again=True)
        mend(project)
        assert min(tick for _name, tick in await next_evening(project)) == due - 3 * DAY

    Project((LATE_LOAD,)).play(story)


def test_each_failed_tick_of_a_job_without_a_lookback_keeps_its_try():
    async def story(project):
        await first_week(project)
        first = last_tick(project) - 2 * DAY + 2
        project.fails = lambda name, tick: name == "report" and first <= tick <= first + DAY
        for _night in range(4):
            ran = await next_evening(project)
        assert {("report", first), ("report", first + DAY)} <= set(ran)

    Project((LATE_LOAD, replace(REPORT, at=4))).play(story)


def test_a_reader_of_another_team_gets_its_turn_while_its_load_is_always_in_a_repair():
    load = Job("load", "load", 0, every=1, lookback=1)
    report = Job("report", "report", 0.5, ("load",), every=1, on_stale="run")

    async def story(project):
        project.namespaces["report"] = "finance"
        project.minutes["load"] = 70  # so the next reload is due before one has ended
        project.more["load"] = {"behavior": {"needs_ticks": "all", "lookback": "1h", "max_active_runs": 9}}
        await project.apply()
        await project.until(project.now + 12)
        reports = Counter(tick for name, tick in project.begun if name == "report")
        assert sum(count > 1 for count in reports.values()) >= 4

    Project((load, report)).play(story)


def test_a_revision_waits_for_an_operator_and_the_next_lookback_is_called_one():
    async def story(project):
        await first_week(project)
        project.world.versions["load"] += 1
        await project.apply()
        assert await labels(project) == [(2, False)]
        ran = await next_evening(project)
        assert Counter(name for name, _tick in ran) == {"load": 4, "report": 4}
        assert await labels(project) == [(2, False)]

        await project.repair(stale=True)
        assert {tick["why"] for tick in project.plan["ticks"]} == {
            "it was written by an earlier revision",
            "it gets new input",
        }
        await project.until(next_tick(project))
        while not await labels(project):  # noqa: ASYNC110  virtual time
            await asyncio.sleep(1)
        assert await labels(project) == [(None, True)]

    Project((LATE_LOAD, REPORT)).play(story)
