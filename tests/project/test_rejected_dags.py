"""The DAGs that are left out together with a rejected one, which would miss their asset updates."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from agent.jobspec.files.project import parse_project
from agent.project.airflow.dag_folders import read_dags
from agent.project.airflow.imports import DagImport, Imported
from agent.project.airflow.rejections import AssetUse
from agent.project.sent_files import Packer
from tests.project.trees import write

SUBDAG = {"classes": ["SubDagOperator"]}  # a reason for a rejection


def dag(dag_id: str, condition: Any = None, **task: Any) -> dict[str, Any]:
    schedule = {"timetable": "AssetTriggeredTimetable", "on_assets": True, "condition": condition}
    awaited = (
        [{"name": condition, "uri": condition, "group": "asset", "extra": {}}] if isinstance(condition, str) else []
    )
    named = {"dag_id": dag_id, "job": dag_id, "file": "a.py", "sources": {"dags/a.py": ""}}
    return {
        **named,
        "tasks": {"a": {"step": "a", **task}},
        "schedule": schedule if condition else {},
        "awaited": awaited,
    }


def accepted(root: Path, *dags: dict[str, Any], version: str = "3.4.1", **missing: AssetUse) -> list[str]:
    write(root, {"dags/a.py": "", "r.txt": f"apache-airflow=={version}"})
    airflow = {"dags": "dags", "requirements": "r.txt"}
    settings = {"project": {"name": "shop"}, "namespaces": [{"name": "pay", "airflow": airflow}]}
    project, _problems = parse_project(json.dumps(settings), "optimus.yaml")
    order = DagImport(Packer(root), "pay", project.namespaces[0].airflow, {}, ())
    facts = order.facts_in(
        json.dumps({"version": version, "supported": [version.rpartition(".")[0]], "dags": dags}).encode()
    )
    folder = read_dags(order, lambda _file: (), lambda _order: Imported(facts, missing=missing), {})
    names = sorted({*folder.dag_ids.values()})
    assert sorted([*names, *{one.key for one in folder.errors}]) == sorted(one["dag_id"] for one in dags)
    return names


def test_the_producers_of_a_rejected_dag_are_rejected_and_so_are_theirs(tmp_path: Path) -> None:
    chain = dag("fetch", outlets=["raw"]), dag("load", "raw", outlets=["orders"])
    others = dag("mail", "orders"), dag("stock", outlets=["stock"])
    assert accepted(tmp_path, *chain, *others, dag("report", "orders")) == ["fetch", "load", "mail", "report", "stock"]
    assert accepted(tmp_path, *chain, *others, dag("report", "orders", **SUBDAG)) == ["stock"]


def test_a_dag_whose_job_is_invalid_counts_as_rejected(tmp_path: Path) -> None:
    report = dag("report", inlets=["orders"]) | {"schedule": {"timetable": "CronTriggerTimetable", "crons": ["x"]}}
    assert accepted(tmp_path, dag("load", outlets=["orders"]), report) == []


@pytest.mark.parametrize(("version", "names"), [("3.4.1", []), ("2.11.2", ["load"])])
def test_an_inlet_matters_only_where_prime_keeps_past_events(tmp_path: Path, version: str, names: list[str]) -> None:
    dags = dag("load", outlets=["orders"]), dag("report", inlets=["orders"], **SUBDAG)
    assert accepted(tmp_path, *dags, version=version) == names


def test_a_rejected_producer_holds_back_only_the_consumers_that_need_sets(tmp_path: Path) -> None:
    producers = dag("load", outlets=["orders"], **SUBDAG), dag("rates", outlets=["rates"])
    assert accepted(tmp_path, *producers, dag("any_of", ["any", "orders", "rates"])) == ["any_of", "rates"]
    assert accepted(tmp_path, *producers, dag("both", ["all", "orders", "rates"])) == []


def test_an_applied_dag_in_a_broken_file_keeps_its_producers_and_receivers(tmp_path: Path) -> None:
    dags = dag("load", outlets=["orders"]), dag("on_drop", "drop"), dag("stock", outlets=["stock"])
    assert accepted(tmp_path, *dags, report=AssetUse(frozenset({"orders", "drop"}), frozenset())) == ["stock"]
