"""Daily jobs that catch up from 2024-01-02 on and write to a warehouse in memory, and repairs of their ticks."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from executors.base import AttemptSpec, Started
from tests.api.asking import JOBS
from tests.api.harness import Prime, prime
from tests.project.trees import lib

REPAIRS, PLANS = "/api/v1/repairs", "/api/v1/repair-plans"
REPLAYS = "/api/v1/replays"
BAD = {"state": "failed", "reason": "the source was wrong"}
LATEST = {"needs_ticks": "latest", "retry": {"count": 0}}
WINDOW = {"size": "24h", "offset": "0", "truncate_to": "d"}


def day(number: int) -> str:
    """The tick of a day, from 1."""
    return f"2024-01-{number + 1:02}T00:00:00Z"


def named(job: str, number: int) -> dict[str, str]:
    """A tick in a request."""
    return {"job": job, "scheduled_at": day(number)}


def short(tick: dict[str, Any]) -> str:
    """A tick or a run as `job 1`."""
    return f"{tick['job']} {int(tick['scheduled_at'][8:10]) - 1}"


def job(
    name: str, *above: str | dict[str, Any], days: int = 1, query: str = "v1", task: Any = None, **keys: Any
) -> dict[str, Any]:
    """A job's file. The query `broken` fails."""
    config = {"IMAGE": "none", "QUERY": query, "MOCK_EXIT_CODE": str(int(query == "broken"))}
    return {
        "version": 2,
        "name": name,
        "owner": "someone",
        "schedule": {"start_date": "2024-01-01", "end_date": f"2024-01-{days:02}", "interval": "0 0 * * *"}
        if days > 1
        else {"start_date": "2024-01-02", "interval": "@once"},
        "behavior": {"catch_up": True, "max_active_runs": 10, "retry": {"count": 0}},
        "task": {"name": "container", "executor": "mock", "config": config, "window": WINDOW, **(task or {})},
        "dependencies": [{"job": each} if isinstance(each, str) else each for each in above],
        **keys,
    }


def hook(name: str, kind: str, query: str = "v1") -> dict[str, Any]:
    """A hook of a job."""
    return {"name": "container", "instance": name, "hooktype": kind, "executor": "mock"} | {
        "config": job("", query=query)["task"]["config"]
    }


@dataclass
class Warehouse:
    """An agent whose attempts are noted.

    Attributes:
        written: the successful attempts in the order of their starts: `job 1 v1`, for a hook `job.hook 1 v1`.
        down: attempts fail if one of these texts begins their line.
        slow: the same for attempts that last until they are released.
        files: the content of the entry `lib`, for jobs that are applied with it.
    """

    agent: Prime
    written: list[str] = field(default_factory=list)
    down: set[str] = field(default_factory=set)
    slow: set[str] = field(default_factory=set)
    files: dict[str, str] = field(default_factory=dict)

    def noted(self, spec: AttemptSpec) -> AttemptSpec:
        """Note an attempt that starts, and return what the engine makes of it."""
        values = dict(spec.environment)
        instance = values["PRIME_INSTANCE"].removeprefix("container").lstrip(".")
        name = ".".join(filter(None, (values["PRIME_JOB"], instance)))
        line = f"{short({'job': name, 'scheduled_at': values['SCHEDULED_AT']})} {values['QUERY']}"
        if line.startswith(tuple(self.down)):
            values |= {"MOCK_EXIT_CODE": "3", "MOCK_ERRORS": "the warehouse is down\n"}
        if line.startswith(tuple(self.slow)):
            values["MOCK_DURATION_MS"] = "gate"
        if values["MOCK_EXIT_CODE"] == "0":
            self.written.append(line)
        return replace(spec, environment=values)

    async def apply(self, *jobs: dict[str, Any]) -> Any:
        """Apply jobs."""
        specs = [
            {"path": f"{each['name']}/job.yaml", "yaml": json.dumps(each)}
            | (lib(self.files) if "files" in each else {})
            for each in jobs
        ]
        return await self.agent.ok("POST", JOBS, {"specs": specs})

    async def begin(self, *jobs: dict[str, Any], ticks: int) -> None:
        """Apply jobs, and wait until so many ticks have got their runs and these have done what they can."""
        await self.apply(*jobs)
        rows = self.agent.replica.table.rows
        await self.agent.until(lambda: len(rows.runs) + len(rows.finished) >= ticks)
        await self.rest()
        self.written.clear()

    async def rest(self) -> None:
        """Wait until no run is at work and no repair goes on."""
        rows = self.agent.replica.table.rows
        await self.agent.until(
            lambda: not any(run.begun for run in rows.runs.values()) and all(r.final for r in rows.replays.values())
        )

    async def plan(self, **sent: Any) -> tuple[list[str], dict[str, str]]:
        """The ticks that a repair would run, and why it would leave others out."""
        plan = (await self.agent.ok("POST", PLANS, sent))["plan"]
        return list(map(short, plan["ticks"])), {short(tick): tick["reason"] for tick in plan["left_out"]}

    async def repair(self, **sent: Any) -> Any:
        """Start a repair, and return it once it has ended."""
        started = (await self.agent.ok("POST", REPAIRS, sent))["repair"]
        return (await self.agent.ok("GET", f"{REPAIRS}/{started['id']}/wait?timeout=120"))["repair"]

    async def run(self, name: str, number: int = 1) -> Any:
        """The newest run of a tick."""
        runs = (await self.agent.ok("GET", f"/api/v1/runs?job={name}"))["runs"]
        return next(run for run in runs if short(run) == f"{name} {number}")

    async def act(self, name: str, action: str, number: int = 1, **sent: Any) -> Any:
        """Do something with the newest run of a tick, and wait for what follows."""
        answer = await self.agent.ok("POST", f"/api/v1/runs/{(await self.run(name, number))['id']}/{action}", sent)
        await self.rest()
        return answer

    async def wrong(self) -> tuple[int, int]:
        """How many ticks are open, and how many are stale."""
        await self.agent.service.stale.catch_up()
        finder = await self.agent.service.problems.finder()
        names = self.agent.replica.table.rows.jobs["p"]
        found = (
            [ticks for name in names for ticks in find(f"p/{name}")] for find in (finder.open_ticks, finder.stale_ticks)
        )
        open_ticks, stale = (sum(ticks.count for ticks in each) for each in found)
        return open_ticks, stale


@asynccontextmanager
async def warehouse(root: Path) -> AsyncIterator[Warehouse]:
    """An agent that runs schedules."""
    async with prime(root, slots=20) as agent:
        found, start = Warehouse(agent), agent.engine.start

        def noting(spec: AttemptSpec) -> Started:
            return start(found.noted(spec))

        agent.engine.start = noting  # type: ignore[method-assign]
        agent.start("schedules")
        yield found


async def settle(house: Warehouse, *jobs: dict[str, object], ticks: int) -> None:
    """Apply jobs, and wait until so many ticks have ended and their results are examined."""
    await house.begin(*jobs, ticks=ticks)
    await house.agent.until(lambda: not house.agent.replica.table.rows.runs)
    await house.wrong()
    house.written.clear()


async def dismiss(house: Warehouse, *jobs: str, **period: str) -> None:
    """Dismiss the open ticks of jobs."""
    sent = {"project": "p", "jobs": jobs, "reason": "not needed", **period}
    await house.agent.ok("POST", "/api/v1/problems/dismiss", sent)
