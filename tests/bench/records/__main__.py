"""Measures the memory of tick records, and the CPU time of runs that wait for many ticks.

It is a report: it never fails on a slow machine.
"""

from __future__ import annotations

import argparse
import gc
import random
import statistics
import tempfile
import time
import tracemalloc
from collections.abc import Callable, Iterator
from itertools import count, islice
from pathlib import Path
from typing import Final

from agent.client.client import path
from agent.runtable import codec, levels
from agent.runtable import commands as c
from agent.runtable.apply import apply as apply_command
from agent.runtable.handlers.record_fills import SPANS_MAX
from agent.runtable.rows.agent_rows import Agent
from agent.runtable.rows.catalog_rows import Job
from agent.runtable.rows.model import NEVER, TableImage
from agent.runtable.rows.schedule_rows import ScheduleTerms, Timetable
from agent.runtable.rows.tick_rows import Span, TickState
from agent.runtable.table import Table
from agent.util.timestamps import timestamp
from tests.bench.runs.prime import Prime, apply
from tests.bench.runs.system import cpu_s

HOUR_MS: Final = 3_600_000
DAYS: Final = 400
FAILED: Final = 0.005  # of all ticks
BEGIN_MS: Final = 1_704_067_200_000  # 2024-01-01
NOW_MS: Final = BEGIN_MS + DAYS * 24 * HOUR_MS
WINDOWS: Final = (24, 720)  # hours
HOURLY: Final = """\
version: 3
name: {name}
owner: bench
schedule: {{start_date: "2023-01-01", end_date: "2025-01-01", interval: "0 * * * *"}}
task: {{name: container, executor: mock, config: {{IMAGE: none}}, window: {{size: {hours}h}}}}
dependencies: [{upstream}]
"""


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(prog="make bench NAME=records", description=__doc__)
    parser.add_argument("--jobs", type=int, default=10_000, help="with a record; 0 = none (%(default)s)")
    parser.add_argument("--runs", type=int, default=100, help="of one turn; 0 = none (%(default)s)")
    parser.add_argument("--rounds", type=int, default=5, help="turns of each window; the median counts (%(default)s)")
    args = parser.parse_args()
    if args.jobs:
        print(memory(args.jobs), flush=True)
    if args.runs:
        with tempfile.TemporaryDirectory(prefix="bench-records-") as folder:
            print(waiting(Path(folder), args.runs, args.rounds))


# -- memory ------------------------------------------------------------------------------------------------------------


def memory(jobs: int) -> str:
    """Return the memory that the records of so many jobs add to a table, as `apply` wrote them and from a snapshot."""
    table, hours = Table(TableImage()), {f"job-{number}": 24 if number % 5 else 1 for number in range(jobs)}

    def say(command: codec.AnyCommand) -> None:
        assert apply_command(table, table.rows.index + 1, codec.encode(command)).ok

    def start(level: int) -> None:
        say(c.AgentUp(NOW_MS, Agent("a", 0, "", "", 1, (), "0", level=level)))

    def fill() -> None:
        start(levels.NEWEST)
        chance = random.Random(0)
        for name, step in hours.items():
            spans = list(_spans(step * HOUR_MS, chance))
            for first in range(0, len(spans), SPANS_MAX):
                part, done = tuple(spans[first : first + SPANS_MAX]), first + SPANS_MAX >= len(spans)
                say(c.FillRecord(NOW_MS, "p", name, 0, NEVER, (), part, done))

    say(c.Found(NOW_MS, "c", 1))
    start(3)
    say(c.PutProject(NOW_MS, "p"))
    terms = {name: ScheduleTerms(Timetable("@hourly" if step == 1 else "@daily")) for name, step in hours.items()}
    rows = {name: Job("n", "0" * 64, "me", "", one.timetable.interval, "task", NOW_MS) for name, one in terms.items()}
    say(c.PutScheduledJobs(NOW_MS, "p", rows, {}, terms))
    without, used = table.dump(), table.bytes_used
    written_mib, image = _kept_mib(fill), table.dump()
    loaded_mib = _kept_mib(lambda: Table.load([image])) - _kept_mib(lambda: Table.load([without]))
    ranges = sum(len(record.states.ends) for record in table.rows.records.values())
    return (
        f"records of {jobs} jobs with {ranges} ranges: {written_mib:.1f} MiB of memory, {loaded_mib:.1f} MiB after "
        f"loading a snapshot, {(table.bytes_used - used) / 2**20:.1f} MiB of bytes_max"
    )


def _spans(step_ms: int, chance: random.Random) -> Iterator[Span]:
    """Yield the spans of a job of which some ticks have failed."""
    after_ms = BEGIN_MS
    for tick_ms in range(BEGIN_MS + step_ms, NOW_MS + 1, step_ms):
        if chance.random() < FAILED:
            if after_ms < tick_ms - step_ms:
                yield Span(after_ms, tick_ms - step_ms, TickState.SUCCESS)
            yield Span(tick_ms - step_ms, tick_ms, TickState.FAILED)
            after_ms = tick_ms
    if after_ms < NOW_MS:
        yield Span(after_ms, NOW_MS, TickState.SUCCESS)


def _kept_mib(make: Callable[[], object]) -> float:
    """Return how much of what a function allocates is still in use, with its result."""
    tracemalloc.start()
    try:
        _result = make()
        gc.collect()
        return tracemalloc.get_traced_memory()[0] / 2**20
    finally:
        tracemalloc.stop()


# -- CPU time ----------------------------------------------------------------------------------------------------------


def waiting(folder: Path, runs: int, rounds: int) -> str:
    """Return the CPU time of one agent for a run that waits for the last tick of a short window, and of a long one."""
    prime = Prime(folder, 1)
    prime.start()
    try:
        client, ticks = prime.cluster.client(), map(timestamp, count(BEGIN_MS, HOUR_MS))
        jobs = (HOURLY.format(name=f"last-{hours}", hours=hours, upstream="{job: source}") for hours in WINDOWS)
        apply(client, HOURLY.format(name="source", hours=1, upstream=""), *jobs)

        def turn(hours: int, number: int) -> float:
            """Return the milliseconds for each tick of the upstream. hours: of the run that waits for it; 0 = none."""
            begin_s = cpu_s(prime.servers())
            for tick in islice(ticks, number):
                asked = {"scheduled_at": tick, "check_dependencies": True}
                run = client.post(path("projects", "p", "jobs", f"last-{hours}", "runs"), asked)["run"] if hours else {}
                assert not run or run["state"] == "queued", run
                client.post(
                    path("projects", "p", "jobs", "source", "imported"), {"scheduled_at": tick, "state": "success"}
                )
                assert not run or client.get(path("runs", run["id"], "wait"), timeout=20)["run"]["state"] == "success"
            time.sleep(0.2)  # for the history
            return 1000 * (cpu_s(prime.servers()) - begin_s) / number

        turn(0, max(WINDOWS))
        turns = [[turn(hours, runs) for hours in (0, *WINDOWS)] for _ in range(rounds)]
    finally:
        prime.stop()
    report_ms, short_ms, long_ms = map(statistics.median, zip(*turns, strict=True))
    short_ms, long_ms = short_ms - report_ms, long_ms - report_ms
    return (
        f"a run that waits for {WINDOWS[0]} ticks: {short_ms:.1f} ms of CPU time; for {WINDOWS[1]}: {long_ms:.1f} ms, "
        f"{long_ms / short_ms:.2f} times as much"
    )


if __name__ == "__main__":
    main()
