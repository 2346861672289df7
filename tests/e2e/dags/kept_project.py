"""What the DAGs of `project/dags/kept.py` need, and what they have found."""

from __future__ import annotations

import json

from agent.client.client import path
from tests.e2e.dags.dag_project import DagProject


def keep_files(project: DagProject) -> DagProject:
    """Give a project the folders that last, and two applied files."""
    settings = json.loads((project.root / "optimus.yaml").read_text())
    settings["namespaces"][0]["airflow"] |= {"keep": ["data", "include", "dags/rates"], "scratch": ["*.tmp"]}
    del settings["namespaces"][0]["airflow"]["env"]  # `job exec` would need its secret
    (project.root / "optimus.yaml").write_text(json.dumps(settings))
    (project.root / "dags/rates").mkdir()
    for name in ("rates/rate.csv", "fixed.csv"):
        (project.root / "dags" / name).write_text("1")
    return project


def seen_by(project: DagProject, run: str) -> list[str]:
    """Wait for a run of the DAG `kept`, and return what its last task has read."""
    assert project.result(run)[0] == "success", project.logs(run)
    assert "own copy" not in project.logs(run)
    (read,) = project.agent.client().get(path("runs", run, "outputs"), instance="read")["outputs"]
    return read["outputs"]["return_value"]
