"""A run that waits for a deleted job is reported with a repair that works."""

from __future__ import annotations

from dataclasses import replace

import pytest

from agent.days.alerts.alert_causes import reach_of_alerts
from agent.days.problems.scopes import Scope
from tests.days.incidents import fail
from tests.days.late_incidents import first_week, next_evening, next_tick
from tests.days.oracle import LOAD, Job
from tests.days.project import Project

pytestmark = pytest.mark.system

KEPT = replace(LOAD, name="kept")


async def only_problem(project):
    (problem,) = (await project.api("listProblems", {"consistent": True}))["problems"]
    return problem


async def commands_for_team(project):
    """Return the commands for the namespace's alerts and members, who cannot read a deleted job."""
    report = await project.api.service.problems.report(Scope(), reach=reach_of_alerts("shop", "n"))
    return [problem.command for problem in report.problems]


async def failed_night(project):
    """Let the load fail, and return the tick of the report that waits for it."""
    await first_week(project)
    tick = next_tick(project, "report")
    fail(project, "load", next_tick(project))
    await project.until(tick + 1)
    return tick


async def delete(project, name):
    del project.jobs[name]
    return (await project.api("deleteJob", namespace="n", job=name))["notes"]


@pytest.mark.parametrize("has_timed_out", [False, True])
@pytest.mark.parametrize("total_at", [None, 2, 3], ids=["directly", "through a follower", "through a waiting run"])
def test_a_reader_of_a_deleted_job_gets_a_repair(total_at, has_timed_out):
    customer = [LOAD, Job("total", "report", total_at, ("load",))] if total_at else [LOAD]

    async def story(project):
        project.more["report"] = {"reads": [f"w.{customer[-1].name}"]}
        tick = await failed_night(project)
        notes = [note for job in customer for note in await delete(project, job.name)]
        assert await project.run_of("report", tick) in notes[-1]
        if has_timed_out:
            await next_evening(project)
        problem = await only_problem(project)
        day = problem["blocks"][0]["data"]["label"]
        assert (problem["command"], problem["repairable"]) == (f"prime repair shop/report --day {day}", True)
        assert await commands_for_team(project) == [problem["command"]]
        assert [root["expected_end"] for root in problem["roots"]] == [None]
        assert await project.repair(jobs=["report"], **{"from": day, "to": day}) == [("report", tick)]
        assert await project.problems() == (0, 0)

    Project((*customer, KEPT, Job("report", "report", 4, ("kept",)))).play(story)


def test_a_job_that_names_a_deleted_job_gets_a_repair_once_it_drops_the_dependency():
    async def story(project):
        tick = await failed_night(project)
        await delete(project, "load")
        problem = await only_problem(project)
        assert (problem["command"], len(problem["advice"])) == ("", 1)
        project.jobs["report"] = replace(project.jobs["report"], above=("kept",))
        await project.apply()
        problem = await only_problem(project)
        assert problem["repairable"]
        assert await project.repair(problems=[problem["id"]]) == [("report", tick)]

    Project((LOAD, KEPT, Job("report", "report", 4, ("kept", "load")))).play(story)


def test_the_repair_of_many_waiting_jobs_names_their_namespace():
    names = ["report", *(f"report{number}" for number in range(10))]

    async def story(project):
        project.more = {name: {"reads": ["w.load"]} for name in names}
        await failed_night(project)
        await delete(project, "load")
        (command,) = await commands_for_team(project)
        words = command.split()[2:]
        options = {flag.removeprefix("--"): value for flag, value in zip(words[::2], words[1::2], strict=True)}
        assert (options["project"], options["namespace"]) == ("shop", "n")
        assert sorted(name for name, _tick in await project.repair(**options)) == names

    Project((LOAD, KEPT, *(Job(name, "report", 4, ("kept",)) for name in names))).play(story)
