"""Searches by params on an agent that has the param index."""

from __future__ import annotations

import json
from contextlib import closing
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest

from agent.api.routes import runs as run_routes
from agent.store.params.index import FILE, ParamIndex
from tests.api.harness import Prime, in_loop, prime

RUNS = "/api/v1/runs?project=p&job=load"


async def apply(agent: Prime, kind: str, **config: str) -> None:
    task = {"name": "container", "executor": "mock", "config": {"IMAGE": "none", **config}}
    job = {"version": 3, "name": "load", "owner": "me", "task": task, "params": {"store": {"type": kind}}}
    spec = {"path": "load/job.yaml", "yaml": json.dumps(job)}
    await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", {"specs": [spec]})


async def finished(agent: Prime, store: object) -> str:
    run = await agent.ended((await agent.submit("load", {"params": {"store": store}}))["id"])
    await agent.replica.history_settled()
    return str(run["id"])


def built_index(agent: Prime, folder: Path) -> closing[ParamIndex]:
    index = agent.service.queries.param_index = ParamIndex(
        folder / FILE, agent.replica.history, agent.service.context.blobs
    )
    while index.step():
        pass
    return closing(index)


async def pages(agent: Prime, query: str) -> list[Any]:
    found = [await agent.ok("GET", f"{RUNS}&{query}")]
    while cursor := found[-1]["next_cursor"]:
        found.append(await agent.ok("GET", f"{RUNS}&{query}&cursor={cursor}"))
    return found


@in_loop
async def test_one_request_finds_indexed_unindexed_and_waiting_runs_of_any_type(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(run_routes, "SCAN_MAX", 4)
    async with prime(tmp_path) as agent:
        await apply(agent, "integer")
        number, *_others = [await finished(agent, store) for store in (7, 1, 2, 3)]
        await apply(agent, "string")
        text, _other = [await finished(agent, store) for store in ("07", "7")]
        with built_index(agent, tmp_path):
            unindexed = await finished(agent, "07")
            await apply(agent, "string", MOCK_DURATION_MS="600000")
            running = (await agent.submit("load", {"params": {"store": "07"}}))["id"]
            expected = [running, unindexed, text, number]
            (page,) = await pages(agent, "param=store=07")
            assert ([run["id"] for run in page["runs"]], page["searched"]) == (expected, None)
            one_by_one = await pages(agent, "param=store=07&limit=1")
            assert [run["id"] for page in one_by_one for run in page["runs"]] == expected


@in_loop
async def test_an_empty_search_says_how_far_back_it_reached(tmp_path: Path) -> None:
    async def searched(query: str) -> Any:
        return (await pages(agent, query))[-1]["searched"]

    async with prime(tmp_path) as agent:
        await apply(agent, "string")
        await finished(agent, "north")
        with built_index(agent, tmp_path):
            assert await searched("state=failed") is None
            assert await searched("param=store=south") == {"since": None, "limited_by": None}
            for since in ("2020-01-01T00:00:00Z", "9999-12-31T23:00:00-07:00"):
                assert (await searched(f"param=store=south&since={since}"))["limited_by"] == "request"
            (run,) = (await agent.ok("GET", RUNS))["runs"]
            assert agent.replica.history.prune(agent.service.context.now_ms(), max_bytes=0) == 1
            reach = await searched("param=store=north")
            assert reach["limited_by"] == "retention"
            assert datetime.fromisoformat(reach["since"]) > datetime.fromisoformat(run["created_at"])
