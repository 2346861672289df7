"""When logs are removed, from their folders and from the pack alike (P12)."""

from __future__ import annotations

import asyncio
import os
import random
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest

from agent.maintenance import log_sweep
from agent.maintenance.log_sweep import LogSweep
from agent.store import logs as log_store
from agent.store.logs import LogRef, LogStore, Usage
from agent.store.packs import log_pack
from tests.framework.logs import read, texts, write

DAY_MS = 24 * 3600 * 1000
NO_LIMIT = Usage(sys.maxsize, sys.maxsize)


@dataclass
class Jobs:
    """The job of a run is the first letter of its id."""

    periods: dict[str, int] = field(default_factory=dict)

    async def with_jobs(self, logs: Sequence[LogRef]) -> list[LogRef]:
        return [replace(log, job=log.run_id[0]) for log in logs]

    async def by_job(self, jobs: set[str]) -> dict[str, int]:
        return {job: self.periods[job] for job in jobs & self.periods.keys()}


@pytest.fixture(params=["folders", "packed", "large"])
def store(tmp_path: Path, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> LogStore:
    monkeypatch.setattr(log_sweep, "BATCH", 2)
    monkeypatch.setattr(log_pack, "PAGE_ROWS", 2)
    if request.param == "large":
        monkeypatch.setattr(log_store, "SMALL_BYTES", 0)
    store = LogStore(tmp_path / "logs")
    if request.param == "folders":  # as before the packer has reached them
        monkeypatch.setattr(store, "_pack_all", lambda _logs: None)
    return store


def swept(
    store: LogStore,
    now_ms: int,
    keep_ms: int = 2**60,
    limit: Usage = NO_LIMIT,
    *,
    periods: dict[str, int] | None = None,
    active: Callable[[str, str, int], bool] = lambda *_key: False,
    may_go: Callable[[LogRef], bool] = lambda _log: True,
) -> list[str]:
    """Pack and sweep, and return the runs of the removed logs."""
    noted: list[LogRef] = []
    sweep = LogSweep(store, Jobs(periods or {}), active, may_go, lambda logs, _reason: noted.extend(logs))
    asyncio.run(store.pack(Jobs().with_jobs))
    asyncio.run(sweep.run(now_ms, keep_ms, limit))
    assert sweep.removed == len(noted)
    assert all(read(store, *log.key) == [] for log in noted)
    return [log.run_id for log in noted]


def noise(day: int) -> str:
    return random.Random(day).randbytes(40_000).hex()


def test_a_sweep_removes_whole_attempts_by_age(store: LogStore) -> None:
    write(store, "old", run="OLD", at_ms=DAY_MS)
    write(store, "young", run="OLD", attempt=2, at_ms=10 * DAY_MS)
    assert swept(store, 12 * DAY_MS, 10 * DAY_MS) == ["OLD"]
    assert texts(read(store, "OLD", "task", 2)) == ["young"]


def test_a_job_has_its_own_period_and_only_logs_that_are_due_are_looked_at(store: LogStore) -> None:
    for run in (f"{job}{day}" for job in "abc" for day in range(1, 6)):
        write(store, "x", run=run, at_ms=int(run[1]) * DAY_MS)
    seen: list[str] = []
    periods = {"a": DAY_MS, "c": 99 * DAY_MS}
    gone = swept(store, 6 * DAY_MS, 4 * DAY_MS, periods=periods, active=lambda run, *_: bool(seen.append(run)))  # type: ignore[func-returns-value]
    assert sorted(gone) == sorted(seen) == ["a1", "a2", "a3", "a4", "b1"]


def test_a_sweep_removes_the_oldest_until_the_rest_fits(store: LogStore) -> None:
    for day in (3, 1, 5, 2, 4):
        write(store, noise(day), run=f"RUN{day}", at_ms=day * DAY_MS)
    assert swept(store, 6 * DAY_MS) == []
    limit = replace(NO_LIMIT, bytes=store.usage.bytes // 2 + 10_000)
    assert swept(store, 6 * DAY_MS, limit=limit) == ["RUN1", "RUN2", "RUN3"]
    assert 0 < store.usage.bytes <= limit.bytes
    assert swept(store, 6 * DAY_MS, limit=limit) == []


def test_the_limit_of_inodes_removes_only_logs_that_have_some(store: LogStore, request: pytest.FixtureRequest) -> None:
    for day in (1, 2, 3):
        write(store, "x", run=f"RUN{day}", at_ms=day * DAY_MS)
    gone = swept(store, 4 * DAY_MS, limit=replace(NO_LIMIT, inodes=5))
    in_rows = request.node.callspec.params["store"] == "packed"
    assert (gone, store.usage.inodes) == (([], 0) if in_rows else (["RUN1", "RUN2"], 4))


def test_what_is_still_written_or_not_archived_is_never_swept(store: LogStore) -> None:
    for day in (1, 2, 3, 4):
        write(store, "x", run=f"RUN{day}", at_ms=day * DAY_MS)
    kept = {"active": lambda run, *_: run == "RUN1", "may_go": lambda log: log.run_id not in ("RUN2", "RUN3")}
    assert swept(store, 99 * DAY_MS, DAY_MS, Usage(0, 0), **kept) == ["RUN4"]  # type: ignore[arg-type]
    assert asyncio.run(store.count()) == 3


def test_empty_folders_go_after_a_while_and_what_is_no_log_is_left_alone(store: LogStore, tmp_path: Path) -> None:
    root = tmp_path / "logs"
    write(store, "x", at_ms=DAY_MS)
    strange = [root / "OTHER" / "task" / name for name in ("007", "x", "0")]
    for path in (*strange, root / "YOUNG" / "task", root / "OLD"):
        path.mkdir(parents=True)
    os.utime(root / "OLD", ns=(0, 0))
    (root / "OTHER" / "task" / "5").write_text("no folder")
    store.directory("BARE", "task", 1).mkdir(parents=True)  # an attempt that has not written yet: as old as its folder
    assert swept(store, (root / "BARE").stat().st_mtime_ns // 10**6, DAY_MS) == ["RUN"]
    assert not [*root.rglob("RUN"), *root.glob("OLD")]
    assert all(path.is_dir() for path in (*strange, root / "YOUNG" / "task"))


def test_sweeping_where_there_are_no_logs_yet_does_nothing(store: LogStore) -> None:
    assert swept(store, 0) == []
    assert store.usage == Usage(0, 0)


def test_a_segment_deleted_while_it_is_measured_is_passed_over(store: LogStore) -> None:
    write(store, "x", at_ms=DAY_MS)
    (store.directory("RUN", "task", 1) / "000002.log").symlink_to("gone")  # stat says: no such file
    assert swept(store, DAY_MS) == []


def test_a_log_that_is_not_archived_is_counted_once(store: LogStore) -> None:
    for day in (1, 2, 9):
        write(store, "x", run=f"RUN{day}", at_ms=day * DAY_MS)
    asyncio.run(store.pack(Jobs().with_jobs))
    asked: list[LogRef] = []
    sweep = LogSweep(store, Jobs(), lambda *_key: False, lambda log: asked.append(log) is not None)  # type: ignore[func-returns-value]
    asyncio.run(sweep.run(10 * DAY_MS, 5 * DAY_MS, Usage(0, 0)))
    assert (len(asked), sweep.held, sweep.held_bytes) == (3, 3, sum(log.size for log in asked))
