"""An agent whose alerts are delivered to a local server."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from agent.days.alerts.alert_causes import reach_of_alerts
from tests.api.repairing import Warehouse, job, warehouse
from tests.leader.receivers import Receiver, delivering, receiver, secret, waiting

DOWN = "the warehouse is down"


@dataclass
class Alerted:
    house: Warehouse
    server: Receiver

    def job(self, name: str, *above: Any, on: str = "problem", retries: int = 0, **keys: Any) -> dict[str, Any]:
        spec = job(name, *above, **keys)
        spec["behavior"] |= {
            "retry": {"count": retries, "delay": "1ms"},
            "webhook": [{"on": on, "endpoints": [{"url": f"{self.server.url}/hook"}]}],
            "notify": [{"on": on, "channels": ["slack://#data", "pagerduty://#data"]}],
        }
        return spec

    async def news(self, path: str = "/hook") -> list[Any]:
        """Let the leader look twice, and return what has arrived since the last call."""
        agent = self.house.agent
        for _ in range(2):
            await agent.service.problems.complete(reach=reach_of_alerts("p", "n"))  # a look may use an old survey
            await agent.service.problem_alerts.look()
            await agent.service.stale_alerts.look()
        await agent.until(lambda: not waiting(agent))
        return [json.loads(body) for _headers, body in self.server.got.pop(path, [])]


@asynccontextmanager
async def alerted(root: Path) -> AsyncIterator[Alerted]:
    async with (
        warehouse(root) as house,
        receiver() as server,
        delivering(house.agent, pagerduty_url=f"{server.url}/pager"),
    ):
        await house.agent.apply()
        await secret(house.agent, "NOTIFY_SLACK", f"{server.url}/slack")
        await secret(house.agent, "NOTIFY_PAGERDUTY", "k" * 32)
        yield Alerted(house, server)


def stops(name: str) -> dict[str, str]:
    return {"job": name, "on_failure": "fail"}


BAR = "50%|#####"


def raising(spec: dict[str, Any], exception: str, footer: str = f"\r{BAR}") -> dict[str, Any]:
    traceback = f'Traceback (most recent call last):\n  File "main.py", line 1, in <module>\n{exception}\n'
    spec["task"]["config"] |= {"MOCK_EXIT_CODE": "1", "MOCK_ERRORS": f"{traceback if exception else ''}{footer}\n"}
    return spec


async def apply_in(agent, namespace, jobs, **more):
    specs = [{"path": f"{spec['name']}/job.yaml", "yaml": json.dumps(spec)} for spec in jobs]
    await agent.ok("POST", f"/api/v1/projects/p/namespaces/{namespace}/jobs", {"specs": specs, **more})
