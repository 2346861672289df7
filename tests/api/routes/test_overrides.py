"""Overrides and ad hoc specs in the audit log of the cluster."""

from __future__ import annotations

import base64
from datetime import datetime
from pathlib import Path

from tests.api.harness import Prime, in_loop, job_yaml, prime

MORE = """\
schedule: {start_date: '2024-01-01', interval: '@daily'}
params:
  who: {default: all}
  country: {default: ID, pattern: '[A-Z]{2}'}
  days: {type: integer, default: 1}
"""
JOBS = "/api/v1/projects/p/namespaces/n/jobs"
VALUE = "the-value-stays-out"
ASSET = {"q.sql": base64.b64encode(VALUE.encode()).decode()}


async def apply(agent: Prime) -> None:
    spec = {"path": "job.yaml", "yaml": job_yaml("load") + MORE, "assets": {"q.sql": ""}}
    await agent.ok("POST", JOBS, {"specs": [spec]})


async def overrides(agent: Prime) -> list[str]:
    changes = (await agent.ok("GET", "/api/v1/cluster/audit"))["changes"]
    assert VALUE not in str(changes)
    times = [datetime.fromisoformat(one["at"]) for one in changes]  # a whole second is written without a fraction
    assert times == sorted(times)
    found = [one for one in changes if one["what"].startswith("override in ")]
    assert all(one["who"] and one["via"] and one["address"] for one in found)
    return [one["what"].removeprefix("override in ") for one in found]


@in_loop
async def test_each_way_to_override_is_entered_once_with_its_keys_and_without_values(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent)
        body = {"config": {"A": VALUE}, "params": {"who": VALUE, "days": 2}}
        at, key = "/api/v1/projects/p/jobs/load", {"Idempotency-Key": "once"}
        run = (await agent.ok("POST", f"{at}/runs", body | {"assets": ASSET}, headers=key))["run"]["id"]
        await agent.ok("POST", f"{at}/runs", body | {"assets": ASSET}, headers=key)
        await agent.ended(run)
        retry = {"latest": True, "only_failed": False, "config": {"B": VALUE}}
        again = (await agent.ok("POST", f"/api/v1/runs/{run}/retry", retry))["run"]["id"]
        pipeline = (await agent.ok("POST", f"{at}/pipelines", body | {"scope": "pipeline"}))["pipeline"]
        days = {"project": "p", "job": "load", "start": "2024-02-01", "end": "2024-02-03"}
        replay = (await agent.ok("POST", "/api/v1/replays", body | days))["replay"]["id"]
        spec = {"path": "job.yaml", "yaml": job_yaml("own", A=VALUE)}
        own = (await agent.ok("POST", "/api/v1/projects/p/namespaces/n/runs", {"spec": spec}))["run"]["id"]
        assert await overrides(agent) == [
            f"run {run} of p/n/load: config A, asset q.sql, param who",
            f"run {again} of p/n/load, retry of {run}: config A, config B, param who",
            f"run {pipeline['runs'][0]['id']} of p/n/load, pipeline {pipeline['id']}: config A, param who",
            f"replay {replay} of p/n/load: config A, param who",
            f"run {own} of p/n/own: ad hoc spec",
        ]


@in_loop
async def test_values_that_the_job_restricts_are_no_overrides(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent)
        await agent.submit("load", {"params": {"who": "all", "country": "SG", "days": "3"}})
        for wrong in ({"country": "SG; id"}, {"who": VALUE, "unknown": VALUE}):
            refusal = await agent.refused("POST", "/api/v1/projects/p/jobs/load/runs", {"params": wrong})
            assert refusal == (422, "params_invalid")
        assert await overrides(agent) == []
