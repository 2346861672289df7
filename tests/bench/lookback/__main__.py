"""Measures the CPU time of a night in which each load gets a new day, and three earlier days again.

`growth` compares two numbers of loads. In `quiet`, each load has three readers and no late rows, and the night runs
with `compare_data` and without it. The agents are simulated: they have the product's service, leader and worker,
without Raft, disks and processes. It is a report: it never fails on a slow machine.
"""

from __future__ import annotations

import argparse
import gc
import sys
import time
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context

from agent.days.reconciler import reconciler
from agent.util.collector import short_collections
from tests.chaos.mutants import patched
from tests.days.compared import ComparingProject
from tests.days.late_incidents import next_evening
from tests.days.oracle import DAY, Job
from tests.days.project import Project
from tests.days.warehouse import cluster, run

SECTIONS = ("growth", "quiet")
READERS = 3  # of each load in a quiet night
DAYS = 4  # the new one, and those of the lookback
QUIET_TASK_MINUTES = 0.1  # with one minute, the runs of 4,000 jobs would not fit into a night
SMALL_NIGHTS = 3  # the mean counts, because one is too short for a steady figure


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(prog="make bench NAME=lookback", description=__doc__)
    parser.add_argument(
        "--jobs", type=int, default=1000, help="loads of the larger project, and of the quiet night (%(default)s)"
    )
    parser.add_argument("--sections", nargs="+", choices=SECTIONS, default=SECTIONS)
    options = parser.parse_args()
    gc.freeze()  # as an agent does with its modules
    without_checks = [(cluster, "CHECKED_EVERY", sys.maxsize), (run, "GUARD_MS", reconciler.GUARD_MS)]
    with short_collections(), patched(without_checks):
        if "growth" in options.sections:
            _growth(options.jobs)
        if "quiet" in options.sections:
            _quiet(options.jobs)


def _growth(count: int) -> None:
    def night_s(loads: int) -> float:
        return _night_s(Project(_loads(loads)), DAYS * loads)

    small_s = sum(night_s(count // 10) for _ in range(SMALL_NIGHTS)) / SMALL_NIGHTS
    print(f"ten times the jobs cost {night_s(count) / small_s:.1f} times the CPU time", flush=True)


def _quiet(count: int) -> None:
    loads = _loads(count)
    readers = (
        Job(f"{load.name}-reader{number}", "report", 3, (load.name,), on_stale="run")
        for load in loads
        for number in range(READERS)
    )
    jobs = (*loads, *readers)
    with ProcessPoolExecutor(1, get_context("fork")) as other:  # halves the wait
        comparing = other.submit(_quiet_night_s, jobs, None, (DAYS + READERS) * count)
        without_s = _quiet_night_s(jobs, set(), DAYS * len(jobs))
    print(f"a quiet night with compare_data costs {comparing.result() / without_s:.2f} times the CPU time", flush=True)


def _quiet_night_s(jobs: tuple[Job, ...], compared: set[str] | None, runs: int) -> float:
    project = ComparingProject(jobs, compared)
    project.minutes = dict.fromkeys(project.jobs, QUIET_TASK_MINUTES)
    return _night_s(project, runs)


def _loads(count: int) -> tuple[Job, ...]:
    return tuple(Job(f"load{number}", "load", 2, lookback=(DAYS - 1) * DAY) for number in range(count))


def _night_s(project: Project, runs: int) -> float:
    """Return the CPU time of one night with so many runs, after a backfill of the three days before it."""
    took_s = 0.0

    async def story(project: Project) -> None:
        nonlocal took_s
        await project.apply()
        await project.backfill(4, 6)
        await project.until(7 * DAY + 23)
        began_s = time.process_time()
        ran = await next_evening(project)
        took_s = time.process_time() - began_s
        assert (len(ran), await project.problems()) == (runs, (0, 0))
        print(f"{len(project.jobs)} jobs, {runs} runs: {took_s:.2f} s", flush=True)

    project.play(story)
    return took_s


if __name__ == "__main__":
    main()
