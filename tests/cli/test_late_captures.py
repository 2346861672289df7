"""The advice for a capture that is imported at an awkward moment."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from agent.client.client import path
from tests.api.dags import dag_files
from tests.cli.terminal import Answer, prime
from tests.e2e.agents import AgentProcess
from tests.project.captures import captured

pytestmark = [pytest.mark.system, pytest.mark.e2e]


def with_capture(agent: AgentProcess, folder: Path, *words: str, **content: Any) -> Answer:
    """Run a command whose last argument is a capture."""
    file = folder / "airflow.capture"
    file.touch(0o600)
    file.write_text(captured(**content))
    (folder / "shop").mkdir(exist_ok=True)
    return prime("--host", agent.url, *words, file, folder=folder / "shop")


def test_an_older_capture_gets_one_warning(agent: AgentProcess, tmp_path: Path) -> None:
    schedule = {"timetable": "AssetTriggeredTimetable", "on_assets": True, "condition": "orders"}
    dags = {"report": {"paused": True}, "mail": {"paused": True}}
    specs = [file for name in dags for file in dag_files(name, schedule=schedule, starts_paused=True)]
    agent.client().post(path("projects", "older", "namespaces", "n", "jobs"), {"specs": specs})
    words = ("run", "import", "--project", "older", "-o", "json", "--capture")
    assets = {"consumers": {"report": {"condition": "orders"}}}
    for day, code in ((5, 0), (4, 4)):
        done = with_capture(agent, tmp_path, *words, dags=dags, assets=assets, captured_at=f"2026-03-0{day}T10:00:00Z")
        assert done.code == code
    (warning,) = done.json()["left_behind"]
    assert all(name in warning for name in dags)


def test_a_continuous_dag_is_not_expected_to_finish(agent: AgentProcess, tmp_path: Path) -> None:
    schedule = {"timetable": "ContinuousTimetable", "start": "2024-01-01T00:00:00Z"}
    specs = [*dag_files("copy", schedule=schedule, starts_paused=True, max_active_runs=1), *dag_files("daily")]
    agent.client().post(path("projects", "busy", "namespaces", "n", "jobs"), {"specs": specs})
    dags = {name: {"paused": True, "unfinished": 1} for name in ("copy", "daily")}
    done = with_capture(agent, tmp_path, "run", "import", "--project", "busy", "--capture", dags=dags, assets={})
    assert ["@continuous" in line for line in done.err.splitlines()] == [True, False]


def test_a_variable_that_a_namespace_overrides_is_reported_with_its_time(agent: AgentProcess, tmp_path: Path) -> None:
    client = agent.client()
    client.post(path("projects", "late", "namespaces", "n", "jobs"), {"specs": dag_files("load")})
    client.put(path("projects", "late", "secrets", "AIRFLOW_VAR_CURSOR"), {"value": "page-40", "namespace": "n"})
    (own,) = client.get(path("projects", "late", "secrets"))["secrets"]
    done = with_capture(agent, tmp_path, "secret", "import", "--project", "late", variables={"cursor": "page-30"})
    assert (done.code, own["updated_at"] in done.err) == (0, True)
    assert own in client.get(path("projects", "late", "secrets"))["secrets"]
