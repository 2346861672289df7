"""DAGs with `airflow.mounts`: their import on an agent, and their files in tasks."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from agent.client.client import path
from tests.e2e.agents import PROGRAM, AgentProcess
from tests.e2e.dags.dag_project import OPTIONS, VERSIONS, DagProject, long
from tests.e2e.dags.mounted_project import HEAD, check_mounted_runs, mount_files
from tests.framework.effort import effort
from tests.plugins.namespaces import needs_mounts
from tests.releases.installations import Installation, unpack_earlier

pytestmark = [pytest.mark.timeout(1800), pytest.mark.system, needs_mounts]
FAULTY = """
with DAG("collides", schedule=None):
    task(task_id="sets")(lambda: Variable.set("eu_orders", "2"))()

with DAG("passes", schedule=None):
    file = Path("/opt/airflow/trips.csv")
    task(task_id="writes")(lambda: file.write_text("1"))() >> task(task_id="reads")(lambda: file.read_text())()
"""
MORE = {
    "faulty.py": FAULTY,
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
    assert {job["name"] for job in jobs} == {"collides", "growing", "passes", "plain", "sales"}, said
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


def test_a_write_to_the_secret_of_another_imported_variable_fails(applied: tuple[DagProject, str]) -> None:
    project = applied[0]
    project.prime("secret", "import", "-", text='{"eu/orders": "1"}')
    run = project.start("collides")
    assert project.result(run) == ("failed", {"failed": "sets"}), project.logs(run)
    assert "eu/orders" in project.log(run, "sets")[-1]


def test_the_apply_and_the_run_name_the_cure_for_a_file_in_the_home(applied: tuple[DagProject, str]) -> None:
    project, said = applied
    assert "`/opt/airflow/data: data`" in said
    run = project.start("passes")
    assert project.result(run) == ("failed", {"success": "writes", "failed": "reads"}), project.logs(run)
    (writes,) = (one for one in project.agent.run(run)["instances"] if one["name"] == "writes")
    assert all(text in writes["attempts"][0]["message"] for text in ("trips.csv", "airflow.keep"))


def test_exec_finds_the_mounts_with_a_copy_of_the_plugin_from_0_30_0(
    applied: tuple[DagProject, str], tmp_path: Path
) -> None:
    project = mount_files(DagProject(tmp_path, applied[0].agent, applied[0].version, []), env={})
    (tmp_path / "release").mkdir()
    earlier = Installation(unpack_earlier(tmp_path / "release", "5bb61477"))
    subprocess.run([*earlier.prefix(), *PROGRAM, "plugin", "add", "airflow"], cwd=project.root, check=True)
    (project.root / "billing/sales.py").unlink()
    assert '"return_value": 1' in project.prime("job", "exec", "plain", "--instance", "one")


@long
def test_validate_takes_the_secrets_from_files(applied: tuple[DagProject, str]) -> None:
    assert "billing/sales.py" in applied[0].prime("job", "validate", code=1)
    said = applied[0].prime("job", "validate", "--secrets", "secrets.env", code=1)
    assert ("billing/sales.py" in said, "t0ken" in said) == (False, False)
