"""`behavior.lookback`, `on_stale` and `check_rows`: their values, and what contradicts them."""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import datetime

import pytest

from agent.jobspec import lookback
from agent.jobspec.bundle import Bundle
from agent.jobspec.checks.lookback_checks import lookback_problems
from agent.jobspec.files.job import dump_job, parse_job
from agent.jobspec.jobspec import OnStale, ScheduleSpec
from agent.jobspec.needed_ticks import past_kind
from agent.jobspec.timeline import Part, Timeline
from agent.util.timestamps import milliseconds
from tests.jobspec.specs import job

HOUR_MS = 3_600_000
TASK = {"name": "shell", "config": {"SCRIPT": "true"}}
DAG = {"task": None, "steps": {"load": {"task": "airflow", "config": {"PRIME_AIRFLOW": "task load"}}}}


def text(behavior: dict, size: str = "1d", interval: str = "0 2 * * *", **more: object) -> str:
    task = {**TASK, "window": {"size": size}} if size else TASK
    schedule = {"start_date": "2026-01-01", "interval": interval}
    keys = {"version": 3, "name": "orders", "owner": "me", "schedule": schedule, "behavior": behavior, "task": task}
    return json.dumps({key: value for key, value in (keys | more).items() if value is not None})


@pytest.mark.parametrize(("written", "hours"), [("3d", 72), ("4w", 672), ("6h", 6), ("1d12h", 36), ("7200s", 2)])
def test_a_lookback_implies_run_and_is_written_back_as_it_was(written: str, hours: int) -> None:
    spec = job(text({"lookback": written}))
    assert lookback.length_ms(spec.behavior.lookback) == hours * HOUR_MS
    assert spec.behavior.when_stale is OnStale.RUN
    assert job(dump_job(spec)) == spec


def test_run_with_a_window_counts_as_a_written_all() -> None:
    assert not past_kind(job(text({"on_stale": "run"}))).may_need_older
    assert past_kind(job(text({"on_stale": "ignore"}))).may_need_older
    assert past_kind(job(text({"on_stale": "run"}, size=""))).closes_earlier


@pytest.mark.parametrize(
    ("behavior", "more"),
    [
        *(({"lookback": wrong}, {}) for wrong in (3, "3 months", "0d", "-1h", "29d")),
        ({"lookback": "3d", "on_stale": "wait"}, {}),
        ({"lookback": "3d", "on_stale": "ignore"}, {}),
        ({"lookback": "3d", "depends_on_past": True}, {}),
        ({"lookback": "3d", "needs_ticks": "latest"}, {}),
        ({"lookback": "3d"}, {"state": {"last": 0}}),
        ({"lookback": "3d"}, {"task": {**TASK, "latest_only": True}}),
        ({"on_stale": "again"}, {}),
        ({"on_stale": "run"}, {"state": {"last": 0}}),
        ({"on_stale": "run"}, {"schedule": None}),
        ({"on_stale": "run"}, {"task": {**TASK, "approval": {"within": "1h"}}}),
        ({"on_stale": "ignore"}, DAG),
    ],
)
def test_a_key_that_cannot_be_honoured_gets_one_error(behavior: dict, more: dict) -> None:
    problems = parse_job(text(behavior, **more), "job.yaml").problems
    assert [(one.key, one.severity) for one in problems] == [(f"behavior.{next(iter(behavior))}", "error")]


def test_a_revision_of_a_job_that_ignores_changes_gets_a_warning() -> None:
    problems = parse_job(text({"on_stale": "ignore"}, revision=2), "job.yaml").problems
    assert [(one.key, one.severity) for one in problems] == [("revision", "warning")]


def severities(spec) -> list[str]:
    bundle = Bundle(job=spec, project="p", namespace="n", plugins={})
    return [one.severity for one in lookback_problems(bundle, "job.yaml")]


@pytest.mark.parametrize(
    ("written", "size", "interval", "expected"),
    [
        (None, "3d", "0 2 * * *", []),
        ("28d", "1d", "0 2 * * *", []),
        ("3d", "1d", "0 2 * * 1-5", []),
        ("31h", "1h", "0 * * * *", []),
        ("32h", "1h", "0 * * * *", ["error"]),
        ("3d", "", "0 2 * * *", ["error"]),
        ("3d", "3d", "0 2 * * *", ["error"]),
        ("3h", "1d", "0 * * * *", []),
        ("3h", "2d", "0 */6 * * *", ["error"]),
        ("3d", "1w", "0 2 * * 1", []),
        ("3d", "1d", "0 2 1 * *", ["warning"]),
    ],
)
def test_a_lookback_must_fit_the_window_and_the_schedule(written: str, size: str, interval: str, expected) -> None:
    assert severities(job(text({"lookback": written}, size, interval))) == expected


def test_an_invalid_schedule_is_left_to_its_own_check() -> None:
    spec = job(text({"lookback": "3d"}))
    assert severities(replace(spec, schedule=replace(spec.schedule, location="Nowhere"))) == []


@pytest.mark.parametrize(
    ("interval", "tick", "written", "count"),
    [
        ("0 4 * * *", "2026-10-26T04:00+01:00", "3d", 3),
        ("0 4 * * *", "2026-03-30T04:00+02:00", "3d", 3),
        ("0 4 * * *", "2026-01-03T04:00+01:00", "3d", 1),
        ("0 * * * *", "2026-03-06T04:00+01:00", "6h", 6),
        ("0 * * * *", "2026-03-06T04:00+01:00", "3d", lookback.TICKS_MAX),
    ],
    ids=["a long day", "a short day", "the start", "hours", "the limit"],
)
def test_a_lookback_counts_days_on_the_clock_of_the_schedule(interval: str, tick: str, written: str, count) -> None:
    timeline = Timeline.of(ScheduleSpec(interval=interval, location="Europe/Berlin", start_date="2026-01-01"))
    tick_ms = milliseconds(datetime.fromisoformat(tick))
    assert len(lookback.ticks_before(timeline, tick_ms, lookback.length_ms(written))) == count


@pytest.mark.parametrize("written", ["6h", "1d", "36h", "2d"])
@pytest.mark.parametrize("later", ["0 2 * * *", "40 2 * * *", "0 1 * * *", "0 2 * * 1-5", "0 2 * * 1", "0 9,17 * * *"])
def test_exactly_one_reload_of_a_tick_follows_the_end_of_its_lookback(later, written):
    changed_ms = milliseconds(datetime.fromisoformat("2026-01-10T00:00Z"))
    first = ScheduleSpec(interval="0 2 * * *", start_date="2026-01-01")
    timeline = Timeline((Part(first, through_ms=changed_ms), Part(replace(first, interval=later), after_ms=changed_ms)))
    length_ms = lookback.length_ms(written)
    ticks = timeline.listed(0, changed_ms + 200 * lookback.DAY_MS, 25)
    completed = []
    for tick_ms in ticks:
        completed += [one for one in lookback.ticks_before(timeline, tick_ms, length_ms) if one + length_ms <= tick_ms]
    assert sorted(completed) == [one for one in ticks if one + length_ms <= ticks[-1]]


def test_check_rows_changes_a_job_only_if_it_is_false_and_no_dag_has_it() -> None:
    assert job(text({"check_rows": True})) == job(text({}))
    assert job(text({"check_rows": False})).behavior.check_rows is False
    problems = parse_job(text({"check_rows": False}, **DAG), "job.yaml").problems
    assert [problem.key for problem in problems] == ["behavior.check_rows"]
