"""Running tasks that call the API for attempts."""

from __future__ import annotations

import base64
import json
from dataclasses import dataclass
from typing import Any

from tests.api.harness import Prime

CONFIG = {"IMAGE": "none", "MOCK_DURATION_MS": "gate"}


@dataclass
class Task:
    agent: Prime
    run: str
    attempt: str
    prefix: str

    async def ask(self, path: str, sent: object = None, key: str = "") -> tuple[int, Any]:
        method, headers = "GET" if sent is None else "POST", {"Idempotency-Key": key} if key else {}
        async with self.agent.callbacks.request(method, f"{self.prefix}/{path}", json=sent, headers=headers) as answer:
            return answer.status, await answer.json(content_type=None)


async def apply(agent: Prime, name: str, project: str = "p", config: Any = CONFIG, asset: str = "", **keys: Any) -> Any:
    task = {"name": "container", "executor": "mock", "config": config}
    text = json.dumps({"version": 3, "name": name, "owner": "me", "task": task, **keys})
    spec = {"path": "job.yaml", "yaml": text, "assets": {"a.txt": base64.b64encode(asset.encode()).decode()}}
    return await agent.ok("POST", f"/api/v1/projects/{project}/namespaces/n/jobs", {"specs": [spec]})


async def running(agent: Prime, job: str, project: str = "p", **sent: Any) -> Task:
    run = (await agent.ok("POST", f"/api/v1/projects/{project}/jobs/{job}/runs", sent))["run"]["id"]
    attempt = await agent.running(run)
    return Task(agent, run, attempt, f"/{agent.worker.attempts[attempt].capability}/api/v1")
