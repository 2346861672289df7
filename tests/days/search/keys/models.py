"""A stand-in for a dbt project with one incremental model. It reports its results with the real task's code."""

from __future__ import annotations

import base64
import json
from collections.abc import Mapping
from typing import Any

from agent.jobspec.tables import dbt_models
from agent.plugins.programs.dbt.models import Listed
from agent.plugins.programs.dbt.results import Result, digest
from prime._dbt_contract import LISTING, RESULTS
from tests.days.search.keys.stories import KeyJob
from tests.project.trees import lib


def _node(job: KeyJob) -> str:
    return f"model.shop.{job.name}"


def _listing(job: KeyJob) -> bytes:
    reads = tuple(f"w.{name}" for name in job.above)
    node = _node(job)
    model = dbt_models.Model(node, f"w.{job.name}", digest(node), reads, instance="dbt", kind="incremental", code="1")
    return dbt_models.encode(dbt_models.Graph((model,)))


def as_dbt_job(job: KeyJob, spec: dict[str, Any]) -> dict[str, Any]:
    """Give a job's spec the `dbt` task, and return what the command line would send along with it."""
    config = spec["task"]["config"] | {"MODELS": "true", "INSTALL": "false", "INCREMENTAL": "repair"}
    spec["task"] = {"name": "dbt", "executor": "sim", "config": config}
    spec["files"] = ["lib"]
    return lib({"dbt_project.yml": ""}) | {"assets": {LISTING: base64.b64encode(_listing(job)).decode()}}


def is_refresh(environment: Mapping[str, str]) -> bool:
    return bool(json.loads(environment.get("ORDERS", "{}")).get("refresh"))


def outputs_of(job: KeyJob, *, succeeds: bool, from_nothing: bool) -> dict[str, Any]:
    listed = Listed(json.loads(_listing(job)))
    results = listed.results([Result(_node(job), "success" if succeeds else "error")], (), resumable=False, host="")
    return {RESULTS: results | listed.observations([_node(job)] if succeeds and from_nothing else [], {}, {})}
