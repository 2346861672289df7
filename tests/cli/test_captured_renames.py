"""What `prime run import --capture` says about assets that were renamed since the capture."""

from __future__ import annotations

from pathlib import Path

import pytest

from agent.client.client import path
from tests.api.dags import consumer_files
from tests.cli.terminal import prime
from tests.e2e.agents import AgentProcess
from tests.project.captures import captured

pytestmark = [pytest.mark.system, pytest.mark.e2e]


def test_an_event_of_an_asset_that_left_the_schedule_is_not_imported(agent: AgentProcess, tmp_path: Path) -> None:
    specs = consumer_files("n", "report", "invoices")
    agent.client().post(path("projects", "renamed", "namespaces", "n", "jobs"), {"specs": specs})
    file = tmp_path / "airflow.capture"
    file.touch(0o600)
    event = {"id": 1, "uri": "orders", "at": "2026-03-01T00:00:01Z"}
    consumers = {"report": {"condition": ["all", "orders", "rates"], "queued": [event]}}
    file.write_text(captured(dags={"report": {"paused": True}}, assets={"consumers": consumers}))
    (folder := tmp_path / "shop").mkdir()
    options = ("--capture", file, "--project", "renamed", "-o", "json")
    result = prime("--host", agent.url, "run", "import", *options, folder=folder).json()
    (warning,) = result["left_behind"]
    assert (result["assets"], "orders" in warning, "invoices" in warning) == ([], True, True)
