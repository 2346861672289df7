"""The time of steps in a row beside an earlier release, and the CPU time of a step at ten times the number."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from functools import partial
from statistics import median

from tests.bench.shop.bench import Bench, Release, Row, ratio
from tests.bench.shop.parts.cost import FULL_JOBS, Side, in_turns, singly
from tests.bench.shop.sites import Site

ROW = 40
FEW = 100


def measure(bench: Bench) -> Iterator[Row]:
    """Measure all rows."""
    if bench.baseline is not None:
        yield _row(bench, bench.baseline)
    few = max(2, round(FEW * min(1.0, bench.jobs / FULL_JOBS)))
    with Site(bench) as site:
        (agent,) = site.found()
        agent.put_jobs(_chain(few), _chain(10 * few))
        singly(agent, f"steps{few}", 1)
        large = Side(agent, partial(singly, agent, f"steps{10 * few}", 1), 10 * few)
        small = Side(agent, partial(singly, agent, f"steps{few}", 4), 4 * few)
        yield in_turns(f"cost of a step, {10 * few:,} against {few}", large, small, rounds=1)


def _chain(length: int) -> str:
    step = {"task": "shell", "executor": "process", "config": {"SCRIPT": "true"}}
    steps = {f"s{number}": {**step, "after": [f"s{number - 1}"][:number]} for number in range(length)}
    return json.dumps({"version": 3, "name": f"steps{length}", "owner": "bench", "steps": steps})


def _row(bench: Bench, baseline: Release) -> Row:
    with Site(bench) as new, Site(bench, baseline) as old:
        agents = (*new.found(), *old.found())
        took_ms: tuple[list[float], list[float]] = [], []
        for agent in agents:
            agent.put_jobs(_chain(ROW))
        for _ in range(11):
            for times, agent in zip(took_ms, agents, strict=True):
                began_s = time.monotonic()
                singly(agent, f"steps{ROW}", 1)
                times.append(1000 * (time.monotonic() - began_s) / ROW)
    return ratio(f"time of {ROW} steps in a row, against {baseline.name}", *map(median, took_ms), "ms each")
