"""The entries of a report add up to its totals, and a stale one names only what is affected."""

from __future__ import annotations

from pathlib import Path

from tests.api.dbt_jobs import Dbt
from tests.api.harness import in_loop
from tests.api.incidents import problems
from tests.api.repairing import LATEST, job, settle, warehouse

FIRST_DAY_AGAIN = {"from": "2024-01-01", "to": "2024-01-01", "again": True}


@in_loop
async def test_a_day_that_two_problems_block_counts_for_the_first(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"costs"}
        loads = job("orders", days=2, query="broken"), job("costs", days=2)
        await house.begin(*loads, job("margin", "orders", "costs", days=2), ticks=6)
        for query, shares in (("", [4, 2]), ("job=margin", [2, 0]), ("to=2024-01-01", [2, 1])):
            found = await problems(house.agent, query)
            assert [problem["counted_ticks"] for problem in found["problems"]] == shares
            assert found["open_ticks"] == sum(shares)


@in_loop
async def test_a_day_that_is_stale_for_two_reasons_counts_for_the_first(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await settle(house, job("orders"), job("costs"), job("margin", "orders", "costs"), ticks=3)
        await house.repair(project="p", jobs=["orders", "costs"], backfill=FIRST_DAY_AGAIN)
        found = await problems(house.agent)
        assert (found["stale_ticks"], [entry["counted_ticks"] for entry in found["stale"]]) == (1, [1, 0])


@in_loop
async def test_a_stale_entry_has_the_days_of_its_reports_and_the_models_below_the_change(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        load = job("load", days=3, writes=["raw.orders"], behavior={})
        report = job("report", days=3, reads=["m.orders"], behavior={})
        await Dbt(house).apply(load, report, days=3, behavior=LATEST)
        await house.repair(project="p", backfill={"from": "2024-01-01", "to": "2024-01-03"})
        await house.repair(project="p", jobs=["load"], backfill=FIRST_DAY_AGAIN, older=True)
        (entry,) = (await problems(house.agent))["stale"]
        assert [one["job"] for one in entry["ticks"]] == ["models", "report"]
        assert entry["data"]["label"] == "2024-01-01"
        assert {name.rpartition("/")[2] for name in entry["tables"]} == {"m.stage", "m.orders", "m.margin"}


@in_loop
async def test_stale_days_name_the_jobs_that_an_automatic_repair_runs(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        eager = job("eager", "load", days=2, behavior={"catch_up": True, "on_stale": "run"})
        await settle(house, job("load", days=2), eager, job("patient", "load", days=2), ticks=6)
        await house.act("load", "clear", 2)
        (entry,) = (await house.agent.ok("GET", "/api/v1/problems?consistent=true"))["stale"]
        (note,) = entry["advice"]
        assert (entry["stale_jobs"], "eager" in note, "patient" in note) == (2, True, False)
