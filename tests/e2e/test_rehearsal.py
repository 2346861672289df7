"""A snapshot is restored beside the cluster that was saved, and takes over only after that has stopped (P2, P3, P5)."""

from __future__ import annotations

import sqlite3
import threading
from collections.abc import Callable, Iterator
from contextlib import closing
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from agent.client.client import Refused, path
from tests.cli.terminal import prime
from tests.e2e.agents import AgentProcess
from tests.e2e.cluster import Cluster
from tests.framework.waiting import until

pytestmark = [pytest.mark.failover, pytest.mark.timeout(240), pytest.mark.slow]

EVERY_SECOND = "schedule: {start_date: '2020-01-01', interval: '@every 1s'}\n"


class Outside:
    """A server for webhooks and dependencies. asked: the paths of its requests."""

    def __init__(self) -> None:
        asked: list[str] = []

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                self.rfile.read(int(self.headers.get("Content-Length", 0)))
                asked.append(self.path)
                self.send_response(200)
                self.end_headers()

            do_POST = do_GET  # noqa: N815 - the name that `http.server` calls

            def log_message(self, *_: object) -> None:
                """Nothing is logged."""

        self.asked, self.server = asked, HTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server.server_port}"


@pytest.fixture
def outside() -> Iterator[Outside]:
    one = Outside()
    with one.server:
        thread = threading.Thread(target=one.server.serve_forever, args=(0.05,))
        thread.start()
        yield one
        one.server.shutdown()
        thread.join()


@pytest.fixture
def copy(tmp_path: Path) -> Iterator[Cluster]:
    """Two agents that do not run yet, with a database."""
    two = Cluster(tmp_path, 2, short_leases=True)
    for member in two.members:
        member.options = (*member.options[:-2], "--database", f"sqlite:///{tmp_path}/mirror.db")
    yield two
    two.stop()


def test_a_paused_copy_does_nothing_until_the_saved_cluster_has_stopped_and_it_is_resumed(
    start_agent: Callable[..., AgentProcess], copy: Cluster, outside: Outside, tmp_path: Path
) -> None:
    ticks, file, (first, second) = tmp_path / "ticks", tmp_path / "saved", copy.members
    live = start_agent("live", "--executors", "process")
    webhook = f"webhook: [{{on: failure, endpoints: [{{url: '{outside.url}/failed'}}]}}]"
    gate = f"dependencies: [{{http: {{name: lake, url: '{outside.url}/gate'}}}}]\n"
    live.apply("gated", "exit 1", behavior=webhook, extra=gate)
    live.apply("plain", f"touch {tmp_path}/ran", behavior=webhook)
    assert prime("--host", live.url, "cluster", "snapshot", "save", file).code == 0
    words = ("cluster", "snapshot", "restore", file, "--data-dir", first.data_dir)
    restore = (*words, "--secret-key", live.data_dir / "secret.key")
    refused = prime(*restore)
    assert (refused.code, "--paused" in refused.err, first.data_dir.exists()) == (2, True, False)
    assert prime(*restore, "--paused").code == 0

    copy.start()
    ticks.touch()
    for agent in (live, first):
        agent.apply("often", f"echo $SCHEDULED_AT >> {ticks}", extra=EVERY_SECOND)
    plain, marked = first.submit("plain"), second.submit("plain")
    accepted = first.client().post(path("projects", "p", "jobs", "gated", "runs"), {"check_dependencies": True})
    gated = accepted["run"]["id"]
    assert prime("--host", first.url, "run", "mark", marked, "failed").code == 0
    assert first.stop() == 0
    copy.heal()
    copy.leader()
    before = len(ticks.read_text().split())
    until(lambda: len(ticks.read_text().split()) >= before + 2, "the saved cluster continues")
    assert (outside.asked, (tmp_path / "ran").exists(), (tmp_path / "mirror.db").exists()) == ([], False, False)
    for member in copy.members:
        assert "PAUSED" in prime("--host", member.url, "cluster", "status").out
        assert "prime cluster resume" in prime("--host", member.url, "run", "explain", plain).out
        assert b"prime_cluster_paused 1" in b"".join(member.client().text("/metrics"))
    with pytest.raises(Refused) as early:
        second.client().post("/api/v1/cluster/resume", {})
    assert (early.value.status, early.value.code) == (409, "saved_cluster_runs")

    live.client().post(path("projects", "p", "schedules", "disable"), {"jobs": ["often"], "reason": "it moves"})
    until(lambda: all(run["finished_at"] for run in live.client().get("/api/v1/runs")["runs"]), "its work has ended")
    assert live.stop() == 0
    before = len(ticks.read_text().split())
    assert prime("--host", second.url, "cluster", "resume", "--assume-stopped").code == 0
    assert [first.wait_final(run_id)["state"] for run_id in (plain, gated)] == ["success", "failed"]
    until(lambda: sorted(outside.asked) == ["/failed", "/failed", "/gate"], "requests are sent")
    until(lambda: len(ticks.read_text().split()) > before, "the schedule continues")
    assert len(set(lines := ticks.read_text().split())) == len(lines)
    until(lambda: marked in mirrored(tmp_path / "mirror.db"), "the database is written")
    assert second.cluster()["paused_since"] is None
    assert "resume the cluster" in prime("--host", second.url, "audit", "list").out


def mirrored(file: Path) -> list[str]:
    """The runs in a database."""
    with closing(sqlite3.connect(file)) as database:
        ready = database.execute("SELECT 1 FROM sqlite_master WHERE name = 'prime_runs'").fetchall()
        return [run_id for (run_id,) in database.execute("SELECT run_id FROM prime_runs")] if ready else []
