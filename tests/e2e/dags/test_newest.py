"""The features of Airflow 3.4. CI runs the other tests on older versions, and `make long` on all."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest

from tests.e2e.dags import systems
from tests.e2e.dags.dag_project import NEWEST, DagProject

pytestmark = pytest.mark.timeout(1800)


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DagProject]:
    made = DagProject(tmp_path_factory.mktemp("newest"), None, NEWEST, ["newest.py"])
    settings = json.loads((file := made.root / "optimus.yaml").read_text())
    settings["project"]["config"] = {"scheduler": "external"}
    settings["namespaces"][0]["airflow"]["env"]["AIRFLOW__CORE__KILLED_TASK_CLEANUP_TIME"] = "1"
    file.write_text(json.dumps(settings))
    with systems.with_agent(made):
        yield made


def test_a_stuck_task_is_killed_a_policy_reschedules_and_items_know_their_count(project: DagProject) -> None:
    project.prime("job", "apply")
    run = project.start("newest")
    states = {"failed": "stuck", "success": "each.shard.0 each.shard.1 names"}
    assert project.result(run) == ("failed", states), project.logs(run)
    assert ("execution_timeout" in project.log(run, "stuck")[-1], project.marked("stuck.failed")) == (True, [True])
    assert project.marked("names") == [[1, None], [1, None]]
    assert sorted(project.marked("shard")) == [[0, 2], [1, 2]]

    (project.root / "environments.yaml").write_text("dev: {secrets: {SMTP: unused}}\n")
    (project.root / "given.json").write_text('{"names": {"return_value": ["a", "b", "c"]}}')
    words = ("job", "exec", "newest", "--environment", "dev", "--instance", "each.shard", "--item", "1")
    project.prime(*words, "--outputs", "given.json")
    assert project.marked("shard")[-1] == [1, 3]


def test_only_what_prime_ignores_or_cannot_run_gets_a_warning(project: DagProject) -> None:
    report = json.loads(project.prime("job", "validate", "-o", "json"))
    assert report["airflow"]["run"] == ["both", "newest", "restricted"]
    expected = {
        "ignored": ("batch_asset_events", "in_go: @task.stub", "delayed: retry_delay"),
    }
    for dag, subjects in expected.items():
        warnings = [one["message"] for one in report["warnings"] if one["key"] == dag]
        assert len(warnings) == len(subjects), warnings
        assert all(map(str.startswith, warnings, subjects, strict=True)), warnings
