"""What commands report when a success did not load the data, or a failure has already been repaired."""

from __future__ import annotations

import asyncio
import shlex
from pathlib import Path

import pytest

from tests.api.backfilling import ALL, daily, days, taken
from tests.api.harness import in_loop
from tests.api.repairing import REPAIRS, Warehouse, day, warehouse
from tests.cli.terminal import Answer, prime


async def typed(house: Warehouse, line: str) -> Answer:
    words = shlex.split(line.removeprefix("prime "))
    return await asyncio.to_thread(prime, "--host", str(house.agent.client.make_url("")), *words)


async def overridden(house: Warehouse, job: str = "load") -> dict[str, list[str]]:
    found = await house.agent.ok("GET", f"/api/v1/projects/p/jobs/{job}/codes")
    return {one["label"]: one["keys"] for one in found["overridden"]}


@in_loop
async def test_overridden_days_stay_successful_and_are_shown_until_they_are_reloaded(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await house.apply(daily("load", params={"region": {"default": "all"}, "size": {"default": "1"}}))
        await house.repair(**days(1, 4, jobs=["load"]))
        options = "--config QUERY=hidden --param region=eu --param size=1"
        created = await typed(house, f"replay create load {day(1)} {day(3)} {options} -p p")
        await house.rest()
        shown = await typed(house, f"replay show {created.out.strip()}")
        for said in (created.err, shown.err, (await typed(house, "job code load -p p")).err):
            assert "config QUERY, param region" in said
            assert f"prime replay create load {day(1)} {day(3)}" in said
            assert "hidden" not in said
        assert await house.wrong() == (0, 0)
        assert await house.plan(jobs=["load"], old_code=True) == ([], {})

        await house.repair(**days(2, 2, again=True, jobs=["load"]))
        await house.agent.ok("POST", "/api/v1/projects/p/jobs/load/rename", {"name": "orders"})
        keys = ["config QUERY", "param region"]
        assert await overridden(house, "orders") == {"2024-01-01": keys, "2024-01-03": keys}
        taken(house)
        for line in (await typed(house, "job code orders -p p")).err.splitlines():
            await typed(house, f"{line[line.index('prime ') :]} --wait -p p")
        assert taken(house) == ["orders 1", "orders 3"]
        assert await overridden(house, "orders") == {}


@pytest.mark.parametrize("option", ["--wait", "--follow", "--wait --downstream"])
@in_loop
async def test_a_run_dropped_by_overlap_skip_warns_and_exits_with_0(tmp_path: Path, option: str) -> None:
    async with warehouse(tmp_path) as house:
        await house.apply(daily("load", behavior=ALL | {"max_active_runs": 1, "overlap": "skip"}))
        assert "overlap" not in (await typed(house, f"job run load -p p {option}")).err
        house.slow = {"load"}
        await typed(house, "job run load -p p")
        dropped = await typed(house, f"job run load -p p {option}")
        assert dropped.code == 0
        assert "`overlap: skip`" in dropped.err


@pytest.mark.parametrize(("still_down", "code"), [(set(), 0), ({"report 2"}, 1)])
@in_loop
async def test_repair_all_fails_only_for_backfill_failures_that_remain(
    tmp_path: Path, still_down: set[str], code: int
) -> None:
    async with warehouse(tmp_path) as house:
        await house.apply(daily("load"), daily("report", schedule={"after": "load"}))
        house.down = {"load 1"}
        house.slow = {"load 2"}
        await house.agent.ok("POST", REPAIRS, days(1, 2, project="p"))
        await house.agent.until(lambda: bool(house.written))
        await house.agent.ended((await house.run("load", 1))["id"])
        house.down = still_down
        repairing = asyncio.create_task(typed(house, "repair --all --yes --wait -p p"))
        await house.agent.until(lambda: "load 1 v1" in house.written)
        for attempt in list(house.agent.engine.attempts):
            house.agent.engine.release(attempt)
        repaired = await repairing
        assert "waiting for" in repaired.err
        assert repaired.code == code
        assert set(taken(house)) == {"load 1", "load 2", "report 1", "report 2"} - still_down
