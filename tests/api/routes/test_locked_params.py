"""The apply tells a job's author about the params that the job's operators cannot set."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from tests.api.harness import Prime, in_loop, prime
from tests.api.tokens import bearer

PARAMS = {"title": {"default": "x"}, "mode": {"choices": ["a", "b"]}, "rows": {"type": "integer"}}
WITH_ENTRY = {
    "cron": [{"cron": "@yearly", "params": {"title": "St Mary", "rows": 1, "mode": "a"}}],
    "behavior": {"starts_disabled": True},
}


async def warnings(agent: Prime, **keys: object) -> list[Any]:
    task = {"name": "container", "executor": "mock", "config": {"IMAGE": "none"}}
    job = {"version": 3, "name": "load", "owner": "me", "task": task, "params": PARAMS, **keys}
    spec = {"path": "load/job.yaml", "yaml": json.dumps(job)}
    applied = await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", {"specs": [spec]})
    return applied["warnings"]


@in_loop
async def test_free_text_gets_a_warning_only_if_the_namespace_has_operators(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        others = (["viewer@p"], ["operator@q"], ["operator@p/other"], ["operator@p", "user@p/n"])
        for number, grants in enumerate(others):
            await agent.ok("POST", "/api/v1/tokens", {"name": f"other-{number}", "grants": grants})
        assert await warnings(agent) == []

        await agent.ok("POST", "/api/v1/tokens", {"name": "omar", "grants": ["operator@p"]})
        (warning,) = await warnings(agent, description="changed")
        assert warning["key"] == "params.title"
        assert warning["message"].endswith("[allow: locked_params]")
        assert await warnings(agent, allow=["locked_params"]) == []
        assert await warnings(agent, params={"title": {"pattern": "[a-z]+"}}) == []
        assert await warnings(agent, **WITH_ENTRY) == []
        webhook = {"webhook": {"secret": "HOOK"}}
        assert [one for one in await warnings(agent, params={}, trigger=webhook) if "locked" in one["message"]] == []


@in_loop
async def test_an_operator_may_pass_only_the_free_text_that_an_entry_sets(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await warnings(agent, **WITH_ENTRY)
        token = (await agent.ok("POST", "/api/v1/tokens", {"name": "omar", "grants": ["operator@p"]}))["token"]
        for title, is_allowed in (("St Mary", True), ("St Paul", False)):
            sent = {"params": {"title": title, "rows": 2, "mode": "b"}}
            status, _body = await agent.call("POST", "/api/v1/projects/p/jobs/load/runs", sent, headers=bearer(token))
            assert status == (202 if is_allowed else 403)
