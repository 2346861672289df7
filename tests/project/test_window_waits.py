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
        ((DAILY, "1d"), ("0 1 * * *", "1d"), True),  # its day is due later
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
    report = job("report", "", "1d", schedule={"after": "load"})
    report["task"]["window"]["location"] = "UTC"
    assert [name for name, _message in warnings(tmp_path, load, report)] == ["report"] * 2


@pytest.mark.parametrize(("hour", "warned"), [(1, True), (3, False), (5, True)])
def test_a_build_must_be_due_between_the_load_and_the_report(tmp_path: Path, hour: int, warned: bool) -> None:
    models = job("models", f"0 {hour} * * *", "1d", "select * from load", behavior={"needs_ticks": "latest"})
    found = warnings(
        tmp_path, job("load", DAILY, "1d"), models, job("report", "0 4 * * *", "1d", "select * from models")
    )
    assert ["load" in text and "models" in text for name, text in found if name == "report"] == [True] * warned


def test_a_job_that_needs_only_its_latest_tick_by_default_is_named_above_a_daily_one(tmp_path: Path) -> None:
    (found,) = warnings(tmp_path, job("copy", DAILY, "0h"), job("report", DAILY, "1d", "select * from copy"))
    assert (found[0], "copy" in found[1], "needs_ticks" in found[1]) == ("report", True, True)


def test_a_job_with_state_above_a_daily_one_gets_no_warning(tmp_path: Path) -> None:
    copy = job("copy", DAILY, "0h", state={"cursor": 0})
    assert warnings(tmp_path, copy, job("report", DAILY, "1d", "select * from copy")) == []
