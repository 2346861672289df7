"""prime: agents with their defaults and a cluster key, on loopback."""

from __future__ import annotations

import http.client
import itertools
import json
import os
import signal
import statistics
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, Final

from agent.client.client import Client as ApiClient
from agent.client.client import path
from tests.bench.runs.system import SHORT, STAMP, System
from tests.e2e.cluster import Cluster, Member
from tests.framework.times import time_at
from tests.releases.installations import Installation, unpack_earlier

JOB: Final = """\
version: 2
name: {name}
owner: bench
{schedule}task:
  name: {task}
  executor: {executor}
  config:
    {config}
"""
JOBS: Final = path("projects", "p", "namespaces", "n", "jobs")
TICKS_LEAD_S: Final = 45  # before the tick, so that the leader has prepared the runs, as it would in production
PAGE: Final = 1000


class Connection:
    """One connection to one agent."""

    def __init__(self, member: Member) -> None:
        host, _, port = member.url.removeprefix("http://").partition(":")
        self._connection = http.client.HTTPConnection(host, int(port), timeout=60)

    def submit(self, job: str, key: str) -> str:
        """See `system.Client`."""
        run: str = self._ask("POST", path("projects", "p", "jobs", job, "runs"), key)["run"]["id"]
        return run

    def wait(self, run: str) -> None:
        """See `system.Client`."""
        while (found := self._ask("GET", f"{path('runs', run, 'wait')}?timeout=20")["run"])["finished_at"] is None:
            pass
        assert found["state"] == "success", found

    def _ask(self, method: str, url: str, key: str = "") -> Any:
        headers = {"Content-Type": "application/json", "Idempotency-Key": key} if key else {}
        self._connection.request(method, url, b"{}" if key else None, headers)
        response = self._connection.getresponse()
        text = response.read()
        assert response.status < 400, text
        return json.loads(text)


class Prime(System):
    """A cluster of some agents."""

    def __init__(self, folder: Path, agents: int) -> None:
        super().__init__(folder)
        self.name = f"prime, {agents} agent{'s' if agents > 1 else ''}"
        self.how = "fsync, CURVE between agents"
        self.cluster = Cluster(folder, agents, failover=True)  # with the default settings
        for member in self.cluster.members:
            member.prefix = ["/usr/bin/env"]  # a process of its own, as users start it
            member.options = (*member.options, "--executors", "process,mock", "--log-level", "warning")
            member.options += ("--keep-ended", "1s")  # so that the CPU time has the removal of each attempt
        self._next = itertools.cycle(self.cluster.members)

    def start(self) -> None:
        """See `System`."""
        self.cluster.start()
        for name in (SHORT, STAMP):
            config = f"SCRIPT: {json.dumps(self.commands[name])}"
            apply(
                self.cluster.client(),
                JOB.format(name=name, schedule="", task="shell", executor="process", config=config),
            )

    def stop(self) -> None:
        """See `System`."""
        self.cluster.stop()

    def client(self) -> Connection:
        """See `System`. The clients are spread over the agents."""
        return Connection(next(self._next))

    def servers(self) -> list[int]:
        """See `System`."""
        return [member.pid for member in self.cluster.up]


class Release(Prime):
    """One agent of an earlier commit."""

    def __init__(self, folder: Path, commit: str) -> None:
        super().__init__(folder, 1)
        self.name = f"prime at {commit}, 1 agent"
        packages = folder / "packages"
        packages.mkdir()
        installation = Installation(unpack_earlier(packages, commit))
        self.cluster.members[0].prefix = installation.prefix()


def apply(client: ApiClient, *jobs: str) -> None:
    """Apply jobs."""
    client.post(JOBS, {"specs": [{"path": f"{number}/job.yaml", "yaml": job} for number, job in enumerate(jobs)]})


def ticks_per_s(prime: Prime, jobs: int) -> float:
    """Let many jobs be due in the same second, and return how many of their runs were accepted in a second."""
    client = prime.cluster.client()
    begin_s = time.monotonic()
    apply(client, *_due(datetime.now(UTC) + timedelta(days=1), jobs))  # how long it takes
    at = datetime.now(UTC) + timedelta(seconds=time.monotonic() - begin_s + TICKS_LEAD_S + 60)
    at = at.replace(second=0, microsecond=0)
    apply(client, *_due(at, jobs))
    time.sleep(max(0.0, (at - datetime.now(UTC)).total_seconds()))
    accepted: list[datetime] = []
    while len(accepted) < jobs:
        time.sleep(1)  # each look at the list costs the agents time
        accepted = _accepted(client, at)
    return jobs / (max(accepted) - at).total_seconds()


def _due(at: datetime, jobs: int) -> list[str]:
    schedule = f'schedule: {{start_date: 2026-01-01, interval: "{at.minute} {at.hour} * * *"}}\n'
    values = {"schedule": schedule, "task": "container", "executor": "mock", "config": "IMAGE: none"}
    return [JOB.format(name=f"due-{number}", **values) for number in range(jobs)]


def _accepted(client: ApiClient, since: datetime) -> list[datetime]:
    """Return when each scheduled run was accepted."""
    found, cursor = list[datetime](), None
    while True:
        page = client.get("/api/v1/runs", origin="schedule", since=since.isoformat(), limit=PAGE, cursor=cursor)
        found += [time_at(run, "created_at") for run in page["runs"]]
        cursor = page.get("next_cursor")
        if not cursor:
            return found


def failover_ms(prime: Prime, times: int = 5) -> tuple[float, float]:
    """Kill the leader, and return the time until another agent has accepted a run: median and maximum."""
    took_ms, cluster = [], prime.cluster
    for number in range(times):
        leader = cluster.leader()
        client = ApiClient([cluster.others(leader)[0].url], "bench")
        os.kill(leader.pid, signal.SIGKILL)
        begin_s = time.monotonic()
        client.post(path("projects", "p", "jobs", SHORT, "runs"), {}, key=f"failover {number} {begin_s}")
        took_ms.append(1000 * (time.monotonic() - begin_s))
        leader.wait_exit()
        leader.start()
        cluster.wait_ready()
    return statistics.median(took_ms), max(took_ms)
