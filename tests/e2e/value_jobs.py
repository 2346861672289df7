"""A project of functions on one agent of this release or the previous one. Its tasks use the packages of `.venv`."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import prime as package
from tests.cli.terminal import prime
from tests.e2e.agents import PROGRAM, AgentProcess
from tests.plugins.attempts import write

PROJECT = "project: {name: p}\nnamespaces: [{name: n, job: {path: jobs}}]\n"
HEAD = f"""\
import os
from datetime import date
from pathlib import Path

import prime

KEYS = {{"task": {{"config": {{"INSTALL": "false", "PYTHON": "{sys.executable}"}}}}}}
DAILY = {{"cron": "@daily", "start": "2025-03-01", "window": "1d", "schedule": {{"end_date": "2025-03-02T12:00:00Z"}}}}
"""


class Project:
    """The project. Calling it runs a command, and returns what that has printed."""

    def __init__(self, root: Path, code: str) -> None:
        self.root, self._prefix = root / "project", list[str]()
        self.agent = AgentProcess(root / "agent")
        write(self.root, {"optimus.yaml": PROJECT, "jobs/jobs.py": HEAD + code.replace("@ROOT@", str(root))})

    def start(self, *options: str, prefix: list[str] | None = None) -> None:
        """Start the agent. prefix: that of an `Installation`, for the agent and the commands."""
        self.agent = AgentProcess(self.agent.data_dir, "--executors", "process", *options)
        self.agent.prefix = self._prefix = prefix or []
        self.agent.start()

    def use(self, agent: AgentProcess, prefix: list[str] | None = None) -> None:
        """Send the commands to a running agent. prefix: as in `start`, for the commands."""
        self.agent, self._prefix = agent, prefix or []

    def apply(self) -> None:
        self("project", "apply")
        self("secret", "set", "TOKEN", stdin="a-secret-token")
        self("job", "apply")

    def __call__(self, *words: str, code: int = 0, stdin: str | None = None) -> str:
        words = ("--host", self.agent.url, *words)
        if not self._prefix:
            ran = prime(*words, folder=self.root, stdin=stdin)
            assert ran.code == code, ran
            return ran.out + ran.err
        command, environment = [*self._prefix, *PROGRAM, *words], {**os.environ, "NO_COLOR": "1"}
        done = subprocess.run(
            command, cwd=self.root, env=environment, input=stdin, capture_output=True, text=True, check=False
        )
        assert done.returncode == code, done
        return done.stdout + done.stderr

    @property
    def client(self) -> package.Client:
        return package.Client("p", self.agent.url)

    def values(self, run_id: str) -> dict[str, dict]:
        """Return the descriptions of a run's values, by instance."""
        found = self.client.request(f"runs/{run_id}/outputs?brief=true")["outputs"]
        return {one["instance"]: one["value"] for one in found if "value" in one}

    def latest(self, job: str) -> str:
        return self.client.request(f"runs?job={job}")["runs"][0]["id"]
