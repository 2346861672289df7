"""Daily jobs with a few past ticks, and waiting for their problems."""

from __future__ import annotations

import json
from collections.abc import Mapping

from tests.e2e.agents import AgentProcess
from tests.framework.waiting import until

MONDAY, TUESDAY, WEDNESDAY = "2024-01-08", "2024-01-09", "2024-01-10"


def apply(
    agent: AgentProcess,
    scripts: Mapping[str, str],
    last: str = MONDAY,
    *,
    chain: bool = False,
    project: str = "p",
    catch_up: bool = True,
    **keys: object,
) -> None:
    """Apply daily jobs with ticks from Monday on. In a chain each depends on the one before it."""
    specs, above = [], ""
    for name, script in scripts.items():
        job = {
            "version": 2,
            "name": name,
            "owner": "tests",
            "schedule": {"start_date": "2024-01-07", "end_date": last, "interval": "0 2 * * *"},
            "behavior": {"catch_up": catch_up, "retry": {"count": 0}},
            "task": {"name": "shell", "window": {"size": "24h", "truncate_to": "d"}, "config": {"SCRIPT": script}},
            "dependencies": [{"job": above}] if chain and above else [],
            **keys,
        }
        specs.append({"path": f"{name}/job.yaml", "yaml": json.dumps(job)})
        above = name
    agent.client().post(f"/api/v1/projects/{project}/namespaces/n/jobs", {"specs": specs})


def wait_for(agent: AgentProcess, *, open_ticks: int = 0, stale_ticks: int = 0) -> None:
    """Return when so many ticks are open and stale, and their causes are known."""

    def look() -> bool:
        found = agent.client().get("/api/v1/problems", consistent=True)
        return (found["open_ticks"], found["stale_ticks"], found["unread"]) == (open_ticks, stale_ticks, 0)

    until(look, f"{open_ticks} open and {stale_ticks} stale ticks")
