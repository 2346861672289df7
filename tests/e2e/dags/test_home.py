"""What the tasks of a moved project find: one home for each run, secret files, and the tables of Airflow 2."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from agent.client.client import path
from tests.e2e.agents import AgentProcess
from tests.e2e.dags.dag_project import OPTIONS, VERSIONS, DagProject
from tests.e2e.dags.home_project import SECRET_FILES, check_shared_home, returned, share_home
from tests.framework.effort import effort
from tests.plugins.namespaces import needs_mounts

pytestmark = [pytest.mark.timeout(1800), pytest.mark.system, needs_mounts]
FILES = {**SECRET_FILES, "/opt/shop/key.pem": "KEY_FILE"}
LAKE = {"conn_type": "generic", "host": "lake.example.com", "login": "loader", "password": "not-a-password"}
UNMOUNTED = """
from airflow import DAG
from airflow.decorators import task
import os, pathlib
HOME = pathlib.Path(os.environ["AIRFLOW_HOME"])

@task
def write():
    (HOME / ".rows").write_text("7")
    return str(HOME / ".rows")

@task
def read(file):
    return [pathlib.Path(file).read_text(), len(pathlib.Path(os.environ["KEY_PATH"]).read_text().splitlines())]

with DAG("unmounted", schedule=None):
    read(write())
"""


@pytest.fixture(scope="module", params=effort(short=[min(VERSIONS)], long=VERSIONS))
def project(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[DagProject]:
    root = tmp_path_factory.mktemp("home")
    agent = AgentProcess(root / "agent", "--executors", "process", *OPTIONS)
    agent.start()
    try:
        made = share_home(DagProject(root, agent, request.param, ["tables.py"]), FILES)
        if made.version[0] == "2":
            shutil.copy(made.root / "dags/tables.py", made.root / "flows")
        (plain := made.root / "flows/plain").mkdir()
        (plain / "unmounted.py").write_text(UNMOUNTED)
        (plain / "this.yaml").write_text('task: {config: {MOUNT_NAMESPACE: "false"}}\n')
        made.prime("secret", "import", "-", text='{"api-key": "k3y-of-the-service", "stage": "live"}')
        made.prime("secret", "set", "AIRFLOW_CONN_TEAM_CHAT", text="http://chat.example.com:8443")
        lake = {"value": json.dumps({**LAKE, "extra": {"region": "eu"}}), "key": "My-Lake"}
        agent.client().put(path("projects", "moved", "secrets", "AIRFLOW_CONN_MY_LAKE"), lake)
        made.prime("job", "apply")
        yield made
    finally:
        agent.leave()


def test_the_tasks_of_each_run_share_a_new_home_and_read_the_secret_files(project: DagProject) -> None:
    for _run in range(2):
        assert "cold start" not in check_shared_home(project, FILES)


def test_without_a_mount_namespace_tasks_share_the_home_and_still_start_warm(project: DagProject) -> None:
    run = project.start("unmounted")
    assert returned(project, run, "read") == ["7", 3]
    assert "cold start" not in project.logs(run)


def test_an_apply_warns_of_a_secret_file_that_is_also_sent(project: DagProject, tmp_path: Path) -> None:
    copy = DagProject(tmp_path, None, project.version, [])
    for name in ("optimus.yaml", "flows/build.py"):
        (copy.root / name).parent.mkdir(exist_ok=True)
        shutil.copy(project.root / name, copy.root / name)
    (copy.root / "flows/certs").mkdir()
    (copy.root / "flows/certs/store.p12").write_text("sent")
    said = copy.prime("job", "validate", code=1)
    assert "flows/certs/store.p12" in said
    assert "prime secret set KEY_FILE" in said


def test_queries_of_connections_variables_and_pools_get_what_the_task_can_read(project: DagProject) -> None:
    if project.version[0] != "2":
        pytest.skip("a task of Airflow 3 has no database")
    project.prime("pool", "set", "db", "5")
    run = project.start("queries")
    states = {"success": "adds load_My-Lake reads replaces unfilled", "failed": "refused"}
    assert project.result(run)[1] == states, project.logs(run)
    outputs = project.agent.client().get(path("runs", run, "outputs"))["outputs"]
    values = {one["instance"]: one["outputs"].get("return_value") for one in outputs}
    hosts = ["chat.example.com", "lake.example.com"]
    assert json.loads(values["reads"]) == {
        "absent": 0,
        "asked": 8443,
        "all": ["team-chat", "My-Lake"],
        "lake": ["loader", True, {"region": "eu"}],
        "text": "chat.example.com",
        "variables": {"api-key": 18, "bucket": 7, "last-page": 1, "stage": 4},
        "pools": {"db": 5, "default_pool": 128},
        "deleted": 0,
        "in a fork": hosts,
        "on disk": [],
    }
    assert (values["adds"], values["replaces"]) == (["own.example.com", hosts], ["new.example.com"])
    warnings = {name: [line for line in project.log(run, name) if line.startswith("warning")] for name in values}
    assert (warnings["reads"], warnings["adds"]) == ([], [])
    for name, subjects in (
        ("replaces", ("raw SQL", "My-Lake", "team_chat", "pool db")),
        ("unfilled", ("rendered_", "table dag")),
    ):
        assert all(subject in line for subject, line in zip(subjects, warnings[name], strict=True)), warnings
    secrets = project.agent.client().get(path("projects", "moved", "secrets"))["secrets"]
    assert [one["namespace"] for one in secrets if one["name"] == "AIRFLOW_VAR_STAGE"] == ["", "sales"]
