"""Pipelines in prime and in other orchestrators: steps in a row, and steps in parallel. Each step is a process."""

from __future__ import annotations

import json
import os
import tempfile
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any, Final

from agent.client.client import path
from tests.bench.runs.drivers.order import PARALLEL, ROW, WARM_UP, Order, seconds
from tests.bench.runs.orchestrators import ORCHESTRATORS
from tests.bench.runs.prime import Prime, apply
from tests.bench.runs.system import Missing
from tests.e2e.ports import free_ports

AT_ONCE: Final = 4 * (os.cpu_count() or 1)  # the default slots of one agent
Measure = Callable[[Order], dict[str, float]]


def table(peers: Sequence[str], agents: Sequence[int], *, row: int, parallel: int, rounds: int) -> Iterator[str]:
    """Measure each system, and yield the lines of the report.

    Args:
        peers: the orchestrators to measure.
        agents: the sizes of prime's clusters.
        row, parallel: the steps of the two pipelines.
        rounds: how often each pipeline runs.
    """
    steps = {WARM_UP: min(parallel, AT_ONCE), ROW: row, PARALLEL: parallel}

    def take_turn(measure: Measure) -> dict[str, float]:
        with tempfile.TemporaryDirectory(prefix="bench-runs-") as folder:
            return measure(Order(folder, steps, AT_ONCE, rounds, *free_ports(1)))

    def line(name: str, took_s: dict[str, float], stored: str) -> str:
        cells = (f"{took_s[one]:.2f} s ({1000 * (took_s[one] - bare_s[one]) / steps[one]:.0f} ms)" for one in took_s)
        return f"| {name} | {' | '.join(cells)} | {stored} |"

    yield f"| time (overhead of a step) | {row} in a row | {parallel} in parallel | stored before the next step |"
    yield "| --- | --- | --- | --- |"
    bare_s = take_turn(_bare)
    yield line("the processes alone", bare_s, "nothing")
    for size in agents:
        stored = f"the request and each step's state, on {'a majority of disks' if size > 1 else 'its disk'}"
        yield line(f"prime, {size} agent{'s' if size > 1 else ''}", take_turn(partial(_prime, size)), stored)
    for one in ORCHESTRATORS:
        if one.peer in peers:
            try:
                yield line(one.name, take_turn(one.measure), one.stored)
            except Missing as reason:
                yield f"{one.name} is not measured. {reason}"


def _bare(order: Order) -> dict[str, float]:
    """Measure the steps without an orchestrator."""

    def run(name: str) -> None:
        with ThreadPoolExecutor(1 if name == ROW else order.at_once) as pool:
            list(pool.map(lambda _: order.step(), range(order.steps[name])))

    return order.measure(lambda name: seconds(partial(run, name)))


def _prime(agents: int, order: Order) -> dict[str, float]:
    """Measure a cluster. Steps in a row are jobs of a pipeline, and parallel steps are items of one job."""
    prime = Prime(Path(order.folder), agents)
    prime.start()
    try:
        client = prime.cluster.client()
        apply(client, *(json.dumps({"version": 3, "owner": "bench", **job}) for job in _jobs(order)))

        def run(name: str) -> None:
            found = client.post(path("projects", "p", "jobs", f"{name}-0", "pipelines"), {"scope": "downstream"})
            while any(one["finished_at"] is None for one in found["pipeline"]["runs"]):
                found = client.get(path("pipelines", found["pipeline"]["id"], "wait"), timeout=20)
            assert {one["state"] for one in found["pipeline"]["runs"]} == {"success"}, found

        return order.measure(lambda name: seconds(partial(run, name)))
    finally:
        prime.stop()


def _jobs(order: Order) -> Iterator[dict[str, Any]]:
    task = {"name": "shell", "executor": "process", "config": {"SCRIPT": order.script}}
    for number in range(order.steps[ROW]):
        before = [{"job": f"{ROW}-{number - 1}"}] if number else []
        yield {"name": f"{ROW}-{number}", "task": task, "dependencies": before}
    for name in (WARM_UP, PARALLEL):
        items = {"values": [str(number) for number in range(order.steps[name])], "at_once": order.at_once}
        yield {"name": f"{name}-0", "task": {**task, "for_each": items}}
