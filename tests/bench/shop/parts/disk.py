"""The disk that a finished run takes, and what kept logs cost a scrape and a sweep."""

from __future__ import annotations

import statistics
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from typing import Final

from tests.bench.shop import project
from tests.bench.shop.bench import Bench, Release, Row, note, ratio
from tests.bench.shop.sites import Agent, Site, until
from tests.bench.shop.usage import cpu_s, space

PARTS: Final = ("history.db", "blobs", "logs")
JOBS: Final = 50  # of the shop; a tenth of them has no upstream


def measure(bench: Bench) -> Iterator[Row]:
    """Measure with a tenth as many runs, and six times as many logs, as the project has jobs."""
    releases = [bench.current] if bench.baseline is None else [bench.current, bench.baseline]
    with ThreadPoolExecutor() as pool:  # most of the time is spent waiting for the first sweep
        aged = pool.submit(_aged, bench, 6 * bench.jobs)
        sizes = [*pool.map(lambda release: _finished_runs(bench, release, bench.jobs // 10), releases)]
        yield from aged.result()
    now, *before = (f"{size / 1024:.1f} KiB, {inodes:.2f} inodes" for size, inodes in sizes)
    yield Row("disk for a finished run with three instances", now, "".join(f"against {text}" for text in before))


def _finished_runs(bench: Bench, release: Release, runs: int) -> tuple[float, float]:
    """Return bytes and inodes for each run. Every run has another window, so none shares its rendered files."""
    with Site(bench, release) as site:
        project.generate(site.project, JOBS)
        (agent,) = site.found()
        site.cli("plugin", "apply", agent=agent)
        site.cli("job", "apply", agent=agent)
        agent.stop()
        before = [space(agent.data / part) for part in PARTS]
        agent.start().ready()

        def run(number: int) -> None:
            at = datetime(2025, 1, 1, tzinfo=UTC) + timedelta(hours=number)
            path = f"/projects/shop/jobs/raw.t{number % (JOBS // 10)}/runs"
            ended = agent.wait(agent.api(path, {"scheduled_at": at.isoformat()})["run"]["id"])
            assert (ended["state"], len(ended["instances"])) == ("success", 3), ended

        with ThreadPoolExecutor(8) as pool:
            list(pool.map(run, range(runs)))
        _restart(agent)
        _swept(agent)  # a minute after the start: the logs are packed, and the index of blobs is complete
        agent.stop()
        after = [space(agent.data / part) for part in PARTS]
    sizes = [(new.disk_bytes - old.disk_bytes) / runs for old, new in zip(before, after, strict=True)]
    note(f"{release.name}: bytes for each of {runs} runs", **dict(zip(PARTS, map(round, sizes), strict=True)))
    return sum(sizes), (sum(new.inodes for new in after) - sum(old.inodes for old in before)) / runs


def _aged(bench: Bench, logs: int) -> list[Row]:
    """Copy the log of one attempt, as if an earlier release had kept so many."""
    with Site(bench) as site:
        (agent,) = site.found()
        agent.put_jobs(project.job("one", "echo done"))
        agent.wait(agent.submit("one"))
        text = next((agent.data / "logs").rglob("*.log")).read_text()
        scrape_ms, sweep_ms = _scrape_and_sweep(agent, "1 log")
        agent.stop()
        names = (f"{number // 3:016d}/step{number % 3}/1/000001.log" for number in range(logs))
        project.write(agent.data / "logs", dict.fromkeys(names, text))
        agent.start().ready()
        with agent.measured(f"packing {logs} logs, once"):
            until(lambda: not any((agent.data / "logs").glob("0*")), "the logs to be packed", 1200, pause_s=2)
        aged_scrape_ms, aged_sweep_ms = _scrape_and_sweep(agent, f"{logs} logs")
    return [
        ratio(f"`/metrics` with {logs:,} logs, against none", aged_scrape_ms, scrape_ms, "ms"),
        ratio(f"the minute with the sweep, with {logs:,} logs, against none", aged_sweep_ms, sweep_ms, "ms"),
    ]


def _scrape_and_sweep(agent: Agent, what: str) -> tuple[float, float]:
    """Restart, and return the mean milliseconds of ten scrapes, and those until the first sweep has ended."""
    _restart(agent)
    took_s = []
    for _ in range(10):
        before_s = cpu_s(agent.pid)
        agent.raw("/metrics")
        took_s.append(cpu_s(agent.pid) - before_s)
    with agent.measured(f"until the sweep, {what}") as cost:
        _swept(agent)
    return 1000 * statistics.mean(took_s), 1000 * cost.cpu_s


def _restart(agent: Agent) -> None:
    agent.stop()
    agent.log.unlink()
    agent.start().ready()


def _swept(agent: Agent) -> None:
    until(lambda: " swept " in agent.log.read_text(), "the first sweep", pause_s=1)
