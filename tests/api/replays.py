"""Replays, asked for and awaited through the API."""

from __future__ import annotations

from typing import Any

from tests.api.harness import Prime
from tests.framework.times import time_at

REPLAYS = "/api/v1/replays"
PLANS = "/api/v1/replay-plans"


async def ended(agent: Prime, replay_id: str) -> Any:
    return (await agent.ok("GET", f"{REPLAYS}/{replay_id}/wait?timeout=30"))["replay"]


async def runs(agent: Prime, replay_id: str) -> list[Any]:
    found: list[Any] = (await agent.ok("GET", f"/api/v1/runs?replay={replay_id}&limit=1000"))["runs"]
    return found


async def ran(agent: Prime, sent: dict[str, Any]) -> tuple[Any, list[str]]:
    """A replay that has ended, and what it has run, the first first."""
    made = (await agent.ok("POST", REPLAYS, sent))["replay"]
    done = await ended(agent, made["id"])
    found = sorted(await runs(agent, made["id"]), key=lambda run: time_at(run, "finished_at"))
    return done, [f"{run['job']} {run['scheduled_at'][5:10]}" for run in found]
