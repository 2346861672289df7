"""What `job validate` says about the windows of two jobs."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from agent.project.checks.offline_checks import validate
from agent.project.folder import load_folder

KEY = "behavior.wait_for_window"
DAILY, WEDNESDAY = "0 2 * * *", "0 3 * * 3"


def job(name: str, interval: str, size: str, query: str = "select 1", **keys: Any) -> dict[str, Any]:
    config = {"URL": "sqlite:////data/shop.db", "TABLE": name}
    return {
        "version": 3,
        "name": name,
        "owner": "me",
        "schedule": {"start_date": "2024-01-01", "interval": interval},
        "task": {"name": "sql", "window": {"size": size}, "config": config},
        "x-query": query,
        **keys,
    }


def warnings(root: Path, *jobs: dict[str, Any]) -> list[tuple[str, str]]:
    (root / "optimus.yaml").write_text("project: {name: p}\nnamespaces: [{name: n, job: {path: jobs}}]\n")
    for spec in jobs:
        (root / "jobs" / spec["name"] / "assets").mkdir(parents=True)
        (root / "jobs" / spec["name"] / "job.yaml").write_text(json.dumps(spec))
        (root / "jobs" / spec["name"] / "assets" / "query.sql").write_text(spec["x-query"])
    return [(problem.file.split("/")[1], problem.message) for problem in validate(load_folder(root)).problems]


@pytest.mark.parametrize(
    ("load", "report", "warned"),
    [
        ((DAILY, "1d"), (DAILY, "1d"), False),
        ((DAILY, "1d"), ("0 5 * * *", "7d"), False),
        ((DAILY, "1d"), ("0 1 * * *", "1d"), False),  # no tick up to its time has the data, so the key would not help
        ((DAILY, "1d"), ("0 3 * * 1", "1w"), False),
        ((DAILY, "1d"), ("0 3 1 * *", "1M"), False),
        ((DAILY, "1d"), ("@once", "1w"), False),
        ((DAILY, "1d"), (WEDNESDAY, "1w"), True),
        ((DAILY, "1d"), ("0 3 3 * *", "1M"), True),
        (("@every 1s", "1h"), (DAILY, "1d"), True),
    ],
)
def test_the_key_is_named_where_a_run_does_not_wait_for_data_of_its_window(
    tmp_path: Path, load: tuple[str, str], report: tuple[str, str], warned: bool
) -> None:
    found = warnings(tmp_path, job("load", *load), job("report", *report, dependencies=[{"job": "load"}]))
    assert [(name, KEY in message) for name, message in found] == [("report", True)] * warned


def test_an_inferred_upstream_counts_unless_the_job_has_the_key_or_the_upstream_replaces_all(tmp_path: Path) -> None:
    (found,) = warnings(
        tmp_path,
        job("load", DAILY, "1d"),
        job("copy", DAILY, "1d", behavior={"needs_ticks": "latest"}),
        job("report", WEDNESDAY, "1w", "select * from load, copy"),
        job("patient", WEDNESDAY, "1w", "select * from load", behavior={"wait_for_window": True}),
    )
    assert (found[0], "load" in found[1], "copy" in found[1]) == ("report", True, False)


def test_a_job_that_runs_after_another_has_the_gaps_of_that_schedule(tmp_path: Path) -> None:
    load = job("load", "0 1 * * *", "1d")
    load["schedule"]["location"] = load["task"]["window"]["location"] = "Europe/Berlin"
    found = warnings(tmp_path, load, job("report", "", "1d", schedule={"after": "load"}))
    assert [name for name, _message in found] == ["report", "report"]
