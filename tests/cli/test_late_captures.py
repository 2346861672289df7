"""The advice for a capture that is imported at an awkward moment."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from agent.client.client import path
from tests.api.dags import PAST, dag_files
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


def test_the_results_are_imported_and_a_dag_is_enabled_only_once_it_is_paused(
    agent: AgentProcess, tmp_path: Path
) -> None:
    specs = [file for name in ("orders", "retired") for file in dag_files(name, 2, schedule=PAST, starts_paused=True)]
    agent.client().post(path("projects", "moves", "namespaces", "n", "jobs"), {"specs": specs})
    results = [" ".join((state, *[f"2024-01-0{day}T02:00:00Z"] * 3)) for day, state in ((2, "failed"), (3, "success"))]
    enable = ("--host", agent.url, "job", "enable", "--project", "moves", "--all")
    for hour, (paused, unfinished, new, code) in enumerate(((False, 0, 2, 4), (True, 1, 0, 4), (True, 0, 0, 0))):
        dags = {"orders": {"paused": paused, "unfinished": unfinished, "results": results}, "retired": {"paused": True}}
        words = ("run", "import", "--project", "moves", "-o", "json", "--capture")
        done = with_capture(agent, tmp_path, *words, dags=dags, assets={}, captured_at=f"2026-03-05T1{hour}:00:00Z")
        assert [(one["results"], one["failed"], one["new"]) for one in done.json()["imported"]] == [(2, 1, new)]
        assert prime(*enable, folder=tmp_path / "shop").code == code
    jobs = agent.client().get(path("projects", "moves", "jobs"))["jobs"]
    assert [job["name"] for job in jobs if job["paused"]] == ["retired"]
