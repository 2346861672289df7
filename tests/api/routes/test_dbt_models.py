"""The state, the page and the selection of single dbt models (docs/design/reads.md)."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from prime._dbt_contract import SELECT, SQL_BYTES_MAX
from tests.api.asking import JOBS
from tests.api.dbt_jobs import HOOK, Dbt, dbt_house
from tests.api.harness import in_loop
from tests.api.repairing import BAD, LATEST, day, job

TABLE, RUNS = "/api/v1/table", "/api/v1/projects/p/jobs/models/runs"
ALL = {"costs", "margin", "orders", "stage"}


async def models(dbt: Dbt, key: str, query: str = "") -> dict[str, Any]:
    found = (await dbt.house.agent.ok("GET", f"/api/v1/tables?{query}"))["tables"]
    return {one["name"].removeprefix("sql://p/m."): one[key] for one in found if "/m." in one["name"]}


async def lacking(dbt: Dbt) -> set[str]:
    return {*await models(dbt, "state", "only_problems=true")}


@in_loop
async def test_a_failed_model_affects_only_itself_and_the_tables_below_it(tmp_path: Path) -> None:
    async with dbt_house(tmp_path) as dbt:
        agent, dbt.broken = dbt.house.agent, {"costs"}
        await dbt.apply(job("sales", days=2, reads=["m.orders"]), job("profit", days=2, reads=["m.margin"]), days=2)
        await dbt.ended(2)
        await agent.until(lambda: len(agent.replica.table.rows.runs) == 4)
        assert await lacking(dbt) == {"costs", "margin"}
        assert [*(await models(dbt, "result")).values()] == ["failed", "skipped", "built", "built"]
        assert [*(await models(dbt, "complete_through")).values()] == [None, None, day(2), day(2)]
        assert [*(await models(dbt, "rows")).values()] == [None, None, 7, 7]
        (problem,) = (await agent.ok("GET", "/api/v1/problems?consistent=true"))["problems"]
        assert (problem["tables"], problem["table_count"]) == (["sql://p/m.costs", "sql://p/m.margin"], 2)
        assert [one["result"] for one in problem["models"]] == ["failed", "skipped"]
        assert problem["ready_readers"] == ["p/sales"]
        assert "prime job run sales --day 2024-01-02" in problem["advice"][-1]
        ticks = (await agent.ok("GET", f"{TABLE}?name=m.orders"))["ticks"]
        assert [(one["cell"], one["rows"]) for one in ticks] == [("complete", 7)] * 2


@in_loop
async def test_p13_a_missing_day_of_a_source_counts_for_the_models_below_it_in_a_full_build(tmp_path: Path) -> None:
    async with dbt_house(tmp_path) as dbt:
        agent, dbt.house.down = dbt.house.agent, {"costs 2"}
        await dbt.house.apply(*(job(name, days=3, writes=[f"raw.{name}"]) for name in ("orders", "costs")))
        await dbt.ended(6)
        await dbt.apply(
            job("copy", days=3, behavior=LATEST, reads=["m.margin"], writes=["m.copy"]), days=3, behavior=LATEST
        )
        for number, name in enumerate(("models", "copy")):
            await agent.ok("POST", "/api/v1/replays", {"project": "p", "job": name, "start": day(3)})
            await dbt.ended(7 + number)
        assert await lacking(dbt) == {"copy", "costs", "margin"}
        assert [*(await models(dbt, "complete_through")).values()] == [day(1)] * 3 + [day(3)] * 2
        assert (await agent.ok("GET", f"{TABLE}?name=m.copy"))["causes"] == ["p/costs"]
        (problem,) = (await agent.ok("GET", "/api/v1/problems?consistent=true"))["problems"]
        assert problem["tables"] == [f"sql://p/{name}" for name in ("raw.costs", "m.costs", "m.margin", "m.copy")]


@pytest.mark.parametrize("doubt", ["hook", "mark", "input", "revision"])
@in_loop
async def test_p13_in_doubt_a_failed_tick_counts_for_all_models(tmp_path: Path, doubt: str) -> None:
    async with dbt_house(tmp_path) as dbt:
        dbt.broken = {"hook": {"costs", HOOK}, "mark": set[str]()}.get(doubt, {"costs"})
        await dbt.apply(job("load", writes=["raw.orders"]))
        await dbt.ended(2)
        if doubt == "mark":
            await dbt.house.act("models", "mark", **BAD)
        elif doubt == "input":
            await dbt.house.act("load", "clear")
        elif doubt == "revision":
            await dbt.apply(revision=2)
        assert await lacking(dbt) == ALL


@in_loop
async def test_a_selection_changes_results_but_no_state_and_hides_no_other_failed_test(tmp_path: Path) -> None:
    async with dbt_house(tmp_path) as dbt:
        agent, dbt.broken = dbt.house.agent, {"costs", "orders_0"}
        await dbt.apply(job("plain", schedule={}))
        await dbt.ended(1)
        dbt.broken = set()
        await dbt.run("M.Costs")
        assert (dbt.built, await lacking(dbt)) == (["costs"], ALL - {"stage"})
        costs, orders = [(await agent.ok("GET", f"{TABLE}?name=m.{name}"))["model"] for name in ("costs", "orders")]
        builds = [(one["result"], one["seconds"], one["rows"]) for one in costs["builds"]]
        assert builds == [("built", 1.5, 7), ("failed", 0.5, None)]
        assert orders["tests"] == [{"id": "test.shop.orders_0", "result": "fail", "failures": 2}]
        assert (await agent.ok("GET", f"{TABLE}/sql?name=m.orders&test=orders_0"))["sql"] == "select 1"
        run = await agent.service.queries.run(await dbt.run("+margin", "stage+"))
        chosen = (await agent.service.queries.bundle(run)).overrides
        assert chosen == {SELECT: '["+model.shop.margin", "model.shop.stage+"]'}
        for wrong in ("cost", "tag:daily", "1+costs", "raw.orders", ""):
            assert await agent.refused("POST", RUNS, {"select": [wrong]}) == (422, "unknown_model")
        assert await agent.refused("POST", RUNS.replace("models", "plain"), {"select": ["a"]}) == (422, "no_models")


@in_loop
async def test_a_page_has_the_columns_and_the_whole_lineage_and_the_search_finds_columns(tmp_path: Path) -> None:
    async with dbt_house(tmp_path) as dbt:
        await dbt.apply(job("export", schedule={}, reads=["m.margin"], writes=["s3://out"]), schedule={})
        page = await dbt.house.agent.ok("GET", f"{TABLE}?name=m.orders")
        assert (page["description"], page["lineage"]) == ("<b>{{ all }}</b>", None)
        assert page["columns"] == [{"name": "ID", "type": "", "description": "the key"}]
        await dbt.run()
        page = await dbt.house.agent.ok("GET", f"{TABLE}?name=m.orders&lineage=true")
        assert [[*one.values()] for one in page["columns"]] == [["id", "int", "the key"], ["sum_orders", "real", ""]]
        assert {" ".join(one.values()).replace("sql://p/", "") for one in page["lineage"]["edges"]} == {
            "raw.orders m.stage p/models",
            "m.stage m.orders p/models",
            "m.orders m.margin p/models",
            "m.margin s3://out p/export",
        }
        assert await models(dbt, "matched_columns", "search=SUM_co") == {"costs": ["sum_costs"]}
        assert await models(dbt, "matched_columns", "search=stage+id") == {"stage": ["id"]}


@in_loop
async def test_a_lineage_ends_after_the_nearest_500_tables(tmp_path: Path) -> None:
    async with dbt_house(tmp_path) as dbt:
        dbt.parents = {f"t{number}": [f"m.t{number - 1}"] for number in range(600)}
        await dbt.apply(schedule={})
        lineage = (await dbt.house.agent.ok("GET", f"{TABLE}?name=m.t300&lineage=true"))["lineage"]
        assert {one["name"] for one in lineage["tables"]} == {f"sql://p/m.t{number}" for number in range(50, 550)}
        assert (lineage["cut"], len(lineage["edges"])) == (True, 499)


@in_loop
async def test_compiled_sql_is_masked_before_it_is_cut_and_its_loss_fails_nothing(tmp_path: Path) -> None:
    async with dbt_house(tmp_path) as dbt:
        agent, start = dbt.house.agent, "x" * (SQL_BYTES_MAX - 6)
        await dbt.apply(schedule={}, config={"KEY": "{{ .secret.KEY }}"})
        await agent.ok("PUT", "/api/v1/projects/p/secrets/KEY", {"value": "open sesame"})
        assert await agent.refused("GET", f"{TABLE}/sql?name=m.costs") == (404, "no_sql")
        dbt.code, dbt.broken = {"costs": "select 'open sesame' as open", "stage": f"{start}open sesame, ü"}, {"costs"}
        run_id = await dbt.run()
        costs, stage = [await agent.ok("GET", f"{TABLE}/sql?name=m.{name}") for name in ("costs", "stage")]
        assert costs == {"sql": "select '***' as open", "run": run_id, "cut": False}
        assert (stage["sql"], stage["cut"]) == (f"{start}***, ", True)
        assert await agent.refused("GET", f"{TABLE}/sql?name=m.costs&test=other") == (404, "unknown_test")
        for file in (tmp_path / "values").iterdir():
            file.unlink()
        assert await agent.refused("GET", f"{TABLE}/sql?name=m.costs") == (404, "no_sql")
        assert (await agent.ok("GET", f"{TABLE}?name=m.stage"))["model"]["result"] == "built"


@in_loop
async def test_a_plan_and_a_diff_show_the_changed_lines_of_a_model_and_no_checksums(tmp_path: Path) -> None:
    async with dbt_house(tmp_path) as dbt:
        dbt.code = {"costs": "select 1\n"}
        await dbt.apply(schedule={})
        first, dbt.code = await dbt.run(), {"costs": "select 2\n"}
        (plan,) = (await dbt.apply(schedule={}, path=JOBS.replace("/jobs", "/plan")))["jobs"]
        await dbt.apply(schedule={})
        diff = await dbt.house.agent.ok("GET", f"/api/v1/runs/{await dbt.run()}/diff?against={first}")
        for texts in (plan["texts"], diff["texts"]):
            assert [*texts] == ["files/lib/costs"]
            assert texts["files/lib/costs"].endswith("-select 1\n+select 2")
