"""Measures the CPU time of an agent for each run of a backfill, at two sizes. The tasks do nothing.

`days` and `wide` have families of five jobs: a source, three jobs below it, and one that joins these. In `chain`, each
job reads the one before. `beside` is `wide` while another backfill has free places that its only job cannot use.

`dagster`, `sqlmesh`, `batches` and `elections` load years of history with `batch_size`, on real agents.
"""

from __future__ import annotations

import argparse
import asyncio
import gc
import json
import logging
import tempfile
import time
from collections.abc import Callable, Iterable
from datetime import date, timedelta
from pathlib import Path
from typing import Any, NamedTuple

from agent.util.collector import short_collections
from tests.api.asking import JOBS
from tests.api.harness import Prime, prime
from tests.api.repairing import REPAIRS, job
from tests.bench.backfill import history

FIRST = date(2024, 1, 1)
SCHEDULE = {"start_date": "2024-01-01", "end_date": "2025-12-31", "interval": "0 2 * * *"}


def _in_family(number: int) -> Iterable[int]:
    place = number % 5
    source = number - place
    if place == 4:
        return range(source + 1, number)
    return [source] if place else []


def _in_chain(number: int) -> Iterable[int]:
    return [number - 1] if number else []


class Backfill(NamedTuple):
    """One backfill. above: returns the numbers of the jobs on which a job depends."""

    jobs: int
    days: int
    parallel: int = 3
    above: Callable[[int], Iterable[int]] = _in_family
    is_beside_slow: bool = False


SMALL = {
    "days": Backfill(100, 10, parallel=50),
    "wide": Backfill(160, 2),
    "chain": Backfill(100, 2, above=_in_chain),
    "beside": Backfill(100, 2, is_beside_slow=True),
}


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(prog="make bench NAME=backfill", description=__doc__)
    parser.add_argument(
        "--sections", nargs="+", choices=[*SMALL, *history.SECTIONS], default=[*SMALL, *history.SECTIONS]
    )
    parser.add_argument("--rounds", type=int, default=1, help="beside Dagster and SQLMesh")
    parser.add_argument("--jobs", type=int, help="of the smaller backfill (160 for `wide`, else 100)")
    parser.add_argument("--days", type=int, help="of the smaller backfill (10 for `days`, else 2)")
    options = parser.parse_args()
    logging.disable(logging.WARNING)
    gc.freeze()  # as an agent does with its modules
    with short_collections():
        asyncio.run(_cost_ms(Backfill(10, 2)))  # imports what is imported late
        for name in options.sections:
            if name in history.SECTIONS:
                history.SECTIONS[name](options.rounds)
                continue
            small = SMALL[name]
            _compare(name, small._replace(jobs=options.jobs or small.jobs, days=options.days or small.days))


def _compare(name: str, small: Backfill) -> None:
    grown = "days" if name == "days" else "jobs"
    large = small._replace(days=10 * small.days) if name == "days" else small._replace(jobs=10 * small.jobs)
    small_ms = asyncio.run(_cost_ms(small))
    large_ms = asyncio.run(_cost_ms(large))
    print(
        f"{name}: {small.jobs * small.days} runs cost {small_ms:.1f} ms each, and ten times as many {large_ms:.1f} ms"
    )
    print(f"{name}: ten times the {grown} cost {large_ms / small_ms:.2f} times the CPU time for each run", flush=True)


async def _cost_ms(backfill: Backfill) -> float:
    """Return the CPU time for each run, with its share of the plan."""
    names = [f"job-{number}" for number in range(backfill.jobs)]
    files = []
    for number, name in enumerate(names):
        above = [names[other] for other in backfill.above(number)]
        files.append(job(name, *above, schedule=SCHEDULE, behavior={"needs_ticks": "all"}))
    with tempfile.TemporaryDirectory(prefix="bench-backfill-") as folder:
        async with prime(Path(folder), slots=64) as agent:
            await _apply(agent, files)
            if backfill.is_beside_slow:
                await _begin_slow(agent)
            began_s = time.process_time()
            repair = await _start(agent, names, backfill.days, backfill.parallel)
            while repair["finished_at"] is None:
                repair = (await agent.ok("GET", f"{REPAIRS}/{repair['id']}/wait?timeout=60"))["repair"]
            took_s = time.process_time() - began_s
    runs = backfill.jobs * backfill.days
    assert repair["counts"] == {"success": runs}, repair
    return 1000 * took_s / runs


async def _begin_slow(agent: Prime) -> None:
    """Start a backfill of a job whose first run does not end, and which has one run at a time."""
    slow = job("slow", schedule=SCHEDULE, behavior={"needs_ticks": "all", "max_active_runs": 1})
    slow["task"]["config"]["MOCK_DURATION_MS"] = "gate"
    await _apply(agent, [slow])
    await _start(agent, ["slow"], days=10, parallel=10)


async def _apply(agent: Prime, files: list[dict[str, Any]]) -> None:
    specs = [{"path": f"{file['name']}/job.yaml", "yaml": json.dumps(file)} for file in files]
    await agent.ok("POST", JOBS, {"specs": specs})


async def _start(agent: Prime, jobs: list[str], days: int, parallel: int) -> Any:
    period = {"from": str(FIRST), "to": str(FIRST + timedelta(days=days - 1))}
    return (await agent.ok("POST", REPAIRS, {"jobs": jobs, "backfill": period, "parallel": parallel}))["repair"]


if __name__ == "__main__":
    main()
