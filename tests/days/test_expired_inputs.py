"""Repairs of a job that reads values, when the upstream run has expired or never had any outputs."""

from __future__ import annotations

import asyncio

import pytest

from tests.days import customers
from tests.days.oracle import DAY, LOAD, Job
from tests.days.project import Project, text_of

pytestmark = pytest.mark.system

REPORT = Job("report", "report", 4, ("load",), values=True)
LOAD_TICK, REPORT_TICK = DAY + LOAD.at, DAY + REPORT.at
NO_ROWS = 9


async def expire_history(project):
    await asyncio.sleep(60)
    assert project.cluster.history.prune(project.cluster.now(), 1)


async def expired(project):
    await project.backfill(0, 0, jobs=["load"])
    await expire_history(project)


async def imported(project):
    await project.api("importRun", {"scheduled_at": text_of(LOAD_TICK), "state": "success"}, job="load")


async def marked(project):
    project.fails = lambda *_task: True
    await project.backfill(0, 0, jobs=["load"])
    project.fails = lambda *_task: False
    await project.api("markInstance", {"state": "success", "reason": "-"}, run=await project.run_of("load", LOAD_TICK))


@pytest.mark.parametrize("load_without_value", [expired, imported, marked])
def test_the_plan_names_a_missing_value_and_the_advised_repair_reloads_it(load_without_value):
    async def story(project):
        await project.apply()
        await load_without_value(project)
        assert await project.backfill(0, 0, jobs=["report"]) == []
        assert any("load" in note and "--stale" in note for note in project.plan["notes"])

        (problem,) = (await project.api("listProblems", {"consistent": True}))["problems"]
        assert "--stale" in problem["command"].split()
        assert await project.repair(stale=True) == [("load", LOAD_TICK), ("report", REPORT_TICK)]
        assert await project.problems() == (0, 0)
        assert project.tables["report"].read() == project.world.from_scratch(REPORT_TICK + 1)["report"].read()

    Project((LOAD, REPORT)).play(story)


@pytest.mark.parametrize("exit_code", [NO_ROWS, 1])
def test_a_job_that_runs_whatever_its_input_did_needs_no_expired_run_that_had_no_value(exit_code):
    async def story(project):
        task = project._spec(LOAD)["task"]
        project.more["load"] = {"task": task | {"skip_exit_code": NO_ROWS}}
        project.more["report"] = {"dependencies": [{"job": "load", "trigger_rule": "all_done"}]}
        project.fails = lambda name, _tick: exit_code if name == "load" else 0
        await project.apply()
        await expired(project)
        assert await project.backfill(0, 0, jobs=["report"]) == [("report", REPORT_TICK)]

    Project((LOAD, REPORT)).play(story)


def test_the_plan_names_the_expired_values_of_a_fan_in_and_the_advised_repair_reloads_them():
    total = customers.total(needs=["load"], inputs=["load"])
    with customers.shop_with(customers.LOAD, total, loaded=False) as shop:
        assert shop.backfill(2, 2, jobs=["load"]) == ["load.acme 2", "load.globex 2"]
        assert shop.cluster.history.prune(shop.cluster.now(), 1)
        shop.restart_front()

        request = {"backfill": {"from": customers.date(2), "to": customers.date(2)}, "jobs": ["total"]}
        (note,) = (note for note in shop.call("startRepair", request)["plan"]["notes"] if "--stale" in note)
        assert ("load.acme" in note, "load.globex" in note) == (True, True)
        assert shop.ran() == []

        (problem,) = shop.problems()["problems"]
        assert shop.confirm(problem["command"]) == 0
        assert shop.ran() == ["load.acme 2", "load.globex 2", "total 2"]
        assert shop.written() == {2: 220}
        assert shop.is_green()
