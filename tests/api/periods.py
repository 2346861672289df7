"""Jobs with schedules and windows, and requests for their past."""

from __future__ import annotations

import base64
from typing import Any

from tests.api.harness import Prime, job_yaml

WINDOW = {"start": "2026-01-01T00:00:00Z", "end": "2026-02-01T00:00:00Z"}
DAYS = 'schedule: {start_date: "2023-12-31", end_date: "2024-02-29", interval: "0 2 * * *"}\n'
SECONDS = 'schedule: {start_date: "2024-01-01", interval: "@every 1s"}\n'
PAST = "behavior: {depends_on_past: true, max_active_runs: 1}\n"


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def spec(query: str = "select 1") -> dict[str, Any]:
    text = job_yaml("hello", FROM="{{ .DSTART }}", TO="{{ .DEND }}")
    return {"path": "hello/job.yaml", "yaml": text, "assets": {"query.sql": encoded(query)}}


async def runs(agent: Prime) -> list[Any]:
    """All runs, oldest first."""
    return list(reversed((await agent.ok("GET", "/api/v1/runs?limit=100"))["runs"]))


def asked(**more: object) -> dict[str, Any]:
    return {"project": "p", "job": "chain", "start": "2024-01-01", "end": "2024-01-03", **more}
