"""DAGs that ask a person. The states and values are those that Airflow gives for the same decisions."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from agent.client.client import path
from tests.e2e.dags import systems
from tests.e2e.dags.dag_project import AT, VERSIONS, DagProject, long
from tests.framework.waiting import until

pytestmark = [pytest.mark.timeout(1800), pytest.mark.system]


@pytest.fixture(scope="module", params=[one for one in VERSIONS if one.startswith("3.")])
def project(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[DagProject]:
    made = DagProject(tmp_path_factory.mktemp("people"), None, request.param, ["people.py"])
    with systems.with_agent(made):
        made.prime("job", "apply")
        yield made


def test_a_form_a_rejection_a_branch_items_and_time_outs(project: DagProject) -> None:
    run = project.start("people")
    asked = {name: project.question(run, name) for name in ("form", "veto", "way", "each.0", "each.1")}
    assert (asked["form"]["text"], asked["each.1"]["text"]) == ("form?\n\nKey: ***", "Two?")
    assert "params.rows" in project.prime("run", "approve", run, "--instance", "form", "--param", "rows=0", code=None)
    project.prime("run", "approve", run, "--instance", "form", "--param", "rows=7")
    until(lambda: project.marked("watched"))
    project.decide(run, "veto", "Reject")
    project.decide(run, "way", "Left", "Right")
    project.decide(run, "each.1", "keep")
    project.decide(run, "each.0", "drop")
    succeeded = "each.0 each.1 form lazy left right total veto watch way"
    states = {"success": succeeded, "skipped": "middle publish", "failed": "late"}
    assert project.result(run) == ("failed", states), project.logs(run)
    assert project.marked("form") == [[1, ["OK"], {"rows": 7, "note": "none"}, True]]
    assert project.marked("lazy") == [[1, ["b"], {"size": 3}, False]]
    assert (project.marked("late"), project.marked("each")) == (["HITLTimeoutError"], [[["drop"], ["keep"]]])


def test_each_try_asks_again_and_so_does_a_cleared_task(project: DagProject) -> None:
    def seen(version: str) -> tuple[str, int]:
        runs = f"/airflow/moved/api/{version}/dags/insisting/dagRuns"
        (one,) = client.get(f"{runs}/{client.get(runs)['dag_runs'][0]['dag_run_id']}/taskInstances")["task_instances"]
        return one["state"], one["try_number"]

    client, run = project.agent.client(), project.start("insisting")
    project.decide(run, "again", "Reject")
    project.question(run, "again")
    assert (seen("v2"), seen("v1")) == (("awaiting_input", 2), ("deferred", 2))
    project.decide(run, "again", "Approve")
    assert project.result(run)[0] == "success"
    project.prime("run", "retry", run, "--all")
    project.question(run, "again")
    assert (project.marked("notified"), project.marked("again")) == ([1, 2, 1], [[2, ["Approve"], {}, True]])
    client.post(path("runs", run, "cancel"))


@long
def test_tests_and_exec_take_the_defaults_or_the_first_option(project: DagProject, tmp_path: Path) -> None:
    own = DagProject(tmp_path, None, project.version, ["people.py"])
    (own.root / "environments.yaml").write_text("{dev: {secrets: {SMTP: unused}}, test: {secrets: {SMTP: unused}}}\n")
    case = {"name": "it decides", "given": {"/way": "real", "/lazy": "real", "/right": "real"}}
    case["expect"] = {"state": "success", "/right": {"state": "skipped"}}
    (own.root / "dags/people.test.yaml").write_text(
        json.dumps({"version": 1, "job": "people", "at": AT, "tests": [case]})
    )
    own.prime("test")
    own.prime("job", "exec", "people", "--instance", "lazy", "--environment", "dev")
    assert own.marked("lazy") == [[1, ["b"], {"size": 3}, True]] * 2
