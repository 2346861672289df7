"""A project with watchers, whose queues are folders and whose tasks write down what they received."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any, Final

from tests.cli.terminal import prime
from tests.e2e.agents import AgentProcess
from tests.framework.waiting import until

PROJECT: Final = """
version: 1
project: {{name: {name}, config: {{executor: process}}}}
namespaces: [{{name: n, job: {{path: jobs}}}}]
"""
# `read` is a queue: a message is deleted only after its `yield` has returned.
PRELUDE: Final = """
import json, os, time
from pathlib import Path
import prime

DATA = Path({data!r})

def write(name, *words):
    with (DATA / f"{{name}}.log").open("a") as file:
        file.write(json.dumps(words) + "\\n")

def read(queue):
    for path in sorted((DATA / queue).glob("*.json")):
        yield prime.Event(*json.loads(path.read_text()))
        path.unlink()
"""


class Shop:
    """A project folder, and the agent that its user talks to."""

    def __init__(self, agent: AgentProcess, root: Path, name: str = "shop") -> None:
        self.agent = agent
        self.name = name
        self.folder = root / name
        self.data = root / f"{name}-data"
        self._sent = 0
        (self.folder / "jobs").mkdir(parents=True)
        self.data.mkdir()
        (self.folder / "optimus.yaml").write_text(PROJECT.format(name=name))

    def __call__(self, *words: str, code: int = 0) -> str:
        done = prime(
            "--host", self.agent.url, *words, folder=self.folder, env={"PRIME_TOKEN": self.agent.token or None}
        )
        assert done.code == code, done
        return done.out + done.err

    def define(self, code: str, header: str = "") -> None:
        (self.folder / "jobs/jobs.py").write_text(header + PRELUDE.format(data=str(self.data)) + code)

    def apply(self, code: str, *options: str, header: str = "") -> str:
        self.define(code, header)
        return self("job", "apply", *options)

    def send(self, queue: str, key: str, body: object = None) -> None:
        (self.data / queue).mkdir(exist_ok=True)
        self._sent += 1
        draft = self.data / queue / f"{self._sent:05}.tmp"
        draft.write_text(json.dumps([key, body]))
        draft.rename(draft.with_suffix(".json"))

    def queued(self, queue: str) -> int:
        return len(list((self.data / queue).glob("*.json")))

    def written(self, name: str) -> list[Any]:
        file = self.data / f"{name}.log"
        return [json.loads(line) for line in file.read_text().split("\n")[:-1]] if file.exists() else []

    def wait_written(self, name: str, count: int) -> list[Any]:
        until(lambda: len(self.written(name)) >= count, f"{count} lines of {name}")
        return self.written(name)

    def runs(self, job: str) -> list[Any]:
        """Return a job's runs, oldest first."""
        found = self.agent.client().get("/api/v1/runs", project=self.name, job=job, limit=1000, consistent=True)
        return list(reversed(found["runs"]))

    def wait_runs(self, job: str, state: str, count: int = 1) -> list[Any]:
        def enough() -> list[Any]:
            found = [run for run in self.runs(job) if run["state"] == state]
            return found if len(found) >= count else []

        return until(enough, f"{count} runs of {job} are {state}")

    def watchers(self) -> dict[str, Any]:
        found = self.agent.client().get(f"/api/v1/projects/{self.name}/watchers", consistent=True)
        return {watcher["job"]: watcher for watcher in found["watchers"]}

    def wait_watcher(self, job: str, state: str) -> Any:
        return until(lambda: (one := self.watchers()[job])["state"] == state and one, f"{job}'s watcher is {state}")

    def log(self, run: Any) -> str:
        return self.agent.output(run["id"], "python").decode()

    def end(self) -> None:
        """Delete the jobs with watchers, and cancel their runs, which would otherwise outlive the agent."""
        for job, watcher in self.watchers().items():
            self("job", "delete", job)
            for run in self.runs(watcher["watcher"]):
                if not run["finished_at"]:
                    prime("--host", self.agent.url, "run", "cancel", run["id"])  # it may end by itself first
                    self.agent.wait_final(run["id"])
