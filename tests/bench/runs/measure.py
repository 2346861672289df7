"""The measurement that is the same for all systems."""

from __future__ import annotations

import itertools
import statistics
import threading
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Final

from tests.bench.runs.system import SHORT, STAMP, System, cpu_s, memory_mib

WARM_UP: Final = (40, 4)  # runs, clients
SETTLE_S: Final = 2.0  # until work that was left for later is done


@dataclass(frozen=True, slots=True)
class Figures:
    """What one turn of a system has measured. start_ms: from each request to the first instruction of its work."""

    runs_per_s: float
    cpu_ms: float  # of all servers and the work, for each run
    start_ms: Sequence[float]
    idle_mib: float

    @property
    def start(self) -> str:
        """The median and the 99th percentile of the starts."""
        ordered = sorted(self.start_ms)
        return f"{statistics.median(ordered):.0f} / {ordered[int(0.99 * (len(ordered) - 1))]:.0f} ms"


def measure(system: System, *, runs: int, clients: int, alone: int) -> Figures:
    """Measure a system that has started: `alone` runs one at a time, then `runs` of several clients."""
    throughput(system, *WARM_UP)
    time.sleep(SETTLE_S)
    servers = system.servers()
    idle_mib = memory_mib(servers)
    start_ms = _starts(system, alone)
    before_s = cpu_s(servers)
    took_s = throughput(system, runs, clients)
    time.sleep(SETTLE_S)
    return Figures(runs / took_s, 1000 * (cpu_s(servers) - before_s) / runs, start_ms, idle_mib)


def throughput(system: System, runs: int, clients: int) -> float:
    """Let each client request its share, then wait for it. Returns the seconds until the last run has ended."""
    numbers, barrier = itertools.count(), threading.Barrier(clients + 1)
    made = [system.client() for _ in range(clients)]

    def ask(at: int) -> None:
        client = made[at]
        barrier.wait()
        mine = []
        while (number := next(numbers)) < runs:
            mine.append(client.submit(SHORT, f"{id(numbers)}-{time.time_ns()}-{number}"))
        for run in mine:
            client.wait(run)

    with ThreadPoolExecutor(clients) as pool:
        asked = [pool.submit(ask, at) for at in range(clients)]
        barrier.wait()
        begin_s = time.monotonic()
        for each in asked:
            each.result()
    return time.monotonic() - begin_s


def _starts(system: System, count: int) -> list[float]:
    client, took_ms = system.client(), []
    for number in range(1, count + 1):
        requested_ns = time.time_ns()
        client.wait(client.submit(STAMP, f"alone-{requested_ns}"))
        stamps = system.stamps.read_text().split()
        assert len(stamps) == number, "each run does its work once"
        took_ms.append((int(stamps[-1]) - requested_ns) / 1e6)
    return took_ms
