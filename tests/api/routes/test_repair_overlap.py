"""Repairs of jobs that have one place: what `overlap` means for the plan, and for the order of the writes."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.api.harness import in_loop
from tests.api.repairing import PLANS, REPAIRS, REPLAYS, day, job, settle, warehouse


def one_place(overlap: str, **more: object) -> dict[str, object]:
    return {"max_active_runs": 1, "overlap": overlap, "retry": {"count": 0}, **more}


@in_loop
async def test_an_old_tick_is_written_before_a_later_one_that_was_queued_first(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load 2"}
        await settle(house, job("load", days=2), ticks=2)
        house.down, house.slow = set(), {"load 1"}
        await house.apply(job("load", days=2, behavior=one_place("queue")))
        manual = await house.agent.ok("POST", "/api/v1/projects/p/jobs/load/runs", {"scheduled_at": day(1)})
        await house.agent.until(lambda: house.written)
        schedule = {"start_date": "2024-01-01", "end_date": "2024-01-03", "interval": "0 0 * * *"}
        await house.apply(job("load", schedule=schedule, behavior=one_place("queue")))
        await house.agent.ok("POST", REPLAYS, {"project": "p", "job": "load", "start": day(3), "end": day(3)})
        queue = house.agent.replica.table.concurrency
        await house.agent.until(lambda: len(queue.held(("p", "load"))) == 1)
        await house.agent.ok("POST", REPAIRS, {})
        await house.agent.until(lambda: len(queue.held(("p", "load"))) == 2)
        await house.agent.ok("POST", f"/api/v1/runs/{manual['run']['id']}/cancel", {})
        await house.rest()
        assert house.written[1:] == ["load 2 v1", "load 3 v1"]


@pytest.mark.parametrize("overlap", ["queue", "skip", "cancel_previous"])
@in_loop
async def test_the_plan_of_a_healthy_catch_up_has_no_open_tick(tmp_path: Path, overlap: str) -> None:
    async with warehouse(tmp_path) as house:
        house.slow = {"load"}
        behavior = one_place(overlap, catch_up=True)
        await house.apply(job("load", days=9, behavior=behavior), job("report", "load", days=9, behavior=behavior))
        await house.agent.until(lambda: house.written)
        plan = (await house.agent.ok("POST", PLANS, {}))["plan"]
        assert (plan["total"], plan["open_total"]) == (0, 0)
        assert all(tick["under_way"] for tick in plan["left_out"] if tick["job"] == "load")
        assert plan["under_way_total"] == plan["left_out_total"] or overlap == "cancel_previous"


@pytest.mark.parametrize(("overlap", "noted"), [("skip", True), ("queue", False)])
@in_loop
async def test_a_plan_says_that_new_ticks_may_be_skipped(tmp_path: Path, overlap: str, noted: bool) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load"}
        await settle(house, job("load", days=2), ticks=2)
        schedule = {"start_date": "2024-01-01", "interval": "0 0 * * *"}
        await house.apply(job("load", schedule=schedule, behavior=one_place(overlap)))
        plan = (await house.agent.ok("POST", PLANS, {"until": day(2)}))["plan"]
        assert plan["notes"] == ["`overlap: skip` may skip scheduled runs of p/load during the repair"] * noted


@pytest.mark.parametrize(
    ("interval", "older", "noted"),
    [("0 * * * *", False, True), ("0 * * * *", True, False), ("0 0 * * *", False, False)],
)
@in_loop
async def test_a_plan_says_that_a_new_tick_of_a_frequent_job_ends_its_repair(
    tmp_path: Path, interval: str, *, older: bool, noted: bool
) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load"}
        await settle(house, job("load", days=2), ticks=2)
        schedule = {"start_date": "2100-01-01", "interval": interval}
        await house.apply(job("load", schedule=schedule, behavior={"retry": {"count": 0}}))
        plan = (await house.agent.ok("POST", PLANS, {"older": older}))["plan"]
        assert (plan["total"], any("--older" in note for note in plan["notes"])) == (2, noted)
