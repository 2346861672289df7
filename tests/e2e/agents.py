"""Real agents as processes of their own, for tests that start, ask and kill them."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from agent.client.client import Client, Unreachable, path
from executors import procfs
from executors.local.process_records import Record, load
from executors.process_state import EXIT, RECORD
from tests.e2e import preloaded
from tests.e2e.preloaded import Forked
from tests.framework.waiting import pauses, until
from tests.project.trees import lib

READY_S = 90.0  # an agent is there in a second where the machine has nothing else to do
PROGRAM = [sys.executable, "-m", "agent.cli.main"]
EQUAL_TASKS = {"PRIME_TASK_NICE": "0"}  # so that the other tests do not starve the tasks of this one
SLOW_ELECTIONS = {"PRIME_ELECTION_TIME": "3s"}  # so that a stall of two seconds elects no other leader
JOB = """
version: 2
name: {name}
owner: tests
behavior: {{retry: {{count: 0}}}}
task:
  name: shell
  window: {{size: 24h, offset: "0", truncate_to: d}}
  config:
    SCRIPT: |
{script}
"""


class AgentProcess:
    """One agent on a data directory. `start` may be called again after `kill` or `stop`."""

    def __init__(self, data_dir: Path, *options: str, environment: Mapping[str, str] | None = None) -> None:
        self.data_dir = data_dir
        self.log = data_dir.parent / f"{data_dir.name}.log"
        self.prefix: list[str] = []  # what its command is given to
        self.token = ""  # that its clients send
        self._options = options
        self._environment = {**os.environ, **EQUAL_TASKS, **(environment or {})}
        self._process: subprocess.Popen[bytes] | Forked | None = None

    def start(self, *, wait: bool = True) -> None:
        """Start it, and wait until it takes work."""
        (self.data_dir / "agent.json").unlink(missing_ok=True)
        own = ("--http", "127.0.0.1:0", "--bind", "127.0.0.1:0", *self._options)
        arguments = ["agent", "start", "--data-dir", str(self.data_dir), *own]
        with self.log.open("ab") as log:
            if self.prefix:
                command = [*self.prefix, *PROGRAM, *arguments]
                self._process = subprocess.Popen(
                    command, stdout=log, stderr=log, env=self._environment, cwd=self.data_dir.parent
                )
            else:
                self._process = preloaded.start(arguments, log, self._environment, self.data_dir.parent)
        if wait:
            try:
                self.wait_ready()
            except BaseException:
                self.kill()  # no fixture ends what did not start
                raise

    def use_short_leases(self) -> None:
        """Found its cluster with leases of 10 s, for a test in which a run may be assigned to an agent that is down.

        Call it before the first start. On a busy machine a restart can take longer, and then costs the agent's tasks.
        """
        self._environment["PRIME_LEASE_TTL"] = "10s"

    def use_slow_elections(self) -> None:
        """Keep its cluster's leader through a stall. Call it before the first start. It needs leases of 30 s."""
        self._environment |= SLOW_ELECTIONS

    def wait_ready(self) -> None:
        """Return when it takes work. Fails with its log where it ends or takes too long."""
        until_s, pause_s = time.monotonic() + READY_S, pauses(0.05)
        answers = Counter()
        while time.monotonic() < until_s:
            assert self._process is not None
            assert self._process.poll() is None, self.log.read_text()[-4000:]
            if (self.data_dir / "agent.json").exists():
                try:
                    Client([self.url], limit_s=5.0).get("/readyz")
                except Exception as error:
                    answers[str(error)] += 1
                else:
                    return
            time.sleep(next(pause_s))
        raise AssertionError(f"not ready after {READY_S} s: {dict(answers)}\n{self.log.read_text()[-4000:]}")

    @property
    def pid(self) -> int:
        """Its process number."""
        assert self._process is not None
        return self._process.pid

    @property
    def url(self) -> str:
        """Where it answers."""
        url: str = json.loads((self.data_dir / "agent.json").read_text())["http"]
        return url

    def client(self) -> Client:
        """A client of this agent alone."""
        return Client([self.url], "tests", token=self.token)

    def kill(self) -> None:
        """SIGKILL: it gets to do nothing more."""
        self._end(signal.SIGKILL)

    def stop(self) -> int:
        """SIGTERM; returns its exit code."""
        return self._end(signal.SIGTERM)

    def leave(self) -> None:
        """After a test: stop it, and end the work it has left, which may have no end. Fails if there was any."""
        self.stop()
        try:
            until(lambda: not self._unended(), "the work of the test ends", 30)  # a short task may just have begun
        finally:
            for state in self._unended():
                record = load(Record, state, state.name)
                assert record is not None
                procfs.end_marked(procfs.Marks(record.directory, record.limit_us))

    def _unended(self) -> list[Path]:
        states = [one.parent for one in self.data_dir.glob(f"attempts-state/*/{RECORD}")]
        return [one for one in states if not (one / EXIT).exists()]

    def wait_exit(self) -> int:
        """Its exit code, once it has ended by itself."""
        assert self._process is not None
        return self._process.wait(READY_S)

    def _end(self, number: signal.Signals) -> int:
        assert self._process is not None
        if self._process.poll() is None:
            self._process.send_signal(number)
        return self._process.wait(READY_S)

    # -- what tests do again and again --------------------------------------------------------------------------------

    def apply(
        self,
        name: str,
        script: str,
        *,
        extra: str = "",
        assets: Mapping[str, str] | None = None,
        behavior: str = "retry: {count: 0}",
        files: Mapping[str, str] | None = None,
        project: str = "p",
    ) -> None:
        """Apply a job that runs a shell script as a local process. files: the content of its entry `lib`."""
        lines = "".join(f"      {line}\n" for line in script.splitlines())
        text = JOB.format(name=name, script=lines).replace("retry: {count: 0}", behavior) + extra
        spec = {"path": f"{name}/job.yaml", "yaml": text, "assets": dict(assets or {})}
        spec |= {"yaml": f"{text}files: [lib]\n", **lib(files)} if files else {}
        # With a key the client sends the request again if an election has left its outcome unknown.
        self.client().post(path("projects", project, "namespaces", "n", "jobs"), {"specs": [spec]}, key="apply")

    def submit(self, name: str, key: str = "") -> str:
        """Ask for a run; returns its id."""
        run_id: str = self.client().post(path("projects", "p", "jobs", name, "runs"), {}, key=key)["run"]["id"]
        return run_id

    def run(self, run_id: str) -> dict[str, Any]:
        """A run as it is."""
        run: dict[str, Any] = self.client().get(path("runs", run_id))["run"]
        return run

    def wait_final(self, run_id: str, timeout_s: float = 60.0) -> dict[str, Any]:
        """A run, once it has ended."""
        until_s = time.monotonic() + timeout_s
        while time.monotonic() < until_s:
            run: dict[str, Any] = self.client().get(path("runs", run_id, "wait"), timeout=5)["run"]
            if run["finished_at"] is not None:
                return run
        raise AssertionError(f"{run_id} has not ended after {timeout_s} s: {self.run(run_id)}")

    def wait_state(self, run_id: str, instance: str, states: Sequence[str]) -> None:
        """Return when an instance is in one of these states."""
        for event in self.client().events(path("runs", run_id, "events")):
            if event.name == "run":
                found = next(one for one in event.data["instances"] if one["name"] == instance)
                if found["state"] in states:
                    return
        raise AssertionError(f"{run_id}/{instance} never was {states}")

    def output(self, run_id: str, instance: str = "shell", **wanted: object) -> bytes:
        """The output of an instance's last attempt."""
        return b"".join(self.client().text(path("runs", run_id, "instances", instance, "logs"), **wanted))


def try_submit(agent: AgentProcess, name: str, key: str) -> str | None:
    """A run's id, or None where it is not known whether it was accepted."""
    try:
        return agent.submit(name, key)
    except Unreachable, FileNotFoundError, KeyError:
        return None


def submit_file(agent: AgentProcess, text: str) -> str:
    """A run of a spec that was never applied."""
    body = {"spec": {"path": "job.yaml", "yaml": text}}
    run_id: str = agent.client().post("/api/v1/projects/p/namespaces/n/runs", body)["run"]["id"]
    return run_id
