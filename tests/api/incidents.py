"""Jobs with three past daily ticks that are caught up at once, of which some fail."""

from __future__ import annotations

from datetime import datetime
from typing import Any

from agent.runtable.rows.tick_rows import TickState
from agent.util.timestamps import milliseconds
from tests.api.harness import Prime, job_yaml

DAYS = 'schedule: {start_date: "2024-01-01", end_date: "2024-01-04", interval: "0 0 * * *"}\n'
TICKS = [f"2024-01-0{day}T00:00:00Z" for day in (2, 3, 4, 5)]
CATCH_UP = "behavior: {catch_up: true}\n"


def fails_on(*days: int, code: int = 2) -> str:
    """An exit code that is not 0 for the ticks of some days."""
    tests = " ".join(f'(eq (.DEND | Date) "2024-01-0{day}")' for day in days)
    return f"{{{{ if or false {tests} }}}}{code}{{{{ else }}}}0{{{{ end }}}}"


def after(*jobs: str, more: str = "") -> str:
    """Dependencies on jobs."""
    return "dependencies: [" + ", ".join(f"{{job: {job}{more}}}" for job in jobs) + "]\n"


async def apply(
    agent: Prime, name: str, more: str = "", behavior: str = CATCH_UP, ns: str = "n", **config: str
) -> None:
    """Apply such a job, with a window of a day."""
    text = job_yaml(name, **config) + "  window: {size: 24h}\n" + DAYS + behavior + more
    await agent.ok("POST", f"/api/v1/projects/p/namespaces/{ns}/jobs", {"specs": [{"path": "job.yaml", "yaml": text}]})


def start_schedules(agent: Prime) -> None:
    """Let the leader give ticks their runs."""
    agent.start("schedules")


async def settled(agent: Prime) -> None:
    """Wait until each job has a state for its last tick, and every unfinished run waits at a gate."""
    last_ms = milliseconds(datetime.fromisoformat(TICKS[-1]))

    def is_settled() -> bool:
        rows = agent.replica.table.rows
        known = all(record.states.at(last_ms) is not TickState.NONE for record in rows.records.values())
        return known and all(any(gate.waits for gate in run.gates) for run in rows.runs.values())

    await agent.until(is_settled)


async def problems(agent: Prime, query: str = "") -> Any:
    """The present problems, with all causes."""
    while (found := await agent.ok("GET", f"/api/v1/problems?consistent=true&{query}"))["unread"]:
        pass  # each request waits for causes
    return found


async def run_of(agent: Prime, job: str, tick: str) -> Any:
    """The newest run of a tick."""
    runs = (await agent.ok("GET", f"/api/v1/runs?job={job}&limit=100"))["runs"]
    return next(run for run in runs if run["scheduled_at"] == tick)
