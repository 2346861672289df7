"""Schedules on three real agents whose leader is killed again and again: every tick has exactly one run.

`make soak` does this for half an hour with 200 jobs, backups and the mirror. It never kills the first agent, and
reports that agent's memory, open files and disk for each quarter of the run. The agents' logs stay in `.venv/soak`.
"""

from __future__ import annotations

import logging
import os
import random
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest

from agent.client.client import path
from tests.cli.terminal import prime
from tests.e2e.cluster import Cluster, Member, carry_out
from tests.e2e.resource_usage import quarterly_reports
from tests.framework.effort import effort
from tests.framework.waiting import WAIT_S, until
from tests.store.mirrors import query

pytestmark = pytest.mark.failover


IS_SOAK = "SOAK" in os.environ
SECONDS = int(os.environ.get("SOAK", effort(short=26, long=40)))
JOBS = int(os.environ.get("SCHEDULES", "200")) if IS_SOAK else 12
KILL_EVERY_S = 40 if IS_SOAK else 12
BACKUP_EVERY_S = max(5, SECONDS // 24)
BACKUPS_KEPT = 3
AWAY_S = 8  # a killed agent
INTERVALS_S = (5, 6, 10, 15, 20, 30, 45, 60)  # parts of a day, so the ticks are their multiples
CALM_S = 2.0  # after a new leader was seen, until it has given what was due meanwhile
LATE_S = float(os.environ.get("LATE", "1")) if IS_SOAK else 5.0  # the 99th percentile; CI runs other tests meanwhile
JOB = """
version: 3
name: {name}
owner: tests
schedule: {{start_date: "2026-01-01", interval: "@every {every}s"}}
behavior: {{catch_up: {catch_up}}}
task: {{name: shell, config: {{SCRIPT: ":"}}}}
"""

log = logging.getLogger(__name__)


@pytest.mark.timeout(300 + 2 * SECONDS)
def test_every_tick_has_one_run_whoever_leads_s1(tmp_path: Path) -> None:
    chance = random.Random(1)
    every = {f"job{number}": chance.choice(INTERVALS_S) for number in range(JOBS)}
    with _cluster(tmp_path) as three:
        for catch_up in ("false", "true"):  # so that they begin now, not in January
            texts = {name: JOB.format(name=name, every=every[name], catch_up=catch_up) for name in every}
            specs = [{"path": f"{name}/job.yaml", "yaml": text} for name, text in texts.items()]
            three.client().post(path("projects", "p", "namespaces", "n", "jobs"), {"specs": specs}, key="apply")
        begun_s = time.time()
        elections = _soak(three) if IS_SOAK else _kill_leaders(three)
        ended_s = time.time()
        body = {"jobs": list(every), "reason": "the end"}
        carry_out(three.client(), path("projects", "p", "schedules", "disable"), body)
        runs = until(lambda: _ended(three), "all runs have ended", WAIT_S + SECONDS / 10)
        if IS_SOAK:
            _check_mirror(three, runs)
            _check_backups(three, ended_s)
    ticks: defaultdict[str, list[float]] = defaultdict(list)
    late = []
    for run in runs:
        due_s, made_s = (datetime.fromisoformat(run[key]).timestamp() for key in ("scheduled_at", "created_at"))
        ticks[run["job"]].append(due_s)
        if not any(start_s - LATE_S <= due_s <= end_s for start_s, end_s in elections):
            late.append(made_s - due_s)
    late.sort()
    p99 = late[int(0.99 * len(late))]
    log.warning("%d ticks, %d elections, lateness p99 %.3f s, max %.3f s", len(runs), len(elections), p99, late[-1])
    for name, step_s in every.items():
        found = Counter(ticks[name])
        assert set(found.values()) <= {1}, f"{name}: a tick has two runs"
        assert all(tick % step_s == 0 for tick in found), f"{name}: a run without a tick"
        first = int(begun_s // step_s + 1) * step_s
        missing = set(range(first, int(ended_s - LATE_S), step_s)) - found.keys()
        assert not missing, f"{name}: a tick has no run"
    assert p99 < LATE_S


@contextmanager
def _cluster(root: Path) -> Iterator[Cluster]:
    three = Cluster(root, short_leases=True)
    if IS_SOAK:
        (root / "backups").mkdir()
        for member in three.members:
            member.options += ("--database", _database(three), "--backup-to", str(root / "backups"))
            member.options += ("--backup-every", f"{BACKUP_EVERY_S}s", "--backup-keep", str(BACKUPS_KEPT))
    try:
        three.start()
        yield three
    finally:
        three.stop()


def _database(three: Cluster) -> str:
    return f"sqlite:///{three.root}/mirror.db"


def _soak(three: Cluster) -> list[tuple[float, float]]:
    survivor = three.members[0]
    with quarterly_reports(survivor, SECONDS):
        return _kill_leaders(three, survivor)


def _check_mirror(three: Cluster, runs: list[dict[str, Any]]) -> None:
    states = {run["id"]: run["state"] for run in runs}
    until(lambda: dict(query(_database(three), "SELECT run_id, state FROM prime_runs")) == states, "all are mirrored")
    assert query(_database(three), "SELECT * FROM prime_gaps") == []


def _check_backups(three: Cluster, ended_s: float) -> None:
    """Check that backups continued to the end, that old ones were deleted, and that the newest one is intact."""

    def is_recent() -> bool:
        backup = three.leader().cluster()["backup"]
        return backup["age"] is not None and time.time() - backup["age"] > ended_s - BACKUP_EVERY_S

    store = three.root / "backups"
    until(is_recent, "the last backup is recent", WAIT_S + BACKUP_EVERY_S)
    until(lambda: len(list(store.rglob("*.snapshot"))) <= BACKUPS_KEPT + 1, "old backups are deleted")
    inspected = prime("cluster", "snapshot", "inspect", store, "--newest")
    assert (inspected.code, inspected.err) == (0, "")
    logged = "".join(member.text for member in three.members)
    saved, abandoned = logged.count("backup saved"), logged.count("an abandoned backup")
    print(f"backups: {saved} saved, {abandoned} abandoned")  # noqa: T201  pytest hides the log of a passing test


def _kill_leaders(three: Cluster, survivor: Member | None = None) -> list[tuple[float, float]]:
    """Kill the leader now and then, and start it again. A leading survivor hands over first. Return when nobody led."""
    elections = []
    end_s = time.time() + SECONDS
    while time.time() + KILL_EVERY_S < end_s:
        time.sleep(KILL_EVERY_S - AWAY_S)
        victim = three.leader()
        start_s = time.time()
        if victim is survivor:
            victim = three.others(survivor)[0]
            three.transfer(victim, through=survivor)
        name = victim.id
        victim.kill()
        three.leader(but=name)
        elections.append((start_s, time.time() + CALM_S))
        time.sleep(max(0.0, AWAY_S - (time.time() - start_s)))
        victim.start()
    time.sleep(max(0.0, end_s - time.time()))
    return elections


def _ended(three: Cluster) -> list[dict[str, Any]] | None:
    """All runs, once none is unfinished."""
    runs: list[dict[str, Any]] = []
    cursor = None
    while True:
        page = three.client().get("/api/v1/runs", limit=1000, cursor=cursor)
        runs += page["runs"]
        cursor = page["next_cursor"]
        if cursor is None:
            return runs if all(run["state"] == "success" for run in runs) else None
