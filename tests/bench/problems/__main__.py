"""Measures the CPU time of `prime problems` and of a repair after an outage, and their longest stall of the loop.

Of every five jobs, the first has two failed ticks, and the others wait for them. The last one has a
deadline. Every tenth job is a build, through which the next three read.
A second agent then has as many jobs, of which a tenth ran from Monday to Friday for a year, and so have 52 gaps.
It is a report: it never fails on a slow machine.
"""

from __future__ import annotations

import argparse
import asyncio
import gc
import logging
import statistics
import sys
import tempfile
import threading
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from agent.daemon.main import SWITCH_S
from agent.errors import Refusal
from agent.leader.schedules.scheduler import Tick
from agent.runtable import commands as c
from agent.runtable.rows.model import Origin
from agent.store.data_dir import SEGMENT_BYTES
from agent.util.collector import short_collections
from tests.api.harness import AGENT, Prime, job_yaml, prime
from tests.api.incidents import CATCH_UP, after
from tests.api.repairing import PLANS, REPAIRS

FAMILY: Final = 5
BATCH: Final = 250  # jobs in one request
DEADLINE: Final = (
    'behavior: {catch_up: true, notify: [{on: sla_miss, config: {by: "07:00"}, channels: ["slack://#d"]}]}\n'
)
BUILD: Final = "behavior: {needs_ticks: latest}\n"
DAY_MS: Final = 86_400_000
FIRST_MS: Final = 1_704_157_200_000  # 2024-01-02T01:00Z
PROBLEMS: Final = "/api/v1/problems?consistent=true"


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(prog="make bench NAME=problems", description=__doc__)
    parser.add_argument("--jobs", type=int, default=5000, help="each has two open ticks (%(default)s)")
    parser.add_argument("--times", type=int, default=9, help="how often the list is measured (%(default)s)")
    parser.add_argument("--no-repair", action="store_true", help="measure only the list")
    options = parser.parse_args()
    logging.disable(logging.WARNING)
    gc.freeze()  # as an agent does with its modules
    sys.setswitchinterval(SWITCH_S)
    with short_collections(), tempfile.TemporaryDirectory(prefix="bench-problems-") as folder:
        asyncio.run(_measure(Path(folder, "outage"), options.jobs, options.times, repairs=not options.no_repair))
        asyncio.run(_measure_gaps(Path(folder, "gaps"), options.jobs, options.times))


async def _measure(folder: Path, jobs: int, times: int, *, repairs: bool) -> None:
    folder.mkdir()
    async with prime(folder, slots=64, segment_bytes=SEGMENT_BYTES) as agent:
        await _outage(agent, jobs)
        found = await _lists(agent, jobs, times)
        await _request(agent, "a scrape of the metrics", "/metrics")
        print(f"{found['open_ticks']} open ticks of {found['open_jobs']} jobs in {found['problem_count']} problems")
        if not repairs:
            return
        for _ in range(2):
            await _request(agent, "the plan of a repair of all", PLANS, {})
        started = await _request(agent, "the start of a repair of all", REPAIRS, {"parallel": 100})
        ended = started["repair"]
        while ended["finished_at"] is None:
            wait = f"{REPAIRS}/{ended['id']}/wait?timeout=300"
            ended = (await _request(agent, "the whole repair, in which all roots fail again", wait))["repair"]
        print(f"{ended['made']} runs, {ended['blocked']} blocked ticks")


async def _measure_gaps(folder: Path, jobs: int, times: int) -> None:
    folder.mkdir()
    with_gaps = jobs // 10
    async with prime(folder, slots=64, segment_bytes=SEGMENT_BYTES) as agent:
        await _outage(agent, jobs - with_gaps)
        await _year_of_weekdays(agent, with_gaps)
        print(f"\nwith {with_gaps} jobs that leave a gap each week")
        found = await _lists(agent, jobs, times)
        gaps = max((entry["gap_count"] for entry in found.get("uncovered", ())), default=0)  # 0.25.0 lists none
        print(f"{found['open_ticks']} open ticks, and {found.get('uncovered_count', 0)} entries of {gaps} gaps")


async def _lists(agent: Prime, jobs: int, times: int) -> Any:
    """Print the cost of the first list of problems and of later ones, and return the last."""
    print("| request | CPU time | longest stall of the loop | full collections |\n|---|---|---|---|")
    found = await _request(agent, "the first after a start", PROBLEMS)
    while (await agent.service.problems.survey(patience_s=60, reads=2 * jobs)).unread:
        pass
    costs_s = []
    for _ in range(times):
        await agent.replica.propose(c.AgentDraining(agent.replica.clock_ms(), AGENT, False))
        began_s = time.process_time()
        found = await _request(agent, "after a change of the run table", PROBLEMS)
        costs_s.append(time.process_time() - began_s)
    print(f"| the median of these, and the least | {statistics.median(costs_s):.3f} s, {min(costs_s):.3f} s | | |")
    return found


async def _year_of_weekdays(agent: Prime, jobs: int) -> None:
    """Add jobs that have succeeded from Monday to Friday for a year. One run of each stands for all its ticks."""
    today = datetime.now(UTC).replace(hour=1, minute=0, second=0, microsecond=0)
    tuesday = today - timedelta(days=today.weekday() + 6)
    first = tuesday - timedelta(weeks=52)
    names = [f"weekdays-{number}" for number in range(jobs)]
    for start in range(0, jobs, BATCH):
        numbers = range(start, min(start + BATCH, jobs))
        specs = [{"path": f"{names[n]}/job.yaml", "yaml": _weekday_job(n, first, tuesday)} for n in numbers]
        await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", {"specs": specs})
    rows = agent.replica.table.rows
    finished = len(rows.finished)
    last_ms = int(tuesday.timestamp() * 1000)
    minutes_ms = [number // FAMILY % 60 * 60_000 for number in range(jobs)]
    ticks = [Tick("p", name, last_ms + minutes_ms[n], rows.jobs["p"][name].spec) for n, name in enumerate(names)]
    for run in await agent.service.scheduled_runs.make(ticks):
        assert isinstance(run, c.SubmitRun), run
        whole_year = replace(run, previous_ms=int(first.timestamp() * 1000) - 1)
        assert (await agent.replica.propose(whole_year)).ok
    await agent.until(lambda: len(rows.finished) == finished + jobs)
    await agent.replica.history_settled()
    await agent.service.stale.catch_up()


def _weekday_job(number: int, first: datetime, last: datetime) -> str:
    """Return a job with gaps. Of every five, the first is read by the others."""
    minute, place = number // FAMILY % 60, number % FAMILY
    dates = f'start_date: "{first:%F}", end_date: "{last:%F}"'
    return (
        job_yaml(f"weekdays-{number}")
        + "  window: {size: 24h, truncate_to: d}\n"
        + f'schedule: {{{dates}, interval: "{minute} 1 * * MON-FRI"}}\n'
        + "behavior: {catch_up: true, needs_ticks: all}\n"
        + (after(f"weekdays-{number - place}") if place else "")
    )


async def _outage(agent: Prime, jobs: int) -> None:
    for first in range(0, jobs, BATCH):
        specs = [{"path": f"{n}/job.yaml", "yaml": _job(n)} for n in range(first, min(first + BATCH, jobs))]
        await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", {"specs": specs})
    applied = agent.replica.table.rows.jobs["p"]
    for day in range(2):  # all at once: the leader would catch up only a few jobs at a time
        ticks = [Tick("p", f"job-{n}", _tick_ms(n, day), applied[f"job-{n}"].spec) for n in range(jobs)]
        for first in range(0, jobs, BATCH):
            runs = await agent.service.scheduled_runs.make(ticks[first : first + BATCH])
            await asyncio.gather(*(_submit(agent, run) for run in runs))
    rows, failing = agent.replica.table.rows, len(range(0, jobs, FAMILY))
    await agent.until(lambda: (len(rows.finished), len(rows.runs)) == (2 * failing, 2 * (jobs - failing)))
    await agent.replica.history_settled()


async def _submit(agent: Prime, run: c.SubmitRun | Refusal) -> None:
    assert isinstance(run, c.SubmitRun), run
    origin = Origin.REPLAY if agent.replica.table.rows.schedules[f"p/{run.job}"].terms.supersedes else run.origin
    assert (await agent.replica.propose(replace(run, origin=origin, previous_ms=run.scheduled_at_ms - DAY_MS))).ok


def _tick_ms(number: int, day: int) -> int:
    return FIRST_MS + day * DAY_MS + number // FAMILY % 60 * 60_000


def _job(number: int) -> str:
    minute, place = number // FAMILY % 60, number % FAMILY
    line = f"{{{{ .DEND }}}} ERROR: cannot write shop.table_{number}: connection refused"
    has_build = number // FAMILY % 2 == 0
    behavior = DEADLINE if place == FAMILY - 1 else BUILD if has_build and place == 1 else CATCH_UP
    return (
        job_yaml(f"job-{number}", MOCK_EXIT_CODE="2", MOCK_ERRORS=line)
        + "  window: {size: 24h}\n"
        + f'schedule: {{start_date: "2024-01-01", end_date: "2024-01-03", interval: "{minute} 1 * * *"}}\n'
        + behavior
        + (after(f"job-{number - place + (has_build and place > 1)}") if place else "")
    )


async def _request(agent: Prime, what: str, path: str, sent: object = None) -> Any:
    """Send a request and print its cost. A stall is CPU time of the loop's thread, so other processes do not count.

    A full collection by Python visits all objects of the agent, whichever work has set it off. It is shown apart.
    """
    stall_s = 0.0
    collections_s: list[float] = []

    def collecting(phase: str, info: dict[str, int]) -> None:
        if info["generation"] == 2 and threading.current_thread() is threading.main_thread():
            collections_s.append(time.thread_time() - (collections_s.pop() if phase == "stop" else 0))

    async def watch() -> None:
        nonlocal stall_s
        while True:
            before_s = time.thread_time() - sum(collections_s)
            await asyncio.sleep(0.001)
            stall_s = max(stall_s, time.thread_time() - sum(collections_s) - before_s)

    gc.callbacks.append(collecting)
    watcher, began_s = asyncio.create_task(watch()), time.process_time()
    async with agent.client.request("GET" if sent is None else "POST", path, json=sent) as response:
        assert response.ok, await response.text()
        found = await response.json() if path != "/metrics" else await response.read()
    took_s = time.process_time() - began_s
    await asyncio.sleep(0.002)  # for the watcher's last look
    watcher.cancel()
    gc.callbacks.remove(collecting)
    collected = ", ".join(f"{1000 * each_s:.0f} ms" for each_s in collections_s) or "none"
    print(f"| {what} | {took_s:.2f} s | {1000 * stall_s:.0f} ms | {collected} |", flush=True)
    return found


if __name__ == "__main__":
    main()
