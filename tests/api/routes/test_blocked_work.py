"""Days and tables say whether they lack data because of their own failure, or only because of an upstream one."""

from __future__ import annotations

from pathlib import Path

from tests.api.blocked_shop import blocked_shop
from tests.api.dbt_jobs import dbt_house
from tests.api.harness import Prime, in_loop
from tests.api.repairing import job, warehouse


async def shown(agent: Prime) -> dict[str, list[str]]:
    grid = await agent.ok("GET", "/api/v1/days?by=data&until=2024-01-02&days=2")
    return {row["job"]: [cell["shown_as"] for cell in row["cells"]] for row in grid["jobs"]}


@in_loop
async def test_a_failed_load_blocks_the_days_and_models_downstream(tmp_path: Path) -> None:
    async with blocked_shop(tmp_path) as dbt:
        agent = dbt.house.agent
        assert await shown(agent) == {
            "load_customers": ["complete", "complete"],
            "load_orders": ["complete", "missing"],
            "models": ["blocked", "blocked"],
            "report": ["blocked", "blocked"],
            "mail": ["blocked", "blocked"],
        }
        tables = (await agent.ok("GET", "/api/v1/tables?only_problems=true"))["tables"]
        assert [table["name"] for table in tables if not table["blocked"]] == ["sql://p/raw.orders"]
        (frame,) = (await agent.ok("GET", "/api/v1/model-graph?project=p"))["jobs"]
        assert {(model["state"], model["blocked"]) for model in frame["models"]} == {("open", True)}


@in_loop
async def test_a_model_that_dbt_skipped_is_blocked_and_the_failed_one_is_not(tmp_path: Path) -> None:
    async with dbt_house(tmp_path) as dbt:
        dbt.broken = {"costs"}
        await dbt.apply()
        await dbt.ended(1)
        agent = dbt.house.agent
        margin = await agent.ok("GET", "/api/v1/table?name=m.margin&project=p&lineage=true")
        assert (margin["state"], margin["blocked"], margin["ticks"][0]["blocked"]) == ("open", True, True)
        assert [one["name"] for one in margin["lineage"]["tables"] if one["blocked"]] == ["sql://p/m.margin"]
        costs = await agent.ok("GET", "/api/v1/table?name=m.costs&project=p")
        assert (costs["state"], costs["blocked"], costs["ticks"][0]["blocked"]) == ("open", False, False)
        assert [link["blocked"] for link in costs["below"]] == [True]


@in_loop
async def test_a_job_can_be_blocked_on_one_day_and_fail_on_another(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load 1", "report 2"}
        await house.begin(job("load", days=2), job("report", "load", days=2, writes=["mart"]), ticks=4)
        await house.agent.until(lambda: len(house.agent.replica.table.rows.finished) >= 3)
        assert await shown(house.agent) == {"load": ["missing", "complete"], "report": ["blocked", "missing"]}
        mart = await house.agent.ok("GET", "/api/v1/table?name=mart&project=p")
        assert (mart["blocked"], [tick["blocked"] for tick in mart["ticks"]]) == (False, [False, True])
