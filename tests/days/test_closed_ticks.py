"""A tick that is dismissed or superseded stays closed while the success that it depends on runs again."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest

from tests.days.incidents import fail, mend
from tests.days.late_incidents import first_week, good_night, next_evening, next_tick
from tests.days.oracle import DAY, LOAD, SHAPES, Job
from tests.days.project import Project

pytestmark = pytest.mark.system

REPORT = Job("report", "report", 2, ("load",), on_stale="run")
MAIL = Job("mail", "report", 2, ("report",), on_stale="ignore")


def mails(tasks):
    return [tick for name, tick in tasks if name == "mail"]


def test_a_dismissed_mail_is_sent_only_if_a_backfill_names_its_job():
    async def story(project):
        await project.apply()
        await project.backfill(**{"except": ["mail"]})
        await project.api("dismissTicks", {"project": "shop", "jobs": ["mail"], "reason": "no mails for the past"})
        await next_evening(project)
        assert len(mails(await good_night(project))) == 1
        assert mails(await project.backfill(2, 3, again=True)) == []
        assert mails(await project.backfill(2, 3, again=True, jobs=["load"], downstream=True)) == []
        assert await project.problems() == (0, 0)
        assert len(mails(await project.backfill(2, 3, again=True, jobs=["mail"]))) == 2

    Project((replace(LOAD, lookback=3 * DAY), REPORT, MAIL)).play(story)


@pytest.mark.parametrize("repeat_fails", [False, True])
def test_an_old_failure_of_a_rebuild_stays_closed_while_its_latest_tick_runs_again(repeat_fails):
    async def story(project):
        await first_week(project)
        fail(project, "build", next_tick(project, "build"))
        await next_evening(project)
        mend(project)
        latest = next_tick(project, "build")
        await next_evening(project)
        assert await project.problems() == (0, 0)

        project.minutes["build"] = 30
        project.fails = lambda name, _tick: repeat_fails and name == "build"
        project.world.versions["build"] += 1
        await project.apply()
        repair = asyncio.create_task(project.repair(stale=True))
        await asyncio.sleep(600)
        found = await project.api("listProblems", {"consistent": True})
        assert (found["open_ticks"], [problem["kind"] for problem in found["problems"]]) == (1, ["repairing"])
        assert await repair == [("build", latest)]
        assert await project.problems() == (int(repeat_fails), 0)

    Project(SHAPES["plain"][:2]).play(story)
