"""Automatic repairs together with other features, judged by what the tasks have written."""

from __future__ import annotations

import asyncio
from collections import Counter
from dataclasses import replace

import pytest

from agent.days.repair.planning import tick_search
from tests.days.incidents import OLD, fail, mend
from tests.days.late_incidents import first_week, good_night, is_right, last_tick, next_evening, rows_arrive
from tests.days.oracle import DAY, LATE_SHAPES, LOAD, Job
from tests.days.project import Project

pytestmark = pytest.mark.system

LATE_LOAD = replace(LOAD, lookback=3 * DAY)
REPORT = Job("report", "report", 2, ("load",), on_stale="run")
MAIL = Job("mail", "report", 2, ("report",), on_stale="ignore")
CHAIN = (LATE_LOAD, REPORT, MAIL)
NIGHT = {"load": 4, "report": 4, "mail": 1}


def counts(tasks):
    return Counter(name for name, _tick in tasks)


async def automatic_repairs(project):
    return [one for one in (await project.api("listReplays"))["replays"] if one["automatic"]]


@pytest.mark.parametrize("shape", ["plain", "values"])
def test_a_night_costs_three_loads_one_build_and_three_reports_more(shape):
    async def story(project):
        await first_week(project)
        ran = counts(await good_night(project))
        assert ran == {"load": 4, "build": 2, "report": 4}
        assert {(one["state"], one["requested_by"]) for one in await automatic_repairs(project)} == {
            ("success", "automatic")
        }

    Project(LATE_SHAPES[shape]).play(story)


def test_a_live_job_that_gets_a_lookback_does_not_load_its_history():
    async def story(project):
        project.more["load"] = {"behavior": {"needs_ticks": "all"}}
        await first_week(project)
        await project.until(project.now + 6 * DAY)
        project.more.clear()
        await project.apply()
        assert counts(await good_night(project)) == NIGHT

    Project(CHAIN).play(story)


def test_jobs_without_the_key_stay_stale_until_they_get_it():
    async def story(project):
        project.more["report"] = {"behavior": {"needs_ticks": "all"}}
        await first_week(project)
        assert counts(await next_evening(project)) == {"load": 4, "build": 1, "report": 1}
        assert await project.problems() == (0, 3)
        project.more.clear()
        await project.apply()
        await asyncio.sleep(600)
        await is_right(project)

    Project(LATE_SHAPES["plain"]).play(story)


def test_a_reader_follows_the_backfill_of_a_load_without_the_key():
    async def story(project):
        await first_week(project)
        project.world.late["load", OLD] += 1
        await project.backfill(3, 3, jobs=["load"], again=True)
        await asyncio.sleep(600)
        await is_right(project)

    Project((LOAD, replace(REPORT, at=4))).play(story)


def test_a_reload_has_its_retries_and_its_items():
    async def story(project):
        spec = project._spec(LATE_LOAD)
        project.more["load"] = {
            "behavior": spec["behavior"] | {"retry": {"count": 1, "delay": "1m"}},
            "task": spec["task"] | {"for_each": {"values": "de,fr"}},
        }
        await first_week(project)
        broken = last_tick(project)
        fail(project, "load", broken)
        assert (await next_evening(project)).count(("load", broken)) == 2 * 2
        mend(project)
        assert counts(await good_night(project)) == NIGHT | {"load": 8}

    Project(CHAIN).play(story)


def test_a_disabled_job_waits_and_follows_once_it_is_enabled():
    async def story(project):
        await first_week(project)
        rows_arrive(project, 1, 2, 3)
        await project.api("disableSchedules", {"jobs": ["report"], "reason": "a migration"})
        before = len(project.begun)
        await project.until(8 * DAY + 3)
        assert counts(project.begun[before:]) == {"load": 4}
        await project.api("enableSchedules", {"jobs": ["report"]})
        await asyncio.sleep(600)
        await is_right(project)

    Project((LATE_LOAD, replace(REPORT, at=4))).play(story)


def test_a_renamed_load_keeps_its_lookback_and_the_try_of_its_failed_reload():
    async def story(project):
        await first_week(project)
        fail(project, "load", last_tick(project) - 2 * DAY)
        await next_evening(project)
        mend(project)
        await project.api("renameJob", {"name": "orders"}, job="load")
        assert counts(await good_night(project)) == {"load": 5, "report": 5, "mail": 1}

    Project(CHAIN).play(story)


def test_each_team_gets_a_repair_of_its_own():
    async def story(project):
        project.namespaces = {"report": "finance", "summary": "board"}
        await first_week(project)
        assert counts(await good_night(project)) == {"load": 4, "report": 4, "summary": 4}
        assert {(len(one["jobs"]), one["state"]) for one in await automatic_repairs(project)} == {(1, "success")}

    Project((LATE_LOAD, REPORT, Job("summary", "report", 4, ("report",), on_stale="run"))).play(story)


def test_a_dismissed_reload_gets_no_further_try():
    async def story(project):
        await first_week(project)
        broken = last_tick(project)
        fail(project, "load", broken)
        await next_evening(project)
        await project.api("dismissTicks", {"project": "shop", "jobs": ["load"], "reason": "the source has lost it"})
        assert ("load", broken) not in await next_evening(project)

    Project(CHAIN).play(story)


def test_a_revised_build_does_not_run_the_history_of_its_readers():
    async def story(project):
        await first_week(project)
        project.world.versions["build"] += 1
        await project.apply()
        assert counts(await next_evening(project))["report"] == 4

    Project(LATE_SHAPES["values"]).play(story)


def test_ticks_that_are_too_many_for_one_repair_get_several(monkeypatch):
    async def story(project):
        await first_week(project)
        monkeypatch.setattr(tick_search, "TICKS_MAX", 3)
        assert counts(await good_night(project)) == {"load": 4, "other": 4}

    Project((LATE_LOAD, replace(LATE_LOAD, name="other"))).play(story)
