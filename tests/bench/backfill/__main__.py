"""Measures the CPU time of an agent for each run of a backfill, over few days and over ten times as many.

The jobs are families of five: a source, three jobs below it, and one that joins these. Their tasks do nothing.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import logging
import tempfile
import time
from datetime import date, timedelta
from pathlib import Path

from tests.api.asking import JOBS
from tests.api.harness import prime
from tests.api.repairing import REPAIRS, job

FIRST = date(2024, 1, 1)


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(prog="make bench NAME=backfill", description=__doc__)
    parser.add_argument("--jobs", type=int, default=100)
    parser.add_argument("--days", type=int, default=10, help="of the short backfill (%(default)s)")
    options = parser.parse_args()
    logging.disable(logging.WARNING)
    short, long = (asyncio.run(_cost_ms(options.jobs, days)) for days in (options.days, 10 * options.days))
    print(f"ten times the days cost {long / short:.2f} times the CPU time for each run")


def _spec(number: int) -> dict[str, str]:
    source, place = number - number % 5, number % 5
    above = [] if place == 0 else [source] if place < 4 else range(source + 1, source + 4)
    schedule = {"start_date": "2024-01-01", "end_date": "2025-12-31", "interval": "0 2 * * *"}
    file = job(f"job-{number}", *(f"job-{n}" for n in above), schedule=schedule, behavior={"needs_ticks": "all"})
    return {"path": f"{number}/job.yaml", "yaml": json.dumps(file)}


async def _cost_ms(jobs: int, days: int) -> float:
    with tempfile.TemporaryDirectory(prefix="bench-backfill-") as folder:
        async with prime(Path(folder), slots=64) as agent:
            await agent.ok("POST", JOBS, {"specs": list(map(_spec, range(jobs)))})
            began_s = time.process_time()
            sent = {"backfill": {"from": str(FIRST), "to": str(FIRST + timedelta(days=days - 1))}, "parallel": 50}
            repair = (await agent.ok("POST", REPAIRS, sent))["repair"]
            planned_s = time.process_time() - began_s
            while repair["finished_at"] is None:
                repair = (await agent.ok("GET", f"{REPAIRS}/{repair['id']}/wait?timeout=60"))["repair"]
            cost_ms = 1000 * (time.process_time() - began_s) / (jobs * days)
    assert repair["counts"] == {"success": jobs * days}, repair
    print(f"{jobs} jobs, {days} days: {cost_ms:.1f} ms for each run; {planned_s:.1f} s for the plan", flush=True)
    return cost_ms


if __name__ == "__main__":
    main()
