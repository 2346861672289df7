"""What the console reads about dbt jobs: the graph of models, the days of their data, their tables and their SQL."""

from __future__ import annotations

from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import pytest

from agent.days.tables import model_graph
from tests.api.dbt_jobs import Dbt, dbt_house
from tests.api.dbt_shop import dbt_shop
from tests.api.harness import in_loop
from tests.api.repairing import BAD, LATEST, job


async def get(dbt: Dbt, path: str, **query: object) -> Any:
    return await dbt.house.agent.ok("GET", f"/api/v1/{path}?{urlencode(query)}")


async def days(dbt: Dbt, key: str = "data", **query: object) -> list[Any]:
    await dbt.house.wrong()
    rows = (await get(dbt, "days", by="data", until="2024-01-03", days=3, names="models", **query))["jobs"]
    return [cell[key] for row in rows for cell in row["cells"]]


def short(table: str) -> str:
    return table.removeprefix("sql://p/")


@in_loop
async def test_p13_the_days_of_a_build_are_those_of_its_data(tmp_path: Path) -> None:
    async with dbt_shop(tmp_path) as dbt:
        assert await days(dbt, "state") == ["gap", "gap", "complete"], "one tick has built all days"
        assert await days(dbt) == ["complete"] * 3
        assert await days(dbt, only_problems="true") == []

        await dbt.house.act("load", "mark", 2, **BAD)
        assert await days(dbt) == ["complete", "missing", "complete"]
        await dbt.house.act("load", "clear", 2)
        assert await days(dbt) == ["complete", "stale", "complete"]

        await dbt.house.repair(stale=True, older=True)
        assert await days(dbt, only_problems="true") == ["complete", "stale", "complete"]
        assert await days(dbt, "outdated") == [False, True, False]
        await dbt.run("orders", full_refresh=True)
        assert await days(dbt) == ["complete"] * 3


@in_loop
async def test_p13_a_day_awaits_its_load_although_another_source_was_replaced_on_it(tmp_path: Path) -> None:
    async with dbt_house(tmp_path) as dbt:
        load = job("load", days=2, writes=["raw.orders"])
        costs = job("costs", days=3, writes=["raw.costs"], behavior=LATEST, task={"window": None})
        await dbt.apply(load, costs, days=3, behavior=LATEST)
        await dbt.house.repair(project="p", backfill={"from": "2024-01-01", "to": "2024-01-03"})
        assert await days(dbt) == ["complete"] * 3
        assert await days(dbt, "awaits_load") == [False, False, True]


@in_loop
async def test_the_graph_links_models_to_jobs_and_is_bounded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def models(**query: object) -> dict[str, Any]:
        (job,) = (await get(dbt, "model-graph", project="p", **query))["jobs"]
        assert (job["job"], job["model_count"]) == ("p/models", 4)
        return {short(model["table"]): model for model in job["models"]}

    async with dbt_shop(tmp_path) as dbt:
        found = await models()
        assert found["m.stage"]["parents"] == [{"table": "sql://p/raw.orders", "job": "p/load"}]
        assert [short(parent["table"]) for parent in found["m.margin"]["parents"]] == ["m.orders", "m.costs"]
        assert (found["m.margin"]["kind"], found["m.margin"]["readers"]) == ("incremental", ["p/report"])
        assert await models(folded="models") == {}

        monkeypatch.setattr(model_graph, "UNFOLDED_MAX", 3)
        assert await models() == {}
        monkeypatch.setattr(model_graph, "MODELS_MAX", 2)
        await dbt.house.act("load", "clear", 2)
        assert (await models(unfolded="models")).keys() == {"m.orders", "m.margin"}


@in_loop
async def test_tables_are_filtered_by_kind_and_paged_by_job(tmp_path: Path) -> None:
    async with dbt_shop(tmp_path) as dbt:
        incremental = (await get(dbt, "tables", kind="incremental"))["tables"]
        assert [short(table["name"]) for table in incremental] == ["m.margin", "m.orders"]
        names = []
        cursor = ""
        while cursor is not None:
            page = await get(dbt, "tables", by="job", limit=2, cursor=cursor)
            names += [short(table["name"]) for table in page["tables"]]
            cursor = page["next_cursor"]
        assert names == ["raw.orders", "m.costs", "m.margin", "m.orders", "m.stage", "raw.costs"]


@in_loop
async def test_a_run_keeps_the_sql_of_its_failed_test_after_the_test_has_passed(tmp_path: Path) -> None:
    async with dbt_house(tmp_path) as dbt:
        dbt.broken = {"costs_0"}
        dbt.code = {"costs_0": "select 'twice'"}
        await dbt.apply()
        await dbt.ended(1)
        failed = (await dbt.house.run("models"))["id"]
        dbt.broken = set()
        passed = await dbt.run()
        assert (await get(dbt, f"runs/{failed}/sql", node="test.shop.costs_0"))["sql"] == "select 'twice'"
        for node in ("test.shop.costs_0", "test.shop.unknown"):
            assert await dbt.house.agent.refused("GET", f"/api/v1/runs/{passed}/sql?node={node}") == (404, "no_sql")
