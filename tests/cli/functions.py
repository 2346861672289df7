"""A project for jobs in Python, and ways to ask about it."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

import prime as package
from executors import procfs
from tests.cli.project import Prime
from tests.e2e.agents import AgentProcess
from tests.executors.processes import kill
from tests.plugins.attempts import write


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("PRIME_PYTHON_CACHE", str(tmp_path / "cache"))
    project = f"project: {{name: {tmp_path.name}, variables: {{schema: 'li\"ve'}}}}\n"
    settings = f"{project}namespaces: [{{name: sales, job: {{path: jobs}}}}]\n"
    write(tmp_path / "project", {"optimus.yaml": settings, "jobs/this.yaml": "{}"})
    return tmp_path / "project"


@pytest.fixture
def client(agent: AgentProcess, tmp_path: Path) -> package.Client:
    return package.Client(tmp_path.name, agent.url)


def ok(ask: Prime, *words: str, **how: Any) -> Any:
    done = ask(*words, **how)
    assert done.code == 0, done.out + done.err
    return done


def attempts_of(client: package.Client, run_id: str) -> dict[str, int]:
    """Return the number of attempts of each instance of a run."""
    return {one["name"]: len(one["attempts"]) for one in client.request(f"runs/{run_id}")["run"]["instances"]}


@pytest.fixture(autouse=True)
def free_places(agent: AgentProcess) -> None:
    """End the fork servers of earlier tests."""
    for pid in servers(agent):
        kill(pid)


def servers(agent: AgentProcess) -> list[int]:
    """Return the pids of an agent's fork servers."""
    found = []
    for pid in procfs.descendants(agent.pid):
        with suppress(OSError):  # it is ending
            if "attempts-servers" in str(Path(f"/proc/{pid}/cwd").readlink()):
                found.append(pid)
    return found
