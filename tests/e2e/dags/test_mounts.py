"""DAGs with `airflow.mounts`: their import on an agent, and their files in tasks."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest

from agent.client import path
from tests.e2e.agents import AgentProcess
from tests.e2e.dags.dag_project import OPTIONS, VERSIONS, DagProject, long
from tests.e2e.dags.mounted_project import HEAD, check_mounted_runs, mount_files
from tests.effort import effort
from tests.plugins.namespaces import needs_mounts

pytestmark = [pytest.mark.timeout(1800), pytest.mark.system, needs_mounts]
MORE = {
    "named.py": 'with DAG("named", schedule=None):\n    task(task_id=Variable.get("token"))(lambda: 1)()\n',
    "loud.py": 'raise ValueError(Variable.get("token"))\n',
    "growing.py": 'with DAG("growing", schedule=None):\n'
    '    [task(task_id=name)(lambda: 1)() for name in Variable.get("shops", "first").split()]\n',
}


@pytest.fixture(scope="module", params=effort(short=[max(VERSIONS)], long=VERSIONS))
def applied(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[tuple[DagProject, str]]:
    root = tmp_path_factory.mktemp("mounts")
    agent = AgentProcess(root / "agent", "--executors", "process", *OPTIONS)
    agent.start()
    try:
        project = mount_files(DagProject(root, agent, request.param, []))
        for name, text in MORE.items():
            (project.root / "billing" / name).write_text(HEAD + text)
        yield project, project.prime("job", "apply", code=1)
    finally:
        agent.leave()


def test_the_import_and_the_tasks_have_the_secrets_and_the_paths_of_the_image(applied: tuple[DagProject, str]) -> None:
    check_mounted_runs(applied[0])


def test_the_import_stores_no_variable_and_shows_no_secret(applied: tuple[DagProject, str]) -> None:
    project, said = applied
    client = project.agent.client()
    jobs = client.get(path("projects", "moved", "jobs"))["jobs"]
    assert {job["name"] for job in jobs} == {"growing", "plain", "sales"}, said
    assert "IMPORTED" not in json.dumps(client.get(path("projects", "moved", "secrets")))
    assert all(text in said for text in ("billing/named.py:", "billing/loud.py:9:", "ValueError: ***")), said
    assert "t0ken" not in said + project.logs(project.runs("import-of-dags.sales", 1)[0]["id"])


def test_a_run_warns_of_the_tasks_that_a_changed_variable_has_added(applied: tuple[DagProject, str]) -> None:
    project = applied[0]
    project.prime("secret", "set", "AIRFLOW_VAR_SHOPS", text="first second")
    run = project.start("growing")
    assert project.result(run) == ("success", {"success": "first"}), project.logs(run)
    message = project.agent.run(run)["instances"][0]["attempts"][0]["message"]
    assert "second" in message
    assert "prime job apply" in message
    assert project.agent.client().get(path("runs", run, "outputs"))["outputs"][0]["outputs"] == {"return_value": 1}


@long
def test_validate_takes_the_secrets_from_files(applied: tuple[DagProject, str]) -> None:
    assert "billing/sales.py" in applied[0].prime("job", "validate", code=1)
    said = applied[0].prime("job", "validate", "--secrets", "secrets.env", code=1)
    assert ("billing/sales.py" in said, "t0ken" in said) == (False, False)
