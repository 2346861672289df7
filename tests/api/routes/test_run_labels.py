"""Names and params in lists of runs, the search by params, and recoveries in the overview."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from agent.api.routes import runs as run_routes
from agent.service import run_labels
from tests.api.harness import Prime, in_loop, prime

RUNS = "/api/v1/runs?project=p&job=load"
PARAMS = {"customer": {}, "note": {"default": ""}, "rows": {"type": "integer", "default": 5}}


async def apply(agent: Prime, exit_code: int = 0, **keys: object) -> None:
    task = {"name": "container", "executor": "mock", "config": {"IMAGE": "none", "MOCK_EXIT_CODE": str(exit_code)}}
    job = {"version": 3, "name": "load", "owner": "me", "task": task, "params": PARAMS, **keys}
    spec = {"path": "load/job.yaml", "yaml": json.dumps(job)}
    await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", {"specs": [spec]})


async def run(agent: Prime, **params: object) -> Any:
    return await agent.ended((await agent.submit("load", {"params": params}))["id"])


async def pages(agent: Prime, query: str) -> list[list[str]]:
    found, cursor = [], ""
    while True:
        answer = await agent.ok("GET", f"{RUNS}&{query}{cursor}")
        found.append([one["id"] for one in answer["runs"]])
        if answer["next_cursor"] is None:
            return found
        cursor = f"&cursor={answer['next_cursor']}"


@in_loop
async def test_a_listed_run_keeps_its_own_name_and_short_params(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent)
        await run(agent, customer="globex")
        assert not (await agent.ok("GET", RUNS))["named"]
        await apply(agent, run_name="{{ .params.customer }} x{{ .params.rows }}")
        long = await run(agent, customer="acme", note="é" * 129)
        answer = await agent.ok("GET", RUNS)
        assert answer["named"]
        assert [(one["name"], one["params"], one["params_omitted"]) for one in answer["runs"]] == [
            ("acme x5", {"customer": "acme", "rows": 5}, ["note"]),
            (None, {"customer": "globex", "note": "", "rows": 5}, []),
        ]
        assert await pages(agent, f"param=note={'é' * 129}") == [[long["id"]]]


@in_loop
async def test_p12_only_the_most_recent_labels_stay_in_memory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(run_labels, "KEPT_BYTES_MAX", 3 * run_labels.ENTRY_BYTES)  # room for two, with their params
    async with prime(tmp_path) as agent:
        await apply(agent)
        runs = [await agent.service.queries.run((await run(agent, customer=one))["id"]) for one in "abc"]
        labels = run_labels.RunLabels(agent.service.context)
        first = await labels.of(runs)
        again = await labels.of(runs)
        assert again == first
        assert [again[one.id] is first[one.id] for one in runs] == [False, True, True]


@in_loop
async def test_a_search_finds_every_match_across_its_pages(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(run_routes, "SCAN_MAX", 2)
    async with prime(tmp_path) as agent:
        await apply(agent)
        customers = ["acme", "b", "c", "d", "acme"]
        ids = [(await run(agent, customer=one, rows=number))["id"] for number, one in enumerate(customers)]
        assert await pages(agent, "param=customer=acme") == [[ids[4]], [], [ids[0]]]
        assert await pages(agent, "param=customer=acme&param=rows=00") == [[], [], [ids[0]]]
        assert await pages(agent, "param=note=&limit=1") == [[one] for one in reversed(ids)]
        assert await agent.refused("GET", f"{RUNS}&param=acme") == (422, "invalid")
        assert await agent.refused("GET", "/api/v1/runs?param=customer=acme") == (422, "invalid")
        assert (await agent.ok("GET", f"{RUNS}&param=custmer=acme&state=failed"))["notes"]
        assert (await agent.ok("GET", f"{RUNS}&param=customer.name=acme&state=failed"))["notes"]  # it has no fields


@in_loop
async def test_a_search_reports_the_runs_whose_params_are_gone(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent)
        stored = await agent.service.queries.run((await run(agent, customer="acme"))["id"])
        await agent.replica.history_settled()
        context = agent.service.context
        context.blobs.sweep((), context.now_ms() + 10**9, among=[stored.bundle])
        answer = await agent.ok("GET", f"{RUNS}&param=customer=acme")
        assert (answer["runs"], answer["unchecked"]) == ([], 1)


@in_loop
async def test_a_failure_is_recovered_only_by_a_later_success_with_its_params(tmp_path: Path) -> None:
    async def failures() -> list[tuple[str, int, bool]]:
        await agent.replica.history_settled()
        found = (await agent.ok("GET", "/api/v1/overview?consistent=true"))["failures_by_params"]
        return [(one["params"]["customer"], one["count"], one["recovered"]) for one in found]

    async with prime(tmp_path) as agent:
        await apply(agent)
        await run(agent, customer="north")
        await apply(agent, exit_code=1)
        for customer in ("north", "east", "north"):
            await run(agent, customer=customer)
        await apply(agent)
        await run(agent, customer="south")
        assert await failures() == [("north", 2, False), ("east", 1, False)]
        by_job = (await agent.ok("GET", "/api/v1/overview?consistent=true"))["failures"]
        assert [(one["count"], one["recovered"]) for one in by_job] == [(3, False)]
        await apply(agent, params={**PARAMS, "added": {"default": "by the fix"}})
        await run(agent, customer="north")
        assert await failures() == [("north", 2, True), ("east", 1, False)]


@in_loop
async def test_a_dag_run_is_recovered_by_a_run_with_another_id(tmp_path: Path) -> None:
    of_dag = {"conf": {"type": "json", "default": {}}, "run_id": {}, "dates": {"type": "json", "default": {}}}
    async with prime(tmp_path) as agent:
        await apply(agent, exit_code=1, params=of_dag)
        await run(agent, run_id="first")
        await run(agent, run_id="second", conf={"other": True})
        await apply(agent, params=of_dag)
        await run(agent, run_id="third")
        await agent.replica.history_settled()
        found = (await agent.ok("GET", "/api/v1/overview?consistent=true"))["failures_by_params"]
        assert {one["params"]["run_id"]: one["recovered"] for one in found} == {"first": True, "second": False}
