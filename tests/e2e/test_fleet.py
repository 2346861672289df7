"""A cluster grows during a backfill, loses its leader and a third of its workers, and shrinks again (P1, P3, P6, P7).

`LONG=1` runs it with 30 agents.
"""

import fcntl
import json
import os
import signal
from collections import Counter
from datetime import date, timedelta

import pytest
import urllib3

from agent.client.client import path
from tests.e2e.cluster import roles, run_list
from tests.e2e.fleet import running
from tests.framework.effort import effort
from tests.framework.waiting import WAIT_S, until

WORKERS = effort(short=6, long=27)  # more than five, so that they take turns
AGENTS = 3 + WORKERS
DAYS = [str(date(2024, 1, 1) + timedelta(number)) for number in range(effort(short=4, long=6) * AGENTS)]
SLOTS = 4  # the backfill's share of the surviving slots must hold one task for each agent
LOOK_S = 0.3
SCRIPT = """
cd {folder}
day=${{DSTART%T*}}
exec 9> $day.lock
flock -n 9 || echo $day >> overlaps
echo $day >> starts
flock -s $day.gate true
echo $day >> ends
"""


class Backfill:
    """Each task holds a lock on its day for as long as it lives, and runs until the test opens that day's gate."""

    def __init__(self, folder):
        folder.mkdir()
        self._folder = folder
        self._gates = {day: (folder / f"{day}.gate").open("w") for day in DAYS}
        for gate in self._gates.values():
            fcntl.flock(gate, fcntl.LOCK_EX)

    def start(self, client):
        script = SCRIPT.format(folder=self._folder)
        job = {
            "version": 3,
            "name": "load",
            "owner": "me",
            "schedule": {"start_date": DAYS[0], "end_date": "2024-12-31", "interval": "0 2 * * *"},
            "behavior": {"needs_ticks": "all"},
            "task": {"name": "shell", "window": {"size": "1d"}, "config": {"SCRIPT": script}},
        }
        specs = [{"path": "load/job.yaml", "yaml": json.dumps(job)}]
        client.post(path("projects", "p", "namespaces", "n", "jobs"), {"specs": specs}, key="apply")
        request = {"backfill": {"from": DAYS[0], "to": DAYS[-1]}, "parallel": AGENTS}
        client.post("/api/v1/repairs", request, key="backfill")

    def written(self, name):
        file = self._folder / name
        return Counter(file.read_text().split() if file.exists() else ())

    def in_progress(self):
        return self.written("starts").keys() & self._gates.keys()

    def release(self, days):
        for day in days:
            if day in self._gates:
                self._gates.pop(day).close()


def status_with(token, member):
    return urllib3.request("GET", f"{member.url}/api/v1/runs", headers={"Authorization": f"Bearer {token}"}).status


def check_round_robin(leader, workers):
    """Each worker knows at once about a token that was created, and then revoked, through the leader (P6, P8)."""
    for worker in workers:
        created = leader.client().post("/api/v1/tokens", {"name": worker.name, "role": "viewer"})
        assert status_with(created["token"], worker) == 200
        leader.client().delete(path("tokens", worker.name))
        assert status_with(created["token"], worker) == 401


def grow(fleet, backfill):
    until(backfill.in_progress, "the backfill starts")
    fleet.grow_to(WORKERS)
    backfill.release(backfill.in_progress())
    fleet.wait_ready()
    until(lambda: len(backfill.in_progress()) == AGENTS, "the workers get tasks", every_s=LOOK_S)
    backfill.release(backfill.in_progress())
    until(lambda: len(backfill.in_progress()) == AGENTS, "the next days start", every_s=LOOK_S)


def kill(fleet, backfill, leader):
    """Kill the leader and the busiest workers. Their tasks keep running until the watchdogs stop them."""
    tasks = {row["id"]: row["running"] for row in leader.cluster()["agents"]}
    victims = [leader, *sorted(fleet.workers, key=lambda worker: -tasks[worker.id])[: WORKERS // 3]]
    orphans = sum(tasks[victim.id] for victim in victims)
    assert orphans >= WORKERS // 3
    starts = backfill.written("starts").total() + orphans
    for victim in victims:
        victim.kill()
    limit_s = fleet.lease_s + WAIT_S
    until(lambda: backfill.written("starts").total() >= starts, "their tasks move", limit_s, every_s=LOOK_S)


def shrink(fleet, backfill):
    leaving = [worker for worker in fleet.workers if worker.runs]
    for worker in leaving:
        os.kill(worker.pid, signal.SIGTERM)
    backfill.release(DAYS)
    assert [worker.wait_exit() for worker in leaving] == [0] * len(leaving)


@pytest.mark.failover
@pytest.mark.slow
@pytest.mark.timeout(effort(short=240, long=600))
def test_a_backfill_survives_scaling_and_crashes_without_lost_runs_or_overlapping_attempts_p1_p3_p7(tmp_path):
    with running(tmp_path, election_s=effort(short=1, long=3), slots=SLOTS) as fleet:
        backfill = Backfill(tmp_path / "tasks")
        try:
            backfill.start(fleet.client())
            grow(fleet, backfill)
            leader = fleet.leader(among=fleet.voters)
            check_round_robin(leader, fleet.workers)
            kill(fleet, backfill, leader)
            shrink(fleet, backfill)
        finally:
            backfill.release(DAYS)
        survivor = fleet.up[0]
        succeeded = [("success", None)] * len(DAYS)
        until(lambda: list(run_list(survivor).values()) == succeeded, "every day succeeds", every_s=LOOK_S)
        until(lambda: roles(survivor) == Counter(leader=1, follower=2), "only the voters remain")
    assert backfill.written("ends") == Counter(DAYS)
    assert not backfill.written("overlaps")
