"""The project in `project/`, applied to agents with one version of Airflow."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Final

import pytest

from agent.client.client import path
from agent.config.task_environment import DEVELOPMENT
from agent.project.children import interpreter
from prime._dag_contract import RELEASES
from tests.e2e.agents import AgentProcess
from tests.e2e.cluster import wait_final
from tests.framework.effort import effort
from tests.framework.waiting import until
from tests.plugins.real_packages import CACHE

VERSIONS: Final = os.environ.get("AIRFLOW_VERSIONS", "").split() or effort(
    short=[RELEASES["2.11"], RELEASES["3.3"]], long=list(RELEASES.values())
)
NEWEST: Final = list(RELEASES.values())[-1]
long = pytest.mark.skipif(effort(short=True, long=False), reason="`make long` runs it")
OPTIONS: Final = ("--python-cache", str(CACHE), "--task-environment", ",".join(("PATH", *DEVELOPMENT)))
"""For an agent that shares its packages with the command line."""
AT: Final = "2026-03-02T02:00:00Z"
PATIENCE_S: Final = 900.0  # the first test installs Airflow
SECRETS: Final = {
    "AIRFLOW_VAR_API_KEY": "k3y-of-the-service",
    "AIRFLOW_VAR_STAGE": "production",
    "AIRFLOW_CONN_MY_LAKE": "generic://loader:not-a-password@lake.example.com",
    "SMTP": "p4ssword-of-smtp",
}


class DagProject:
    """A copy of the project. dags: the files of `project/dags` that it has."""

    def __init__(self, root: Path, agent: AgentProcess | None, version: str, dags: Iterable[str]) -> None:
        self.root, self.agent, self.version, self.marks = root / "project", agent, version, root / "marks"
        source = Path(__file__).parent / "project"
        shutil.copytree(source, self.root, ignore=shutil.ignore_patterns("dags", "__pycache__"))
        (self.root / "dags").mkdir()
        self.marks.mkdir()
        for name in dags:
            shutil.copy(source / "dags" / name, self.root / "dags")
        (self.root / "requirements.txt").write_text(f"apache-airflow=={version}\n")
        keys = {"dags": "dags", "requirements": "requirements.txt", "plugins": "plugins_of_airflow"}
        keys |= {"files": ["include"], "env": {"GREETING": "hello", "PASSWORD": "{{ .secret.SMTP }}"}}
        project = {"name": "moved", "variables": {"marks": str(self.marks), "bucket": "exports"}}
        settings = {"version": 1, "project": project, "namespaces": [{"name": "sales", "airflow": keys}]}
        (self.root / "optimus.yaml").write_text(json.dumps(settings))

    def prime(self, *words: str, code: int | None = 0, text: str = "") -> str:
        """Run a command in the project, and return its output. code: the expected exit code; None = any."""
        own = {"PRIME_PYTHON_CACHE": str(CACHE), "PRIME_HOST": self.agent.url if self.agent else ""}
        command = [str(Path(sys.executable).with_name("prime")), *words]
        done = subprocess.run(
            command, cwd=self.root, env=os.environ | own, input=text, capture_output=True, text=True, check=False
        )
        assert code in (None, done.returncode), done.stderr + done.stdout
        return done.stderr + done.stdout

    def python(self, requirements: str = "", **config: str) -> Path:
        """Return the interpreter that has the project's requirements, or others."""
        scratch = self.root.with_name("scratch")
        (scratch / "in").mkdir(parents=True, exist_ok=True)
        (scratch / "in/requirements.txt").write_text(requirements or (self.root / "requirements.txt").read_text())
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("PRIME_PYTHON_CACHE", str(CACHE))
            settings = {"REQUIREMENTS": "requirements.txt", "UV_COMPILE_BYTECODE": "1", **config}
            return Path(interpreter(scratch, settings)[0])

    def apply(self) -> None:
        """Set the secrets, and apply the DAGs."""
        self.prime("secret", "import", "-", text="".join(f"{name}={value}\n" for name, value in SECRETS.items()))
        self.prime("job", "apply")

    def start(self, job: str, at: str = AT, **conf: object) -> str:
        """Start a run, and return its id."""
        body = {"scheduled_at": at, "params": {"conf": conf}}
        return self.agent.client().post(path("projects", "moved", "jobs", job, "runs"), body)["run"]["id"]

    def result(self, run_id: str) -> tuple[str, dict[str, list[str]]]:
        """Wait for a run. Return its state, and by state the instances that stand for Airflow's."""
        run, found = wait_final(self.agent.client(), run_id, PATIENCE_S), {}
        for one in run["instances"]:
            if one["type"] == "task" and not one["items"] and not one["name"].endswith("-expand"):
                found.setdefault(one["state"], []).append(one["name"])
        return run["state"], {state: " ".join(sorted(names)) for state, names in found.items()}

    def question(self, run_id: str, instance: str) -> dict[str, Any]:
        """Wait until an instance asks a person, and return its question."""

        def asked() -> dict[str, Any] | None:
            assert not self.agent.run(run_id)["finished_at"], self.logs(run_id)
            found = self.agent.client().get(path("approvals"), run=run_id)["approvals"]
            return next((one for one in found if one["instance"] == instance), None)

        return until(asked, timeout_s=PATIENCE_S)

    def decide(self, run_id: str, instance: str, *options: str, **params: object) -> None:
        """Wait for the question of an instance, and answer it."""
        body = {"attempt": self.question(run_id, instance)["attempt"], "options": options, "params": params}
        self.agent.client().post(path("runs", run_id, "instances", instance, "decision"), body)

    def runs(self, job: str, count: int) -> list[dict[str, Any]]:
        """Wait until a job has so many runs and they have ended. Return them by their scheduled time."""

        def ended() -> list[dict[str, Any]]:
            found = self.agent.client().get(path("runs"), job=job)["runs"]
            return found if len(found) >= count and all(run["finished_at"] for run in found) else []

        return sorted(until(ended, timeout_s=PATIENCE_S), key=lambda run: run["scheduled_at"])

    def marked(self, name: str) -> list[Any]:
        """Return what tasks have written under a name."""
        file = self.marks / name
        return [json.loads(line) for line in file.read_text().splitlines()] if file.exists() else []

    def log(self, run_id: str, instance: str) -> list[str]:
        """Return the lines of an instance's last attempt."""
        return self.agent.output(run_id, instance).decode().splitlines()

    def logs(self, run_id: str) -> str:
        """Return the logs of all attempts of a run."""
        return "".join(
            f"-- {one['name']}, attempt {attempt['number']}: {attempt['state']} {attempt['message']}\n"
            + self.agent.output(run_id, one["name"], attempt=attempt["number"]).decode()
            for one in self.agent.run(run_id)["instances"]
            for attempt in one["attempts"]
        )
