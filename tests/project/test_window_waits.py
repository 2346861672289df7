"""What `job validate` says about the windows of two jobs."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from agent.project.checks.offline_checks import validate
from agent.project.folder import load_folder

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
        ((DAILY, "1d"), ("0 1 * * *", "1d"), False),  # it waits for its day
        ((DAILY, "1d"), ("0 3 * * 1", "1w"), False),
        ((DAILY, "1d"), ("0 3 1 * *", "1M"), False),
        ((DAILY, "1d"), ("@once", "1w"), False),
        ((DAILY, "1d"), (WEDNESDAY, "1w"), False),
        ((DAILY, "1d"), ("0 3 3 * *", "1M"), False),
        (("@every 1s", "1h"), (DAILY, "1d"), False),
        (("0 0 * * *", "1d"), ("0 0 * * *", "1d"), False),
        ((DAILY, "1d", "-1d"), ("0 1 * * *", "1d"), True),  # its day is loaded after its next tick
    ],
)
def test_a_job_that_cannot_wait_for_the_data_of_its_window_is_told_to_run_later(
    tmp_path: Path, load: tuple[str, ...], report: tuple[str, str], warned: bool
) -> None:
    upstream = job("load", *load[:2])
    upstream["task"]["window"] |= dict(zip(["shift_by"], load[2:], strict=False))
    found = warnings(tmp_path, upstream, job("report", *report, dependencies=[{"job": "load"}]))
    assert [(name, "later" in message) for name, message in found] == [("report", True)] * warned


def test_an_inferred_upstream_counts_unless_it_replaces_all_its_data(tmp_path: Path) -> None:
    upstreams = job("load", DAILY, "1d"), job("copy", DAILY, "1d", behavior={"needs_ticks": "latest"})
    for upstream in upstreams:
        upstream["task"]["window"]["shift_by"] = "-1d"
    (found,) = warnings(tmp_path, *upstreams, job("report", "0 1 * * *", "1d", "select * from load, copy"))
    assert (found[0], "load" in found[1], "copy" in found[1]) == ("report", True, False)


def test_a_job_that_runs_after_another_has_the_gaps_of_that_schedule(tmp_path: Path) -> None:
    load = job("load", "0 1 * * *", "1d")
    load["schedule"]["location"] = load["task"]["window"]["location"] = "Europe/Berlin"
    report = job("report", "", "1d", schedule={"after": "load"})
    report["task"]["window"]["location"] = "UTC"
    assert [name for name, _message in warnings(tmp_path, load, report)] == ["report"]


@pytest.mark.parametrize(
    ("behavior", "rejected"), [({"needs_ticks": "latest"}, ["report"]), ({"expect_gaps": True}, [])]
)
def test_a_follower_of_a_weekday_job_is_rejected_unless_that_job_expects_gaps(tmp_path, behavior, rejected):
    load = job("load", "0 2 * * MON-FRI", "1d", behavior=behavior)
    found = warnings(tmp_path, load, job("report", "", "1d", schedule={"after": "load"}))
    assert [name for name, message in found if "no run covers" in message] == rejected
    assert validate(load_folder(tmp_path)).problems[0].severity == "error" if rejected else not found


@pytest.mark.parametrize(("hour", "warned"), [(1, True), (3, False), (5, True)])
def test_a_build_must_be_due_between_the_load_and_the_report(tmp_path: Path, hour: int, warned: bool) -> None:
    models = job("models", f"0 {hour} * * *", "0h", "select * from load", behavior={"needs_ticks": "latest"})
    found = warnings(
        tmp_path, job("load", DAILY, "1d"), models, job("report", "0 4 * * *", "1d", "select * from models")
    )
    assert ["load" in text and "models" in text for name, text in found if name == "report"] == [True] * warned


def test_a_job_without_a_window_above_a_daily_one_is_a_full_rebuild_and_gets_no_warning(tmp_path: Path) -> None:
    assert warnings(tmp_path, job("copy", DAILY, "0h"), job("report", DAILY, "1d", "select * from copy")) == []


def test_a_job_with_state_above_a_daily_one_gets_no_warning(tmp_path: Path) -> None:
    copy = job("copy", DAILY, "0h", state={"cursor": 0})
    assert warnings(tmp_path, copy, job("report", DAILY, "1d", "select * from copy")) == []
