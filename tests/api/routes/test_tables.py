"""Tables: the jobs that they connect, and how complete they are (docs/tables.md)."""

from __future__ import annotations

import base64
import json
import math
from pathlib import Path
from typing import Any
from urllib.parse import quote

from agent.days.tables import table_ages
from agent.jobspec.tables import dbt_models
from agent.jobspec.tables.dbt_models import Description, Graph, Model
from prime._dbt_contract import DESCRIPTIONS, LISTING
from tests.api.asking import JOBS
from tests.api.harness import Prime, in_loop, prime
from tests.api.repairing import BAD, LATEST, day, job, settle, warehouse
from tests.api.teams import MARKER, SHOP, spec, teams

TABLES, TABLE = "/api/v1/tables", "/api/v1/table"


async def listed(agent: Prime, query: str = "", **more: Any) -> dict[str, Any]:
    """The tables by their short names."""
    found = (await agent.ok("GET", f"{TABLES}?{query}", **more))["tables"]
    return {one["name"].removeprefix("sql://p/").removeprefix("sql://shop/"): one for one in found}


async def progress(agent: Prime) -> dict[str, tuple[str, str | None]]:
    return {name: (one["state"], one["complete_through"]) for name, one in (await listed(agent)).items()}


async def ages(agent: Prime) -> dict[str, float]:
    async with agent.client.get("/metrics") as response:
        lines = [line.split() for line in (await response.text()).splitlines() if line.startswith("prime_data_age")]
    return {name.removesuffix('"}').rpartition("/")[2]: float(value) for name, value in lines}


async def write_rows(agent: Prime, root: Path, name: str, rows: dict[str, object], **sent: Any) -> None:
    """Replay the first tick of a job whose instances wait at a gate, and let each of them leave `rows` or `tables`."""
    made = await agent.ok("POST", "/api/v1/replays", {"project": "p", "job": name, "start": day(1), **sent})
    await agent.until(lambda: agent.replica.table.rows.runs)
    (run_id,) = agent.replica.table.rows.runs
    for instance, count in rows.items():
        attempt = await agent.running(run_id, instance)
        (folder,) = (root / "attempts" / run_id / instance).glob("*/out")
        (folder / "outputs.json").write_text(json.dumps({"tables" if isinstance(count, dict) else "rows": count}))
        agent.engine.release(attempt)
    await agent.ok("GET", f"/api/v1/replays/{made['replay']['id']}/wait?timeout=60")


@in_loop
async def test_a_job_waits_for_the_writers_of_what_it_reads_and_not_for_itself(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await house.apply(
            job("export", reads=["MART.daily", "s3://Drop"]),
            job("daily", reads=["raw.refunds", "mart.daily"], writes=["mart.daily"]),
            job("load", writes=["raw.orders", "raw.refunds"]),
            job("other", writes=["s3://drop"]),
        )
        await house.agent.until(lambda: len(house.agent.replica.table.rows.finished) == 4)
        assert [line.split()[0] for line in house.written if "other" not in line] == ["load", "daily", "export"]
        edges = (await house.agent.ok("GET", "/api/v1/projects/p/graph"))["edges"]
        assert {(edge["job"], edge["on"], edge["resource"]) for edge in edges} == {
            ("p/daily", "p/load", "sql://p/raw.refunds"),
            ("p/export", "p/daily", "sql://p/mart.daily"),
        }
        secret = {"path": "job.yaml", "yaml": json.dumps(job("load", writes=["{{ .secret.URL }}"]))}
        assert await house.agent.refused("POST", JOBS, {"specs": [secret]}) == (422, "spec_invalid")


@in_loop
async def test_complete_through_stops_at_a_failed_tick_and_moves_on_after_its_repair(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        agent, house.down = house.agent, {"load 3"}
        load = job("load", days=4, reads=["s3://drop"], writes=["raw.orders"])
        await house.begin(load, job("daily", days=4, reads=["RAW.Orders"], writes=["mart.daily"]), ticks=8)
        await agent.until(lambda: len(agent.replica.table.rows.finished) == 7)
        external = {"s3://drop": ("external", None)}
        assert await progress(agent) == {"mart.daily": ("open", day(2)), "raw.orders": ("open", day(2)), **external}
        shown = await agent.ok("GET", f"{TABLE}?name=Raw.Orders")
        assert (shown["complete_until"], shown["complete_day"]) == (day(2), "2024-01-02")
        assert (shown["upstream"], shown["downstream"], shown["model"]) == (["s3://drop"], ["sql://p/mart.daily"], None)
        assert shown["below"] == [{"table": "sql://p/mart.daily", "state": "open", "job": "p/daily", "blocked": True}]
        assert [tick["cell"] for tick in shown["ticks"]] == ["complete", "missing", "complete", "complete"]
        failed = shown["ticks"][1]
        assert (failed["day"], failed["why"], failed["output"]) == (
            "2024-01-03",
            "exit code 3",
            "the warehouse is down",
        )
        (problem,) = (await agent.ok("GET", "/api/v1/problems?consistent=true"))["problems"]
        assert (problem["tables"], problem["table_count"]) == (["sql://p/raw.orders", "sql://p/mart.daily"], 2)
        assert list(await listed(agent, "only_problems=true&search=RAW+ord")) == ["raw.orders"]
        before = (await ages(agent))["raw.orders"]

        house.down = set()
        await house.repair()
        await agent.until(lambda: not agent.replica.table.rows.runs)
        complete = dict.fromkeys(("mart.daily", "raw.orders"), ("complete", day(4)))
        assert await progress(agent) == complete | external
        await agent.service.problems.census(agent.replica.applied_index)
        assert round((before - (await ages(agent))["raw.orders"]) / 86400) == 2


@in_loop
async def test_a_stale_tick_ends_the_complete_data_also_while_it_runs_again(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        agent = house.agent
        await settle(house, job("load", days=3, writes=["a"]), job("sum", days=3, reads=["a"], writes=["b"]), ticks=6)
        await house.act("load", "clear", 2)
        await agent.until(lambda: not agent.replica.table.rows.runs)
        stale = {"a": ("complete", day(3)), "b": ("stale", day(1))}
        assert await progress(agent) == stale
        assert [tick["cell"] for tick in (await agent.ok("GET", f"{TABLE}?name=b"))["ticks"]][1] == "stale"
        assert (await agent.ok("GET", "/api/v1/problems?consistent=true"))["stale"][0]["tables"] == ["sql://p/b"]
        house.slow = {"sum"}
        await agent.ok("POST", f"/api/v1/runs/{(await house.run('sum', 2))['id']}/clear", {})
        await agent.until(lambda: any(line.startswith("sum") for line in house.written))
        assert await progress(agent) == stale


@in_loop
async def test_a_table_is_as_complete_as_its_slowest_writer_and_no_tick_overtakes_a_first_run(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.slow, house.down = {"late 2"}, {"full 1"}
        await house.apply(
            job("early", days=3, writes=["both", "own"]),
            job("late", days=3, writes=["BOTH"]),
            job("manual", writes=["both", "by_hand"], schedule={}),
            job("future", writes=["later"], schedule={"start_date": "2999-01-01", "interval": "@daily"}),
            job("full", days=2, writes=["replaced"], behavior=LATEST),
        )
        await house.agent.until(lambda: len(house.agent.replica.table.rows.finished) == 5)
        assert await progress(house.agent) == {
            "both": ("complete", day(1)),
            "by_hand": ("unscheduled", None),
            "later": ("empty", None),
            "own": ("complete", day(3)),
            "replaced": ("empty", None),
        }
        assert (await listed(house.agent))["both"]["writers"] == ["p/early", "p/late", "p/manual"]
        for number in (1, 2):
            sent = {"project": "p", "job": "full", "start": day(number), "end": day(number)}
            replay = (await house.agent.ok("POST", "/api/v1/replays", sent))["replay"]["id"]
            await house.agent.ok("GET", f"/api/v1/replays/{replay}/wait?timeout=60")
            assert (await progress(house.agent))["replaced"] == [("open", None), ("complete", day(2))][number - 1]


@in_loop
async def test_rows_are_those_of_all_items_or_of_the_step_with_the_table(tmp_path: Path) -> None:
    async with prime(tmp_path, slots=4) as agent:
        gate = {"executor": "mock", "config": {"IMAGE": "none", "MOCK_DURATION_MS": "gate"}}
        steps = job("steps", behavior={})
        steps |= {"window": steps.pop("task")["window"]}
        steps["steps"] = {"load": {"task": "container", "writes": ["b"], **gate}, "log": {"task": "container", **gate}}
        skips = {"skip_exit_code": 9, "writes": ["f"], "config": {"IMAGE": "none", "MOCK_EXIT_CODE": "9"}}
        skipped = steps | {"name": "skipped", "steps": steps["steps"] | {"load": steps["steps"]["load"] | skips}}
        files = [
            skipped,
            job("items", behavior={}, writes=["a"], task={**gate, "for_each": {"values": ["de", "fr"]}}),
            job("two", behavior={}, writes=["c", "d"], task=gate),
            job("words", behavior={}, writes=["e"], task=gate),
            steps,
        ]
        await agent.ok("POST", JOBS, {"specs": [{"path": "job.yaml", "yaml": json.dumps(file)} for file in files]})
        await write_rows(agent, tmp_path, "items", {"container.0": 40, "container.1": "2"})
        await write_rows(agent, tmp_path, "steps", {"load": 0, "log": 7})
        await write_rows(agent, tmp_path, "two", {"container": 5})
        await write_rows(agent, tmp_path, "words", {"container": "many"})
        await write_rows(agent, tmp_path, "skipped", {"log": 7})
        assert [one["rows"] for one in (await listed(agent)).values()] == [42, 0, None, None, None, None]
        (tick,) = (await agent.ok("GET", f"{TABLE}?name=a"))["ticks"]
        assert (tick["rows"], tick["seconds"] is None) == (42, False)


@in_loop
async def test_the_output_tables_has_the_rows_and_the_columns_of_each_table_that_a_job_writes(tmp_path: Path) -> None:
    async with prime(tmp_path, slots=4) as agent:
        task = {"config": {"IMAGE": "none", "MOCK_DURATION_MS": "gate"}, "for_each": {"values": ["de", "fr"]}}
        file = job("load", behavior={}, writes=["a", "b", "c"], reads=["d"], task=task)
        await agent.ok("POST", JOBS, {"specs": [{"path": "job.yaml", "yaml": json.dumps(file)}]})
        columns = [{"name": f"price_{number}", "type": "int"} for number in range(1200)]
        first = {"A": {"rows": 40, "columns": columns}, "b": {"rows": 0}, "c": [1], "d": {"rows": 5}}
        await write_rows(agent, tmp_path, "load", {"container.0": first, "container.1": {"sql://p/a": {"rows": "2"}}})
        assert [one["rows"] for one in (await listed(agent)).values()] == [42, 0, None, None]
        page = await agent.ok("GET", f"{TABLE}?name=a")
        assert (page["columns"][-1]["name"], page["columns_cut"], page["ticks"][0]["rows"]) == ("price_999", True, 42)
        assert list(await listed(agent, "search=price")) == ["a"]


@in_loop
async def test_the_list_has_pages_follows_applies_and_takes_short_names(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        agent, dated = house.agent, "events_{{ .DSTART | Date }}"
        writes = ["sql://lake/t", "sql://pond/t", "sql://pond/u", "s3://b/ü x?", dated]
        await house.apply(job("one", schedule={}, writes=writes), job("two", schedule={}, reads=["events_2024-01-01"]))
        names, cursor = [], ""
        while cursor is not None:
            page = await agent.ok("GET", f"{TABLES}?limit=2&cursor={quote(cursor)}")
            names, cursor = names + [one["name"] for one in page["tables"]], page["next_cursor"]
        assert names == ["sql://lake/t", "sql://p/events_*-*-*", "sql://pond/t", "sql://pond/u", "s3://b/ü x?"]
        assert (await listed(agent))["events_*-*-*"]["readers"] == ["p/two"]
        for name in (*names, "U"):
            assert (await agent.ok("GET", f"{TABLE}?project=p&name={quote(name)}"))["writers"] == ["p/one"]
        assert await agent.refused("GET", f"{TABLE}?name=t") == (409, "ambiguous_table")
        assert await agent.refused("GET", f"{TABLE}?name=v") == (404, "unknown_table")
        assert await agent.refused("GET", f"{TABLES}?namespace=m") == (404, "unknown_namespace")
        await house.apply(job("one", schedule={}))
        assert await progress(agent) == {"events_2024-01-01": ("external", None)}


@in_loop
async def test_the_metric_has_a_limit_and_keeps_the_tables_with_problems(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        most = table_ages.SERIES_MAX
        names = [f"{{{{ .item }}}}_{number}" for number in range(most // 2)]
        many = job("many", writes=names, task={"for_each": {"values": ["a", "b"]}})
        await settle(house, many, job("bad", writes=["z"]), job("manual", schedule={}, writes=["y"]), ticks=2)
        await house.act("bad", "mark", **BAD)
        found = await ages(house.agent)
        assert (found.pop("prime_data_ages_left_out"), len(found), found["z"]) == (1, most, math.inf)


@in_loop
async def test_p8_of_another_teams_table_a_reader_sees_only_how_complete_it_is(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        agent, failing = world.agent, {"MOCK_EXIT_CODE": "1"}
        await world.apply(
            "ads",
            spec("clicks", MARKER, failing, reads=[f"{MARKER}.in"], writes=["clicks"]),
            spec("beside", reads=["clicks"], writes=[f"{MARKER}.beside"]),
            spec("below", reads=["refunds"], writes=[f"{MARKER}.below"]),
        )
        await world.apply("pay", spec("refunds", reads=["clicks"], writes=["refunds"]))
        await world.replay("clicks")
        pay = await world.token("viewer@shop/pay")
        found = await listed(agent, headers=pay)
        assert {name: one["readers"] for name, one in found.items()} == {
            "clicks": ["shop/refunds"],
            "refunds": ["shop/below"],
        }
        clicks, refunds = [await agent.ok("GET", f"{TABLE}?name={name}", headers=pay) for name in found]
        assert (clicks["state"], clicks["writers"], clicks["ticks"]) == ("open", ["shop/clicks"], [])
        assert MARKER not in json.dumps([clicks, refunds])
        assert MARKER in json.dumps((await agent.ok("GET", f"{TABLE}?name=clicks"))["ticks"])
        assert await agent.refused("GET", f"{TABLE}?name={MARKER}.below", headers=pay) == (404, "unknown_table")
        assert list(await listed(agent, "namespace=pay")) == ["clicks", "refunds"]


@in_loop
async def test_p8_a_wildcard_reveals_no_table_of_another_team(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        agent = world.agent
        await world.apply("ads", spec("clicks", reads=["pay.out"], writes=[f"ads.{MARKER}"]))
        config = {"IMAGE": "none", "URL": "sqlite://", "DIALECT": "bigquery"}
        wild = spec("wild", task={"name": "sql", "executor": "mock", "config": config}, writes=["pay.out"])
        wild["assets"] = {"query.sql": base64.b64encode(b"select * from `ads.*`").decode()}
        pay = await world.token("user@shop/pay")
        seen = [await agent.ok("POST", f"{SHOP}/namespaces/pay/jobs", {"specs": [wild]}, headers=pay)]
        assert any("circle" in warning["message"] for warning in seen[0]["warnings"])
        seen += [await agent.ok("GET", path, headers=pay) for path in (TABLES, f"{TABLE}?name=pay.out")]
        assert MARKER not in json.dumps(seen)
        assert await agent.refused("GET", f"{TABLE}?name=ads.{MARKER}", headers=pay) == (404, "unknown_table")
        assert (await listed(agent))[f"ads.{MARKER}"]["readers"] == ["shop/wild"]


def dbt_job(*models: Model, **task: Any) -> dict[str, Any]:
    """The file of the job `models`, as the command line sends it after it has listed these."""
    config = {"IMAGE": "none", "MODELS": "true", "INSTALL": "false", "MOCK_DURATION_MS": "gate"}
    file = spec("models", task={"name": "dbt", "executor": "mock", "config": config, **task})
    graph = Graph(models, descriptions=tuple(Description(one.table, MARKER, ((MARKER, "", ""),)) for one in models))
    assets = {LISTING: dbt_models.encode(graph), DESCRIPTIONS: dbt_models.encode_descriptions(graph)[0]}
    return file | {"assets": {name: base64.b64encode(data).decode() for name, data in assets.items()}}


@in_loop
async def test_a_model_that_several_items_build_has_the_worst_of_their_results(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        agent, statuses = world.agent, {"de": "success", "fr": "error", "it": "success"}
        models = [
            Model("model.shop.m", table, "01", instance="dbt", item=json.dumps(item))
            for item in statuses
            for table in ("main.all", f"main.{item}")
        ]
        await world.apply("ads", dbt_job(*models, for_each={"values": list(statuses)}))
        run_id = (await agent.ok("POST", f"{SHOP}/jobs/models/runs", {}))["run"]["id"]
        for number, status in enumerate(statuses.values()):
            attempt = await agent.running(run_id, f"dbt.{number}")
            (folder,) = (tmp_path / "attempts" / run_id / f"dbt.{number}").glob("*/out")
            counts = {"nodes": 1, "errors": int(status == "error"), "skipped": 0}
            (folder / "outputs.json").write_text(json.dumps({**counts, "details": [["model.shop.m", status, 1, ""]]}))
            agent.engine.release(attempt)
        await agent.ended(run_id)
        shown = [await agent.ok("GET", f"{TABLE}?name=main.{name}") for name in ("all", *statuses)]
        assert [one["model"]["result"] for one in shown] == ["failed", "built", "failed", "built"]


@in_loop
async def test_p8_only_the_team_of_a_dbt_job_sees_the_model_of_its_table(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        model = Model(f"model.shop.{MARKER}", "main.clicks", "01", (f"raw.{MARKER}",), instance="dbt")
        await world.apply("ads", dbt_job(model))
        await world.apply("pay", spec("refunds", reads=["main.clicks"]))
        ads, pay = [
            await world.agent.ok(
                "GET", f"{TABLE}?name=main.clicks&lineage=true", headers=await world.token(f"viewer@shop/{team}")
            )
            for team in ("ads", "pay")
        ]
        assert (ads["model"]["id"], pay["model"], pay["writers"]) == (model.id, None, ["shop/models"])
        assert (MARKER in json.dumps(pay), pay["result"], ads["description"]) == (False, None, MARKER)
        assert await listed(world.agent, f"search={MARKER}", headers=await world.token("viewer@shop/pay")) == {}
        operator, sent = await world.token("operator@shop/ads"), {"select": [MARKER]}
        assert (await world.agent.ok("POST", f"{SHOP}/jobs/models/runs", sent, headers=operator))["run"]["id"]
        refusal = await world.agent.refused(
            "POST", f"{SHOP}/jobs/models/runs", {"full_refresh": True}, headers=operator
        )
        assert refusal == (403, "not_allowed")


@in_loop
async def test_p8_the_plan_of_a_revision_restates_only_the_ticks_of_the_callers_jobs(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        agent = world.agent
        await world.apply("pay", spec("refunds", writes=["refunds"]))
        await world.apply("ads", spec(MARKER, reads=["refunds"]))
        for name in ("refunds", MARKER):
            await world.replay(name)

        async def planned(namespace: str, file: dict[str, Any], grant: str) -> tuple[dict[str, int], list[int]]:
            (one,) = (await agent.ok("POST", f"{SHOP}/namespaces/{namespace}/plan", {"specs": [file]}))["jobs"]
            sent, headers = {"drafts": [one["draft"]]}, await world.token(grant)
            plan = await agent.ok("POST", f"{SHOP}/dependencies/plan", sent, headers=headers)
            below = [revision["ticks_below"] for revision in plan["revisions"]]
            return {each["job"]: each["ticks"] for each in plan["restates"]}, below

        own, foreign = spec("refunds", writes=["refunds"], revision=2), spec(MARKER, reads=["refunds"], revision=2)
        assert await planned("pay", own, "user@shop") == ({"shop/refunds": 1, f"shop/{MARKER}": 1}, [1])
        assert await planned("pay", own, "user@shop/pay") == ({"shop/refunds": 1}, [0])
        assert await planned("ads", foreign, "user@shop/pay") == ({}, [])
