"""The jobs that receive asset events from the REST API."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from agent.jobspec.files.project import parse_project
from agent.project.airflow.dag_folders import read_dags
from agent.project.airflow.imports import DagImport, Imported
from agent.project.sent_files import Packer
from prime._dag_contract import receiver_job
from tests.project.trees import write

URI = "s3://drop/orders"
CONSUMER = {
    "dag_id": "sales",
    "job": "sales",
    "file": "a.py",
    "sources": {"dags/a.py": ""},
    "tasks": {"load": {"step": "load"}},
    "schedule": {"timetable": "AssetTriggeredTimetable", "on_assets": True, "condition": URI},
    "awaited": [{"name": URI, "uri": URI, "group": "asset", "extra": {}}],
}


@pytest.mark.parametrize("names", [None, [], [URI]])
def test_an_asset_without_a_producer_gets_a_receiver(tmp_path: Path, names: list[str] | None) -> None:
    write(tmp_path, {"dags/a.py": "", "r.txt": "apache-airflow==3.4.1"})
    airflow = {"dags": "dags", "requirements": "r.txt", **({} if names is None else {"external_assets": names})}
    settings = {"project": {"name": "shop"}, "namespaces": [{"name": "pay", "airflow": airflow}]}
    project, _problems = parse_project(json.dumps(settings), "optimus.yaml")
    order = DagImport(Packer(tmp_path), "pay", project.namespaces[0].airflow, {}, ())
    facts = order.facts_in(json.dumps({"version": "3.4.1", "supported": ["3.4"], "dags": [CONSUMER]}).encode())
    jobs = [job for job, _parents in read_dags(order, lambda _file: (), lambda _order: Imported(facts), {}).jobs]

    receiver = receiver_job("pay", URI)
    assert len(jobs) == 2
    assert any(receiver.encode() in asset for asset in jobs[0].assets.values())
