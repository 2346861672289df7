"""A project whose tasks share their home, and read secret files at several kinds of places."""

from __future__ import annotations

import base64
import json
import zlib
from typing import Any, Final

from agent.client.client import path
from tests.e2e.dags.dag_project import DagProject
from tests.e2e.dags.mounted_project import HEAD

KEY: Final = "-----BEGIN KEY-----\nb25seS1mb3ItdGhpcy10ZXN0\n-----END KEY-----\n"
STORE: Final = bytes(range(256))
SECRET_FILES: Final = {
    "/opt/airflow/key.pem": "KEY_FILE",
    "/opt/airflow/dags/certs/store.p12": "base64:STORE_FILE",
    "/opt/airflow/data/key.pem": "KEY_FILE",
}
BUILD: Final = """
import zlib
HOME = Path("/opt/airflow")
LINES = len(Path(os.environ["KEY_PATH"]).read_text().splitlines())

def seen(file):
    status = os.stat(file)
    return [zlib.crc32(Path(file).read_bytes()), oct(status.st_mode & 0o777), status.st_uid == os.geteuid()]

@task
def deps():
    assert not (HOME / ".dbt").exists(), "another run has left it"
    (HOME / ".dbt").mkdir()
    (HOME / ".dbt/utils").write_text("1.3.0")
    (HOME / "dags/rate.txt").write_text("changed")
    (HOME / "dags/orders.db").write_text("rows")
    print(Path(os.environ["KEY_PATH"]).read_text())
    return os.environ["AIRFLOW__DATABASE__SQL_ALCHEMY_CONN"]

@task(task_id=f"read_{LINES}")
def read(database):
    assert "/opt/airflow" not in database and os.environ.get("WORKSPACE", "none") not in database
    files = [seen(file) for file in json.loads(os.environ["FILES"])]
    return [Path(".dbt/utils").read_text(), (HOME / "dags/rate.txt").read_text(), files]

@task
def keys():
    return [seen(file) for file in json.loads(os.environ["FILES"])]

with DAG("build", schedule=None):
    read(deps())

with DAG("keys", schedule=None):
    keys()
"""


def share_home(project: DagProject, files: dict[str, str] = SECRET_FILES, **keys: Any) -> DagProject:
    """Give a project these DAGs, and set the secrets as `init` advises. keys: further ones of `airflow`."""
    (project.root / "flows").mkdir(exist_ok=True)
    (project.root / "flows/build.py").write_text(HEAD + BUILD)
    (project.root / "flows/rate.txt").write_text("applied")
    airflow = {
        "dags": "dags",
        "requirements": "requirements.txt",
        "mounts": {"/opt/airflow/dags": "flows", "/opt/airflow/data": "data"},
        "keep": ["data"],
        "workspace": True,
        "shared_home": True,
        "secret_files": files,
        "env": {"KEY_PATH": "/opt/airflow/key.pem", "FILES": json.dumps([*files])},
    }
    own = {"name": "moved", "config": {"pool.db": 3}, "variables": {"bucket": "exports"}}
    settings = {"project": own, "namespaces": [{"name": "sales", "airflow": airflow | keys}]}
    (project.root / "optimus.yaml").write_text(json.dumps(settings))
    project.prime("secret", "set", "KEY_FILE", text=KEY)
    project.prime("secret", "set", "STORE_FILE", text=base64.encodebytes(STORE).decode())
    return project


def returned(project: DagProject, run: str, instance: str) -> Any:
    """Wait for the success of a run, and return the value of a task."""
    assert project.result(run)[0] == "success", project.logs(run)
    (found,) = project.agent.client().get(path("runs", run, "outputs"), instance=instance)["outputs"]
    return found["outputs"]["return_value"]


def as_seen(files: dict[str, str]) -> list[list[Any]]:
    """Return the checksum, the mode and the ownership that a task finds for secret files."""
    contents = (STORE if "STORE" in entry else KEY.encode() for entry in files.values())
    return [[zlib.crc32(content), "0o600", True] for content in contents]


def check_shared_home(project: DagProject, files: dict[str, str] = SECRET_FILES) -> str:
    """Run the DAG whose tasks pass files, and return its logs."""
    run = project.start("build")
    assert returned(project, run, "read_3") == ["1.3.0", "changed", as_seen(files)]
    logs = project.logs(run)
    assert KEY.splitlines()[1] not in logs
    changed, created = (line for line in logs.splitlines() if "warning" in line)
    assert "dags/rate.txt" in changed
    assert created.startswith("warning: orders.db is deleted")
    assert "airflow.keep" in project.prime("run", "show", run)
    return logs
