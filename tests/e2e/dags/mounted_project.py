"""A project with the paths of Airflow's image, whose DAG is shaped by secrets."""

from __future__ import annotations

import json
import re
from typing import Any, Final

from agent.client.client import path
from tests.e2e.dags.dag_project import DagProject

MOUNTS: Final = {
    "/opt/airflow/dags/billing": "billing",
    "/opt/airflow/rates.json": "settings/rates.json",
    "/opt/airflow/data": "data",
    "/opt/shop/lib": "lib",
}
HEAD: Final = """
import json, os, subprocess
from pathlib import Path
try:
    from airflow.sdk import DAG, Variable, task
except ImportError:
    from airflow.decorators import task
    from airflow.models import DAG, Variable
"""
SALES: Final = """
from regions import REGIONS
VAT = json.loads(Path("/opt/airflow/rates.json").read_text())["vat"]
Variable.set("imported", "yes")

@task
def load(name):
    with open("/opt/airflow/data/loaded", "a") as file:
        print(name, VAT, file=file)
    seen = subprocess.getoutput("cd /; while read line; do echo $line; done < /opt/airflow/data/loaded")
    return [__file__, os.getcwd(), seen]

with DAG("sales", schedule=None):
    for region in REGIONS:
        load.override(task_id=f"{Variable.get('stage')}_{region}")(region)
"""
FILES: Final = {
    "billing/sales.py": HEAD + SALES,
    "billing/plain.py": HEAD + 'with DAG("plain", schedule=None):\n    task(task_id="one")(lambda: 1)()\n',
    "lib/regions.py": 'import os\nREGIONS = os.getenv("REGIONS", "none").split(",")[:1]\n',
    "settings/rates.json": '{"vat": 19}',
}


def mount_files(project: DagProject, **keys: Any) -> DagProject:
    """Give a project these files and their table, and set the secrets. keys: further ones of `airflow`."""
    for name, text in FILES.items():
        (project.root / name).parent.mkdir(exist_ok=True)
        (project.root / name).write_text(text)
    env = {
        "PYTHONPATH": "/opt/shop/lib",
        "REGIONS": "{{ .secret.REGIONS }}",
        "AIRFLOW__CORE__EXECUTOR": "CeleryExecutor",
    }
    airflow = {"dags": "dags", "requirements": "requirements.txt", "mounts": MOUNTS, "keep": ["data"], "env": env}
    settings = {"project": {"name": "moved"}, "namespaces": [{"name": "sales", "airflow": airflow | keys}]}
    (project.root / "optimus.yaml").write_text(json.dumps(settings))
    (project.root / "secrets.env").write_text(
        "REGIONS=de,fr\nAIRFLOW_VAR_STAGE=live\nAIRFLOW_VAR_TOKEN=t0ken-of-shop\n"
    )
    project.prime("secret", "import", "secrets.env")
    return project


def check_mounted_runs(project: DagProject) -> None:
    """Run the DAG twice, and compare what it has seen with the layout of the image."""
    for lines in ("de 19", "de 19\nde 19"):
        run = project.start("sales")
        assert project.result(run) == ("success", {"success": "live_de"}), project.logs(run)
        (left,) = project.agent.client().get(path("runs", run, "outputs"))["outputs"]
        assert left["outputs"] == {"return_value": ["/opt/airflow/dags/billing/sales.py", "/opt/airflow", lines]}
        assert not re.search("warning|cold start", log := project.logs(run)), log
