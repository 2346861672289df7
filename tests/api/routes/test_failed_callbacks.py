"""The failed callbacks of a DAG in the list of problems."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

from prime._contract import DAG_ROLE
from prime._dag_contract import CALLBACKS
from tests.api.harness import Prime, in_loop, prime
from tests.api.teams import teams
from tests.cli import terminal

DISMISS = "/api/v1/problems/dismiss"
PROBLEMS = "/api/v1/problems?consistent=true"


def dag(task_code: int, callback_code: int) -> dict[str, object]:
    """Return the body that applies a DAG with these exit codes."""

    def running(role: str, code: int) -> dict[str, object]:
        config = {"IMAGE": "none", DAG_ROLE: role, "MOCK_EXIT_CODE": str(code), "MOCK_ERRORS": f"log of {role}\n"}
        return {"executor": "mock", "config": config}

    step = {"task": "container", **running("task load", task_code)}
    hook = {"name": "container", "instance": CALLBACKS, "hooktype": "teardown", **running("callbacks", callback_code)}
    job = {"version": 3, "name": "orders", "owner": "me", "steps": {"load": step}, "hooks": [hook]}
    return {"specs": [{"path": "orders/job.yaml", "yaml": json.dumps(job)}]}


async def run(agent: Prime, *, task_code: int = 0, callback_code: int) -> str:
    await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", dag(task_code, callback_code))
    ended = await agent.ended((await agent.submit("orders"))["id"])
    assert ended["state"] == ("failed" if task_code else "success")
    return ended["id"]


async def listed(agent: Prime) -> dict[str, str]:
    report = await agent.ok("GET", PROBLEMS)
    return {one["callback"]: one["run"] for one in report["failed_callbacks"]}


@in_loop
async def test_a_failed_callback_stays_until_a_later_one_of_its_kind_succeeds(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        failed = await run(agent, task_code=1, callback_code=1)
        green = await run(agent, callback_code=1)
        assert await listed(agent) == {"on_failure_callback": failed, "on_success_callback": green}
        await run(agent, callback_code=0)
        report = {"scheduled_at": "2026-03-02T00:00:00Z", "state": "failed"}
        await agent.ok("POST", "/api/v1/projects/p/jobs/orders/imported", report)
        assert await listed(agent) == {"on_failure_callback": failed}
        await run(agent, task_code=1, callback_code=0)
        assert await listed(agent) == {}


@in_loop
async def test_it_fails_no_check_and_its_dismissal_lasts_until_the_next_failure(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:

        async def typed(*words: str) -> str:
            done = await asyncio.to_thread(terminal.prime, *words, env={"PRIME_HOST": str(agent.client.make_url(""))})
            assert done.code == 0, done
            return done.out

        await run(agent, callback_code=1)
        newest = await run(agent, callback_code=1)
        shown = await typed("problems", "--check")
        look, dismiss = (line.partition(" prime ")[2].split() for line in shown.splitlines() if " prime " in line)
        assert "log of callbacks" in await typed(*look)
        await typed(*dismiss, "--dry-run")
        await typed("run", "note", newest, "callback dismissed: only a note")
        assert await listed(agent) == {"on_success_callback": newest}
        await typed(*dismiss)
        assert await listed(agent) == {}
        again = await run(agent, callback_code=1)
        assert await listed(agent) == {"on_success_callback": again}
        mixed = {"project": "p", "jobs": ["orders"], "callbacks": True, "events": True, "reason": "no"}
        assert await agent.refused("POST", DISMISS, mixed) == (422, "invalid")


@in_loop
async def test_p8_only_its_team_sees_and_dismisses_it(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        agent = world.agent
        user = await world.token("user@shop")
        await agent.ok("POST", "/api/v1/projects/shop/namespaces/ads/jobs", dag(0, 1), headers=user)
        accepted = await agent.ok("POST", "/api/v1/projects/shop/jobs/orders/runs", {}, headers=user)
        await agent.ok("GET", f"/api/v1/runs/{accepted['run']['id']}/wait?timeout=30", headers=user)
        body = {"project": "shop", "jobs": ["orders"], "callbacks": True, "reason": "no"}
        cases = (("user@shop/pay", 0, False), ("viewer@shop/ads", 1, False), ("operator@shop/ads", 1, True))
        for grant, count, may_dismiss in cases:
            token = await world.token(grant)
            report = await agent.ok("GET", PROBLEMS, headers=token)
            _status, answer = await agent.call("POST", DISMISS, body, headers=token)
            assert (report["failed_callback_count"], bool(answer.get("runs"))) == (count, may_dismiss)
