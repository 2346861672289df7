"""Executors of a third party, found by their entry points: the work of one nobody can end but its agent, that of the
other is on no host, and another agent goes on with it (P3).
"""

from __future__ import annotations

from pathlib import Path

import pytest

from agent.client.client import Refused, path
from tests.e2e.cluster import SHORTER_TERMS, ask, carry_out, cluster, submit, wait_final
from tests.framework.waiting import until

pytestmark = [pytest.mark.failover, pytest.mark.timeout(240)]

OUTSIDE = """
from executors.mock import MockExecutor


class Outside(MockExecutor):
    kind = "outside"
    fenceable = False


def create(settings):
    return Outside()
"""
SHARED = """
import asyncio, os, time
from pathlib import Path

from executors.base import LogLine, Outcome, Started, Stream
from executors.errors import StartRefused

NEVER = "never"


class Shared:
    '''A folder: who makes the file of a name first decides about it. Work ends when somebody says how.'''

    kind, fenceable, captures_logs, start_window_s, absence_is_proof = "shared", False, False, 10.0, True

    def __init__(self):
        self.root = Path(os.environ["SHARED_ENGINE"])
        self.engine_id = str(self.root)

    async def nothing(self, *_arguments):
        return None

    open = fetch = remove = callback_host = close = nothing

    def decide(self, name, text):
        own = self.root / f"{name}.{os.getpid()}"
        own.write_text(text)
        try:
            os.link(own, self.root / name)
        except FileExistsError:
            pass
        own.unlink()

    async def attach(self, name, directory):
        file = self.root / name
        known = file.read_text() if file.exists() else NEVER
        return None if known == NEVER else Started(name, int(known))

    async def start(self, spec):
        self.decide(spec.name, str(time.time_ns() // 10**6))
        started = await self.attach(spec.name, spec.directory)
        if started is None:
            raise StartRefused(spec.name)
        return started

    async def adopt(self, name, directory, facts):
        self.decide(name, NEVER)
        return await self.attach(name, directory)

    async def wait(self, name, directory):
        end = self.root / f"{name}.end"
        while not end.exists():
            await asyncio.sleep(0.05)
        code = int(end.read_text())
        return Outcome(code, "exit_code" if code else None)

    async def stop(self, name, directory, grace_s):
        self.decide(name, NEVER)
        self.decide(f"{name}.end", "143")

    async def logs(self, name, directory, since_ns=0, *, follow=False):
        if since_ns <= 1:
            yield LogLine(1, Stream.STDOUT, b"it runs")
        if follow:
            await self.wait(name, directory)

    async def list_names(self, labels):
        return frozenset()


def create(settings):
    return Shared()
"""
JOB = """
version: 2
name: {executor}-job
owner: tests
task:
  name: container
  executor: {executor}
  config: {{IMAGE: none, MOCK_DURATION_MS: gate}}
"""


@pytest.fixture
def installed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A distribution with both, which agents find that are started from now on. Returns the shared engine's folder."""
    site = tmp_path / "site"
    about = site / "outside-1.dist-info"
    about.mkdir(parents=True)
    (site / "outside.py").write_text(OUTSIDE)
    (site / "shared.py").write_text(SHARED)
    (about / "METADATA").write_text("Metadata-Version: 2.1\nName: outside\nVersion: 1\n")
    (about / "entry_points.txt").write_text("[prime.executors]\noutside = outside:create\nshared = shared:create\n")
    monkeypatch.setenv("PYTHONPATH", str(site))
    engine = tmp_path / "engine"
    engine.mkdir()
    monkeypatch.setenv("SHARED_ENGINE", str(engine))
    return engine


def test_lost_work_is_taken_over_where_it_is_on_no_host_and_unknown_where_it_cannot_be_fenced_p3(
    tmp_path: Path, installed: Path
) -> None:
    with cluster(tmp_path, short_leases=True) as three:
        for one in three.members:
            one.stop()
            one.options = (*one.options, "--executors", "outside,shared,process")
        three.start()
        three.client().put("/api/v1/cluster/leases", SHORTER_TERMS)
        specs = [{"path": f"{one}/job.yaml", "yaml": JOB.format(executor=one)} for one in ("outside", "shared")]
        three.client().post(path("projects", "p", "namespaces", "n", "jobs"), {"specs": specs}, key="apply")
        run_id = submit(three.client(), "outside-job", "far-1")
        shared = [submit(three.client(), "shared-job", f"shared-{number}") for number in range(5)]
        for each in (run_id, *shared):
            three.members[0].wait_state(each, "container", ["running"])
        (attempt,) = three.members[0].run(run_id)["instances"][0]["attempts"]
        owner = next(one for one in three.members if one.id == attempt["agent"])
        first = {pod: three.members[0].run(pod)["instances"][0]["attempts"][0]["agent"] for pod in shared}
        owner.kill()
        left = three.others(owner)
        until(lambda: left[0].run(run_id)["instances"][0]["state"] == "unknown", "its agent is lost")
        explained = three.client(left).get(path("runs", run_id, "explain"))["explanations"]
        assert "the executor outside cannot be fenced" in explained[0]["why"]
        with pytest.raises(Refused) as refusal:
            three.client(left).post(path("runs", run_id, "cancel"), {})
        assert refusal.value.code == "not_proven_stopped"
        carry_out(three.client(left), path("runs", run_id, "cancel"), {"assume_stopped": True})
        ended = wait_final(three.client(left), run_id)
        assert ended["state"] == "cancelled"
        assert len(ended["instances"][0]["attempts"]) == 1, "it was not given to another"
        assert owner.id in first.values(), "two of these six are on each"
        for pod in shared:
            (begun,) = [file for file in installed.iterdir() if f"-{pod}-" in file.name]
            (installed / f"{begun.name}.end").write_text("0")
            ended = wait_final(three.client(left), pod)
            (attempt,) = ended["instances"][0]["attempts"]
            assert (attempt["state"], attempt["agent"] == owner.id) == ("success", False)
            assert attempt["earlier_agents"] == ([owner.id] if first[pod] == owner.id else [])
            assert b"it runs" in ask(left[0], "GET", f"/api/v1/runs/{pod}/instances/container/logs").data
