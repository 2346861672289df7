"""Measures the CPU time of a night in which each job loads a new day, and three earlier days again.

The agents are simulated: they have the product's service, leader and worker, without Raft, disks and processes.
It is a report: it never fails on a slow machine.
"""

from __future__ import annotations

import argparse
import gc
import sys
import time
from unittest.mock import patch

from agent.util.collector import short_collections
from tests.chaos.days.late_incidents import next_evening
from tests.chaos.days.oracle import DAY, Job
from tests.chaos.days.project import Project
from tests.chaos.warehouse import cluster


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(prog="make bench NAME=lookback", description=__doc__)
    parser.add_argument("--jobs", type=int, default=1000, help="of the larger project (%(default)s)")
    jobs = parser.parse_args().jobs
    gc.freeze()  # as an agent does with its modules
    with short_collections(), patch.object(cluster, "CHECKED_EVERY", sys.maxsize):
        small_s = _night_s(jobs // 10)
        large_s = _night_s(jobs)
    print(f"ten times the jobs cost {large_s / small_s:.1f} times the CPU time")


def _night_s(count: int) -> float:
    """Return the CPU time of one night, after a backfill of the three days before it."""
    took_s = 0.0

    async def story(project: Project) -> None:
        nonlocal took_s
        await project.apply()
        await project.backfill(4, 6)
        await project.until(7 * DAY + 23)
        began_s = time.process_time()
        runs = len(await next_evening(project))
        took_s = time.process_time() - began_s
        assert (runs, await project.problems()) == (4 * count, (0, 0))
        print(f"{count} jobs, {runs} runs: {took_s:.2f} s", flush=True)

    Project(tuple(Job(f"load{number}", "load", 2, lookback=3 * DAY) for number in range(count))).play(story)
    return took_s


if __name__ == "__main__":
    main()
