"""Airflow's asset watchers. `test_sqs_watcher.py` runs a provider's trigger on three agents."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

import pytest

from agent.client.client import path
from tests.e2e.dags import systems
from tests.e2e.dags.dag_project import NEWEST, PATIENCE_S, SECRETS, DagProject
from tests.framework.waiting import until

pytestmark = pytest.mark.timeout(1800)


@pytest.fixture
def project(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DagProject]:
    made = DagProject(tmp_path_factory.mktemp("watched"), None, NEWEST, ["watched.py", "spool.py"])
    settings = json.loads((file := made.root / "optimus.yaml").read_text())
    settings["project"]["config"] = {"scheduler": "external"}
    file.write_text(json.dumps(settings))
    (made.marks / "inbox").mkdir()
    with systems.with_agent(made):
        yield made


def send(project: DagProject, name: str, payload: object) -> None:
    (draft := project.marks / "inbox" / name).write_text(json.dumps(payload))
    draft.rename(draft.with_suffix(".json"))


def watcher_in(project: DagProject, state: str) -> dict[str, Any]:
    def found() -> dict[str, Any] | None:
        (watcher,) = project.agent.client().get(path("projects", "moved", "watchers"))["watchers"]
        return watcher if watcher["state"] == state else None

    return until(found, timeout_s=PATIENCE_S)


def test_a_watcher_publishes_each_event_while_one_of_its_dags_is_enabled(project: DagProject) -> None:
    for name, payload in (("1", "same"), ("2", SECRETS["AIRFLOW_VAR_API_KEY"]), ("3", "same")):
        send(project, name, payload)
    said = project.prime("job", "apply")
    assert [line for line in said.splitlines() if "warning" in line and "watchers of ready" not in line] == []
    assert "watchers of ready" in said
    watcher = watcher_in(project, "disabled")
    assert "cannot be previewed" in project.prime("job", "exec", watcher["watcher"], code=2)

    project.prime("job", "enable", "receive", "joined")
    assert [run["state"] for run in project.runs("receive", 2)] == ["success", "success"]
    events = [[{"from_trigger": True, "payload": {"number": number, "content": "same"}}, None] for number in (1, 3)]
    assert project.marked("received") == events
    assert sorted(run["state"] for run in project.runs(watcher["job"], 3)) == ["failed", "success", "success"]
    assert "contains the secret AIRFLOW_VAR_API_KEY" in project.prime("problems", code=None)

    project.result(project.start("prepare"))
    assert [run["state"] for run in project.runs("joined", 1)] == ["success"]

    project.prime("job", "delete", "joined")
    send(project, "4", "for the DAG that is left")
    assert [run["state"] for run in project.runs("receive", 3)] == ["success"] * 3

    file = project.root / "dags/watched.py"
    file.write_text(file.read_text().replace("schedule=[INBOX]", "schedule=None").replace("Asset.ref(", "Asset("))
    project.prime("job", "apply", "--prune", "--yes")  # leaves the publisher to the leader
    watcher_in(project, "disabled")
    assert [run["state"] for run in project.runs(watcher["watcher"], 1)] == ["success"]
