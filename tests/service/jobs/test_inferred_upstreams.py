"""Jobs that are connected by what their queries read and write: applies, pipelines, gates, replays, the graph."""

from __future__ import annotations

import base64
from pathlib import Path
from typing import Any

import pytest

from tests.api.harness import Prime, in_loop, prime
from tests.api.replays import ran

PLUGIN = """
version: 1
name: sql
executor: mock
destination_urn_template: "bigquery://shop:d.<TABLE>"
asset_parsers: {bq: [{filepath: ./query.sql}]}
plugin_versions: {default: {image: i}}
"""
DAY = 'schedule: {start_date: "2026-01-01", interval: "@daily"}\n'


def job(name: str, query: str = "", table: str = "", more: str = DAY, values: str = "") -> dict[str, Any]:
    """A job that writes the table of its name."""
    each = f", for_each: {{values: [{values}]}}" if values else ""
    task = f"task: {{name: sql, window: {{size: 24h}}, config: {{TABLE: '{table or name}'}}{each}}}\n"
    assets = {"query.sql": base64.b64encode(query.encode()).decode()}
    return {
        "path": f"{name}/job.yaml",
        "yaml": f"version: 2\nname: {name}\nowner: o\n{more}{task}",
        "assets": assets,
    }


async def apply(agent: Prime, *specs: dict[str, Any], project: str = "p") -> Any:
    plugins = {"plugins": [{"path": "sql.yaml", "yaml": PLUGIN}]}
    await agent.ok("POST", f"/api/v1/projects/{project}/plugins", plugins)
    return await agent.ok("POST", f"/api/v1/projects/{project}/namespaces/n/jobs", {"specs": list(specs)})


def reads(*tables: str) -> str:
    return "select 1 from " + ", ".join(f"shop.d.{table}" for table in tables)


async def pipeline(agent: Prime, name: str, scope: str, **more: object) -> list[str]:
    url = f"/api/v1/projects/p/jobs/{name}/pipelines"
    accepted = (await agent.ok("POST", url, {"scope": scope, **more}))["pipeline"]
    return [run["job"] for run in accepted["runs"]]


async def edges(agent: Prime, query: str = "") -> list[tuple[str, str, bool, bool]]:
    graph = await agent.ok("GET", f"/api/v1/projects/p/graph{query}")
    return [(edge["on"], edge["job"], edge["inferred"], edge["awaited"]) for edge in graph["edges"]]


@in_loop
async def test_a_pipeline_follows_the_tables_across_projects_as_far_as_is_wanted(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, job("raw"), job("clean", reads("raw")), job("report", reads("clean", "rates", "nobody")))
        assert await pipeline(agent, "report", "upstream") == ["raw", "clean", "report"]
        await apply(agent, job("rates"), project="q")  # it begins to write what another project reads
        assert set(await pipeline(agent, "report", "upstream")) == {"raw", "clean", "rates", "report"}
        assert set(await pipeline(agent, "report", "upstream", depth=1)) == {"clean", "rates", "report"}
        assert await pipeline(agent, "raw", "downstream", depth=1) == ["raw", "clean"]
        assert ("q/rates", "p/report", True, True) in await edges(agent)
        notes = (await agent.ok("DELETE", "/api/v1/projects/q/namespaces/n/jobs/rates"))["notes"]
        assert sum(note.endswith(": p/report") for note in notes) == 1  # another note names any unfinished runs
        assert await pipeline(agent, "report", "upstream") == ["raw", "clean", "report"]


@in_loop
async def test_the_error_at_the_limit_of_a_pipeline_names_the_option(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, job("raw"), job("clean", reads("raw")), job("report", reads("clean")))
        monkeypatch.setattr("agent.service.pipelines.PIPELINE_RUNS_MAX", 2)
        status, refused = await agent.call("POST", "/api/v1/projects/p/jobs/report/pipelines", {"scope": "upstream"})
        assert (status, refused["code"]) == (413, "too_large")
        assert "--depth" in refused["detail"]
        assert len(await pipeline(agent, "report", "upstream", depth=1)) == 2


@in_loop
async def test_gates_and_replays_wait_for_inferred_upstreams(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, job("raw"), job("clean", reads("raw", "manual")), job("manual", more=""))
        body = {"check_dependencies": True, "scheduled_at": "2026-02-02T00:00:00Z"}
        run = (await agent.ok("POST", "/api/v1/projects/p/jobs/clean/runs", body))["run"]
        told = await agent.ok("GET", f"/api/v1/runs/{run['id']}/explain")
        (gate,) = agent.replica.table.rows.runs[run["id"]].gates
        assert (gate.plan.job, len(gate.plan.ticks_ms)) == ("raw", 1)
        assert "p/raw" in str(told)
        sent = {"project": "p", "job": "raw", "start": "2026-01-10", "end": "2026-01-11", "downstream": True}
        done, order = await ran(agent, {**sent, "check_dependencies": False})
        assert (done["state"], order) == ("success", ["raw 01-10", "clean 01-10", "raw 01-11", "clean 01-11"])


@in_loop
async def test_a_writer_without_a_schedule_is_drawn_and_never_awaited(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, job("manual", reads("clean"), more=""), job("clean", reads("manual")))
        assert set(await edges(agent)) == {("p/manual", "p/clean", True, False), ("p/clean", "p/manual", True, True)}
        assert set(await edges(agent, "?job=manual&downstream=true")) == set(await edges(agent))
        assert await pipeline(agent, "clean", "upstream") == ["clean"]


@in_loop
async def test_a_circle_of_tables_is_a_warning_whatever_is_applied_last(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        one, six, two = job("one", reads("two")), job("six", reads("one")), job("two", reads("six"))
        assert (await apply(agent, two, one))["warnings"] == []
        (warning,) = (await apply(agent, six))["warnings"]
        assert (warning["file"], warning["severity"]) == ("six/job.yaml", "warning")
        for name in ("one", "two", "six"):
            assert f"bigquery://shop:d.{name}" in warning["message"]
        left = await edges(agent)
        assert set(left) == {("p/two", "p/one", True, True), ("p/one", "p/six", True, True)}
        (again,) = (await apply(agent, one))["warnings"]
        assert (again["message"], await edges(agent)) == (warning["message"], left)


@in_loop
async def test_jobs_that_are_too_entangled_are_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with prime(tmp_path) as agent:
        monkeypatch.setattr("agent.runtable.indexes.job_graph.CIRCLE_EDGES_MAX", 1)
        told = await apply(agent, job("one", reads("two")), job("two", reads("one")), job("six"))
        assert [one["file"] for one in told["warnings"]] == ["one/job.yaml", "two/job.yaml"]


@in_loop
async def test_a_query_that_cannot_be_read_is_a_warning_at_its_file(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        (warning,) = (await apply(agent, job("bad", "select (")))["warnings"]
        assert (warning["file"], warning["severity"]) == ("bad/assets/query.sql", "warning")


async def planned(agent: Prime, *batches: list[dict[str, Any]], deleted: str = "", **settings: object) -> Any:
    """Plan each batch in a namespace of its own. Return the changes of dependencies, and the warnings."""
    drafts = []
    for number, specs in enumerate(batches):
        plan = await agent.ok("POST", f"/api/v1/projects/p/namespaces/n{number}/plan", {"specs": specs, **settings})
        drafts += [one["draft"] for one in plan["jobs"]]
    told = await agent.ok(
        "POST", "/api/v1/projects/p/dependencies/plan", {"drafts": drafts, "deleted": deleted.split()}
    )
    return [f"{one['effect']} {one['job']} {one['on']}" for one in told["dependencies"]], told["warnings"]


@in_loop
async def test_a_plan_has_the_dependencies_across_requests_and_projects(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, job("raw"), job("clean", reads("raw")))
        await apply(agent, job("far", reads("new")), project="q")
        new, report = job("new"), job("report", reads("{{ .GLOBAL__table }}"))
        both = ["added p/report p/new", "added q/far p/new"]
        assert await planned(agent, [report], [new], variables={"table": "new"}) == (both, [])
        own = {"n0": {"variables": {"table": "raw"}}}
        assert await planned(agent, [report], namespaces=own) == (["added p/report p/raw"], [])
        changes, (warning,) = await planned(agent, deleted="raw")
        assert (changes, "bigquery://shop:d.raw" in warning) == (["removed p/clean p/raw"], True)
        assert await planned(agent, deleted="clean") == ([], [])
        assert await planned(agent, [job("clean", more=f"{DAY}dependencies: [{{job: raw}}]\n")]) == ([], [])
        for wrong in ("name: other", "name: sql, version: '9'"):
            unknown = job("clean")
            unknown["yaml"] = unknown["yaml"].replace("name: sql", wrong)
            assert (await planned(agent, [unknown]))[1] == []
        changes, (warning,) = await planned(agent, [job("raw", reads("cl*"))])
        assert (changes, "bigquery://shop:d.clean" in warning) == ([], True)
        assert await edges(agent) == [("p/raw", "p/clean", True, True)]
        refused = await agent.refused("POST", "/api/v1/projects/p/dependencies/plan", {"drafts": ["AAAA"]})
        assert refused == (422, "invalid")


@in_loop
async def test_plan_and_apply_warn_of_more_upstreams_than_a_run_can_wait_for(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with prime(tmp_path) as agent:
        monkeypatch.setattr("agent.lineage.graph_warnings.GATES_MAX", 1)
        await apply(agent, job("t_de"), job("t_fr"))
        reader = job("total", reads("t_*"))
        _changes, (warning,) = await planned(agent, [reader])
        assert warning.startswith("total: ")
        assert [one["file"] for one in (await apply(agent, reader))["warnings"]] == ["total/job.yaml"]


@in_loop
async def test_an_apply_warns_once_if_a_table_with_readers_loses_its_last_writer(tmp_path: Path) -> None:
    async def warned(*specs: dict[str, Any]) -> list[str]:
        return [warning["key"] for warning in (await apply(agent, *specs))["warnings"]]

    async with prime(tmp_path) as agent:
        await apply(agent, job("raw"), job("spare", table="raw", more=""), job("unread"))
        await apply(agent, job("report", reads("raw")), project="q")
        assert await warned(job("unread", table="other")) == []
        assert await warned(job("raw", table="orders")) == []  # spare still writes it
        assert await warned(job("spare", more=""), job("raw")) == []  # it has moved between the two

        (warning,) = (await apply(agent, job("raw", table="orders")))["warnings"]
        assert (warning["file"], warning["key"]) == ("raw/job.yaml", "writes.bigquery://shop:d.raw")
        assert "q/report" in warning["message"]
        assert await warned(job("raw", table="orders")) == []

        await apply(agent, job("sum", reads("orders")))
        assert await warned(job("raw", table="sales"), job("sum", reads("sales"))) == []
