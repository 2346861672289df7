"""What the programs that search seeds share."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ProcessPoolExecutor, wait
from itertools import islice
from typing import Final

UNITS: Final = {"s": 1, "m": 60, "h": 3600}
LIFE: Final = 40  # seeds until a process is replaced: what asyncio keeps of killed processes goes with it


def many[T](run: Callable[[int], T], seeds: Iterator[int], budget_s: float, jobs: int) -> Iterator[T]:
    """Yield the results of seeds as they end, until the budget or the seeds are used up."""
    until = time.monotonic() + budget_s
    with ProcessPoolExecutor(jobs, max_tasks_per_child=LIFE) as pool:
        under_way: set[Future[T]] = set()
        while True:
            if time.monotonic() < until:
                under_way |= {pool.submit(run, seed) for seed in islice(seeds, jobs - len(under_way))}
            if not under_way:
                return
            done, under_way = wait(under_way, return_when=FIRST_COMPLETED)
            yield from (one.result() for one in done)


def fix_order_of_sets() -> None:
    """Start this program again unless its sets have a fixed order, which is a part of a run."""
    if os.environ.get("PYTHONHASHSEED") != "0":
        os.environ["PYTHONHASHSEED"] = "0"
        os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:]])


def commit() -> str:
    """Return the name of the commit that is checked out."""
    asked = subprocess.run(["git", "describe", "--always", "--dirty"], capture_output=True, text=True, check=False)
    return asked.stdout.strip() or "unknown"


def seconds(text: str) -> float:
    """Return the seconds of a duration such as 90s, 60m or 2h."""
    return float(text[:-1]) * UNITS[text[-1]] if text[-1] in UNITS else float(text)
