"""Plans of repairs while other runs and replays are unfinished."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.api.backfilling import daily
from tests.api.harness import in_loop
from tests.api.incidents import problems
from tests.api.repairing import (
    BAD,
    LATEST,
    PLANS,
    REPAIRS,
    REPLAYS,
    Warehouse,
    day,
    hook,
    job,
    named,
    settle,
    warehouse,
)

pytestmark = pytest.mark.system


async def replay(house: Warehouse, name: str, first: int, last: int, **sent: object) -> None:
    """Start a replay with one run at a time, and wait for its first run."""
    period = {"start": day(first), "end": day(last), "parallel": 1}
    await house.agent.ok("POST", REPLAYS, {"project": "p", "job": name, **period, **sent})
    await house.agent.until(lambda: any(run.replay for run in house.agent.replica.table.rows.runs.values()))


@in_loop
async def test_no_tick_runs_below_a_failed_run_that_is_still_in_its_hooks(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"report"}
        await settle(house, job("report"), ticks=1)
        house.down, house.slow = {"load 1"}, {"load.page"}
        await house.apply(job("load", hooks=[hook("page", "fail")]), job("report", "load"))
        await house.agent.until(lambda: "load.page 1 v1" in house.written)
        assert await house.plan() == ([], {"report 1": "below", "load 1": "running"})


@in_loop
async def test_a_failure_is_a_problem_while_its_hooks_still_run(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down, house.slow = {"load 1"}, {"load.page"}
        await house.apply(job("load", hooks=[hook("page", "fail")]), job("report", "load"))
        await house.agent.until(lambda: "load.page 1 v1" in house.written)
        await house.agent.until(lambda: len(house.agent.replica.table.rows.runs) == 2)
        (problem,) = (await problems(house.agent))["problems"]
        assert (problem["kind"], problem["why"]) == ("failed", "exit code 3 (the rest of its run goes on)")
        assert ([each["job"] for each in problem["blocks"]], problem["command"]) == (["report"], "")
        assert problem["output"] == "the warehouse is down"
        await house.act("load", "mark", state="success", instance="page", assume_stopped=True, reason="it hangs")
        (ended,) = (await problems(house.agent))["problems"]
        assert (ended["id"], ended["why"]) == (problem["id"], "exit code 3")


@in_loop
async def test_no_tick_runs_below_those_that_a_replay_will_not_reach_after_a_failure(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"core 2", "report 2"}
        await settle(house, job("load", days=2), job("core", "load", days=2), job("report", days=2), ticks=6)
        await house.act("load", "mark", 1, **BAD)
        await house.apply(job("report", "core", days=2))
        await replay(house, "core", 1, 2, stop_on_failure=True)
        runs, left = await house.plan()
        assert (runs, left["report 2"]) == ([], "below")


@in_loop
async def test_no_tick_runs_below_an_excepted_run_that_waits_for_no_tick(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await house.begin(job("report", "load"), job("mail", "report"), ticks=2)
        await house.begin(job("load", schedule={"start_date": "2024-01-01", "interval": "@once"}), ticks=3)
        runs, left = await house.plan(**{"except": ["report"]})
        assert (runs, left["report 1"]) == ([], "excepted")
        assert (await house.plan(**{"except": ["report"]}, ticks=[named("mail", 1)], project="p"))[0] == []


@in_loop
async def test_no_older_tick_is_planned_if_the_latest_one_only_waits_for_its_place(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"dim 2"}
        await settle(house, job("dim", days=3), ticks=3)
        await house.act("dim", "mark", 3, **BAD)
        await house.apply(job("dim", days=3, behavior={**LATEST, "max_active_runs": 1}))
        house.slow = {"dim 1"}
        await replay(house, "dim", 1, 1)
        await replay(house, "dim", 3, 3)
        await house.agent.until(lambda: len(house.agent.replica.table.rows.runs) == 2)
        runs, left = await house.plan()
        assert (runs, left["dim 2"]) == ([], "superseded")


@in_loop
async def test_the_ticks_of_a_follower_are_still_to_come_while_the_other_job_catches_up(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.slow = {"load 1"}
        load = job("load", days=3, behavior={"catch_up": True, "max_active_runs": 1})
        await house.apply(load, job("report", schedule={"after": "load"}))
        await house.agent.until(lambda: "load 1 v1" in house.written)
        ranges = (await house.agent.ok("GET", "/api/v1/projects/p/jobs/report/record"))["ranges"]
        assert [(each["state"], each["count"]) for each in ranges] == [("none", 2), ("following", 1)]


@in_loop
async def test_the_ticks_of_a_follower_are_blocked_while_the_other_job_cannot_catch_up(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load 1"}
        load = job("load", days=4, behavior={"catch_up": True, "depends_on_past": True, "retry": {"count": 0}})
        await house.begin(load, job("report", schedule={"after": "load"}), ticks=2)
        (problem,) = (await problems(house.agent))["problems"]
        assert {each["job"]: each["count"] for each in problem["blocks"]} == {"load": 3, "report": 4}
        house.down.clear()
        await house.repair()
        await house.agent.until(lambda: "report 4 v1" in house.written)
        assert sorted(house.written) == [f"{name} {day} v1" for name in ("load", "report") for day in (1, 2, 3, 4)]


@in_loop
async def test_no_tick_runs_below_a_run_whose_item_has_failed(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"report"}
        await settle(house, job("report"), ticks=1)
        house.down, house.slow = {"load.0"}, {"load.1"}
        await house.apply(job("load", task={"for_each": {"values": ["de", "fr"]}}), job("report", "load"))
        runs = house.agent.replica.table.rows.runs
        await house.agent.until(lambda: any(each.final for run in runs.values() for each in run.instances))
        assert await house.plan() == ([], {"report 1": "below", "load 1": "running"})
        assert await house.wrong() == (2, 0)


@in_loop
async def test_no_stale_tick_runs_on_a_stale_past_whose_rerun_waits_in_vain(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"sum 2"}
        behavior = {"catch_up": True, "depends_on_past": True}
        total = job("sum", "load", days=3, behavior=behavior, task={"skip_exit_code": 3})
        await settle(house, job("load", days=3), total, ticks=6)
        await house.act("load", "mark", **BAD)
        await house.wrong()
        await replay(house, "sum", 1, 1)
        assert await house.plan(stale=True, jobs=["sum"]) == ([], {"sum 1": "in_repair", "sum 3": "below"})


@in_loop
async def test_a_plan_says_which_ticks_rely_on_other_work(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load", "core", "report", "alone"}
        await house.begin(job("load"), job("core"), job("report"), job("alone"), ticks=4)
        await house.apply(job("load"), job("core", "load"), job("report", "core"), job("alone"))
        house.down, house.slow = set(), {"load"}
        await replay(house, "load", 1, 1)
        ticks = (await house.agent.ok("POST", PLANS, {}))["plan"]["ticks"]
        assert {tick["job"]: tick["relies_on"] for tick in ticks} == {
            "alone": None,
            "core": "p/load",
            "report": None,
        }
        assert "it failed; it waits for a run of load outside this plan" in [tick["why"] for tick in ticks]
        ticks = (await house.agent.ok("POST", PLANS, {"jobs": ["core"]}))["plan"]["ticks"]
        assert {tick["job"]: tick["relies_on"] for tick in ticks} == {"core": "p/load", "report": None}


@in_loop
async def test_a_run_waits_for_a_new_follower_of_a_catch_up(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load 2"}
        load = job("load", days=4, behavior={"catch_up": True, "depends_on_past": True, "retry": {"count": 0}})
        await house.apply(load, job("copy", schedule={"after": "load"}), job("report", "copy", days=4))
        rows = house.agent.replica.table.rows
        await house.agent.until(
            lambda: len(rows.finished) >= 4 and any(run.job == "report" for run in rows.runs.values())
        )
        await house.rest()
        assert house.written == ["load 1 v1", "copy 1 v1", "report 1 v1"]
        house.down.clear()
        await house.repair()
        await house.agent.until(lambda: len(house.written) == 12)
        assert all(house.written.index(f"copy {n} v1") < house.written.index(f"report {n} v1") for n in (2, 3, 4))


@in_loop
async def test_a_problem_says_that_overlap_has_cancelled_a_replayed_run(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await settle(house, job("load", behavior={"catch_up": True, "max_active_runs": 1}), ticks=1)
        await house.apply(job("load", behavior={"max_active_runs": 1, "overlap": "cancel_previous"}))
        house.slow = {"load 1"}
        await replay(house, "load", 1, 1)
        manual = (await house.agent.ok("POST", "/api/v1/projects/p/jobs/load/runs", {"scheduled_at": day(2)}))["run"]
        await house.agent.until(lambda: not house.agent.replica.table.rows.runs)
        (problem,) = (await problems(house.agent))["problems"]
        assert problem["why"].endswith(f": run {manual['id']} of the job was accepted (overlap: cancel_previous)")


@in_loop
async def test_no_older_tick_runs_after_the_task_of_a_waiting_one_was_marked(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"dim", "source 2"}
        await settle(house, job("source", days=2), job("dim", days=2), ticks=4)
        house.down, house.slow = set(), {"source"}
        await house.apply(job("dim", "source", days=2, behavior={}, hooks=[hook("send", "post")]))
        for name in ("source", "dim"):
            await house.agent.ok("POST", REPLAYS, {"project": "p", "job": name, "start": day(2), "end": day(2)})
        await house.agent.until(lambda: len(house.agent.replica.table.rows.runs) == 2)
        assert (await house.plan())[0] == ["dim 1"]
        mark = {"state": "success", "instance": "container", "reason": "loaded by hand"}
        await house.agent.ok("POST", f"/api/v1/runs/{(await house.run('dim', 2))['id']}/mark", mark)
        runs, left = await house.plan()
        assert (runs, left["dim 1"]) == ([], "older")


async def others(house: Warehouse, **sent: object) -> list[str]:
    """Return the repairs for which `--wait` would wait."""
    return (await house.agent.ok("POST", PLANS, {"project": "p", **sent}))["plan"]["others"]


async def only_the_load(house: Warehouse, **sent: object) -> str:
    """Start a repair, and hold it between the success of the load and the start of its reader. Return its id."""
    agent, rows, house.down, house.slow = house.agent, house.agent.replica.table.rows, set(), {"load"}
    started = (await agent.ok("POST", REPAIRS, {"project": "p", **sent}))["repair"]["id"]
    await agent.until(lambda: any(run.replay for run in rows.runs.values()))
    (run_id,) = (run.id for run in rows.runs.values() if run.replay)
    attempt = await agent.running(run_id)
    next(task for task in agent.tasks if task.get_name() == "repairs").cancel()
    agent.engine.release(attempt)
    await agent.ended(run_id)
    return started


@in_loop
async def test_a_repeated_repair_waits_for_the_first_when_only_readers_are_left(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down, days = {"load"}, {"from": "2024-01-01", "to": "2024-01-01"}
        await house.begin(job("load"), job("report", "load"), job("other"), ticks=3)
        await house.agent.until(lambda: len(house.agent.replica.table.rows.finished) == 2)
        first = await only_the_load(house)
        assert await house.wrong() == (0, 0)
        for same in ({}, {"jobs": ["load"]}, days, {"ticks": [named("load", 1)]}):
            assert await others(house, **same) == [first], same
        for unrelated in ({"jobs": ["other"]}, {"since": day(2)}, {"jobs": ["load"], "backfill": days}):
            assert await others(house, **unrelated) == [], unrelated


@in_loop
async def test_a_repeated_backfill_waits_for_the_first_when_only_followers_are_left(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await house.apply(daily("load"), daily("report", schedule={"after": "load"}))
        sent = {"jobs": ["load"], "backfill": {"from": "2024-01-03", "to": "2024-01-03"}}
        first = await only_the_load(house, **sent)
        assert await others(house, **sent) == [first]
