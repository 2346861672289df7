"""Teams on one agent: `ads` and `pay` in the project shop. Everything that `ads` has written contains MARKER."""

from __future__ import annotations

import base64
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.api.harness import Prime, prime
from tests.api.repairing import WINDOW
from tests.api.tokens import BOOTSTRAP, TOKENS, bearer, wanted
from tests.project.trees import lib

MARKER = "zq7mark"
SHOP = "/api/v1/projects/shop"
DAY = "2024-01-02"
TICK = f"{DAY}T00:00:00Z"


def spec(name: str, text: str = "plain", config: dict[str, str] | None = None, **keys: Any) -> dict[str, Any]:
    """The file of a daily job that prints a text, and has it in all its parts."""
    values = {"IMAGE": "none", "MOCK_OUTPUT": f"{text}\n", "MOCK_ERRORS": f"error: {text}\n", **(config or {})}
    job = {
        "version": 2,
        "name": name,
        "owner": "someone",
        "description": text,
        "labels": {"label": text},
        "schedule": {"start_date": "2024-01-01", "end_date": "2024-01-03", "interval": "0 0 * * *"},
        "behavior": {"retry": {"count": 0}, "notify": [{"on": "failure", "channels": [f"slack://#{text}"]}]},
        "params": {"who": {"default": text}},
        "task": {"name": "container", "executor": "mock", "config": values, "window": WINDOW},
        **keys,
    }
    assets = {"query.sql": base64.b64encode(text.encode()).decode()}
    return {"path": f"{name}/job.yaml", "yaml": json.dumps(job), "assets": assets}


@dataclass
class Teams:
    """An agent whose client is an admin, unless a request has the headers of `token`."""

    agent: Prime
    root: Path

    async def token(self, *grants: str) -> dict[str, str]:
        """The headers of a new token."""
        name = f"t{len(self.agent.replica.table.rows.tokens)}"
        return bearer((await self.agent.ok("POST", TOKENS, {"name": name, "grants": grants}))["token"])

    async def apply(self, namespace: str, *specs: dict[str, Any], **more: Any) -> None:
        await self.agent.ok("POST", f"{SHOP}/namespaces/{namespace}/jobs", {"specs": specs, **more})

    async def run(self, job: str, **sent: Any) -> str:
        """The id of a run that has ended."""
        run_id: str = (await self.agent.ok("POST", f"{SHOP}/jobs/{job}/runs", sent))["run"]["id"]
        await self.agent.ended(run_id)
        return run_id

    async def replay(self, job: str, **sent: Any) -> tuple[str, str]:
        """The ids of a replay of DAY that has ended, and of its run."""
        made = await self.agent.ok("POST", "/api/v1/replays", {"project": "shop", "job": job, "start": DAY, **sent})
        replay = made["replay"]["id"]
        await self.agent.ok("GET", f"/api/v1/replays/{replay}/wait?timeout=30")
        return replay, (await self.agent.ok("GET", f"/api/v1/runs?replay={replay}"))["runs"][0]["id"]

    async def pipeline(self, job: str, **sent: Any) -> str:
        """The id of a pipeline that has ended."""
        pipeline: str = (await self.agent.ok("POST", f"{SHOP}/jobs/{job}/pipelines", sent))["pipeline"]["id"]
        await self.agent.ok("GET", f"/api/v1/pipelines/{pipeline}/wait?timeout=30")
        return pipeline

    async def with_outputs(self, job: str, outputs: dict[str, str]) -> str:
        """The id of a successful run that has written outputs."""
        sent = {"config": {"MOCK_DURATION_MS": "gate", "MOCK_EXIT_CODE": "0"}}
        run_id: str = (await self.agent.ok("POST", f"{SHOP}/jobs/{job}/runs", sent))["run"]["id"]
        attempt = await self.agent.running(run_id)
        (folder,) = (self.root / "attempts" / run_id).glob("*/*/out")
        (folder / "outputs.json").write_text(json.dumps(outputs))
        (folder / "any").write_text(json.dumps(outputs))  # an artifact, under the name that tests put into paths
        self.agent.engine.release(attempt)
        await self.agent.ended(run_id)
        return run_id


@asynccontextmanager
async def teams(root: Path) -> AsyncIterator[Teams]:
    """An agent that wants tokens, and has no jobs yet."""
    async with prime(root, access=wanted(), tests=True) as agent:
        agent.client.session.headers.update(bearer(BOOTSTRAP))
        yield Teams(agent, root)


def marked(name: str = "clicks") -> dict[str, Any]:
    """The file of a job of `ads`. It fails."""
    file = spec(
        name,
        MARKER,
        {"MOCK_EXIT_CODE": "1"},
        files=["lib"],
        artifacts=["any"],
        reads=[f"s3://{MARKER}"],
        writes=[f"{name}.{MARKER}", f"of.{name}"],
    )
    return {**file, **lib({f"{MARKER}.py": MARKER})}


async def fill_ads(world: Teams) -> dict[str, str]:
    """Give `ads` one of everything, and return the names by the parameters of paths."""
    agent = world.agent
    await agent.ok("PUT", f"{SHOP}/namespaces/ads", {"variables": {"name": MARKER}})
    await agent.ok("PUT", f"{SHOP}/secrets/{MARKER}", {"value": f"{MARKER}-value", "namespace": "ads"})
    await world.apply("ads", marked())
    await agent.ok("POST", f"{SHOP}/schedules/disable", {"jobs": ["clicks"], "reason": MARKER})
    replay, tick = await world.replay("clicks", reason=MARKER)
    pipeline = await world.pipeline("clicks", scope="upstream", reason=MARKER, params={"who": f"{MARKER}!"})
    run = await world.with_outputs("clicks", {"rows": MARKER})
    for each in (run, tick):
        await agent.ok("POST", f"/api/v1/runs/{each}/note", {"note": MARKER})
    event = (await agent.ok("GET", "/api/v1/events"))["events"][0]["id"]
    ids = {"run": run, "tick": tick, "replay": replay, "repair": replay, "pipeline": pipeline, "event": event}
    return {"project": "shop", "namespace": "ads", "job": "clicks", **ids}
