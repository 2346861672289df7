"""What a plan expects of unfinished ticks that time limits, marks and skips concern."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.api.harness import in_loop
from tests.api.repairing import PLANS, REPLAYS, day, hook, job, settle, short, warehouse


@pytest.mark.parametrize(("behavior", "planned"), [({}, ["report 1"]), ({"start_within": "1h"}, [])])
@pytest.mark.parametrize("above", ["core", "mart"])
@in_loop
async def test_no_tick_runs_below_a_follower_that_will_be_too_late(
    tmp_path: Path, above: str, behavior: dict[str, str], planned: list[str]
) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"report"}
        await settle(house, job("report"), ticks=1)
        house.down, house.slow = set(), {"load"}
        core = job("core", schedule={"after": "load"}, behavior=behavior)
        await house.apply(job("load"), core, job("mart", schedule={"after": "core"}), job("report", above))
        await house.agent.until(lambda: house.written)
        assert (await house.plan())[0] == planned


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


@in_loop
async def test_a_replayed_tick_does_not_wait_for_the_past_behind_a_skipped_one(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        behavior = {"catch_up": True, "depends_on_past": True, "retry": {"count": 0}}
        house.down = {"sum 2", "report 3"}
        total = job("sum", "load", days=3, behavior=behavior, task={"skip_exit_code": 3})
        await settle(house, job("load", days=3), total, job("report", "sum", days=3), ticks=9)
        house.down, house.slow = set(), {"sum 1", "load 3"}
        await house.agent.ok("POST", REPLAYS, {"project": "p", "job": "sum", "start": day(1), "end": day(1)})
        period = {"start": day(3), "end": day(3), "downstream": True}
        await house.agent.ok("POST", REPLAYS, {"project": "p", "job": "load", **period})
        await house.agent.until(lambda: len(house.written) == 2)
        plan = (await house.agent.ok("POST", PLANS, {}))["plan"]
        assert "it may end stale" in {short(tick): tick["why"] for tick in plan["left_out"]}["sum 3"]
