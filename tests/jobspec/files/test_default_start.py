"""A schedule needs no start date unless the job's past matters."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime

import pytest

from agent.jobspec.files.job import dump_job, parse_job
from agent.jobspec.jobspec import ScheduleSpec
from agent.jobspec.timeline import BEGINNING_MS, Part, reaching_back
from agent.jobspec.timing.schedules import NO_START
from agent.util.timestamps import milliseconds
from tests.jobspec.specs import job

HEAD = "version: 3\nname: load\nowner: me\n"
DAILY = "schedule: {interval: 0 2 * * *}\n"
TASK = "task: {name: shell}\n"
WITHOUT_START = ScheduleSpec(interval="0 2 * * *", start_date=NO_START)


def ms(day: str, hour: int = 0) -> int:
    return milliseconds(datetime.fromisoformat(f"2026-{day}").replace(hour=hour, tzinfo=UTC))


def test_a_job_without_a_start_gets_the_default_and_is_written_without_it() -> None:
    spec = job(HEAD + DAILY + TASK)
    assert spec.schedule == WITHOUT_START
    assert "start_date" not in dump_job(spec)
    assert job(dump_job(spec)) == spec


@pytest.mark.parametrize("start", ["2000-01-01", NO_START])
def test_a_written_start_is_never_mistaken_for_the_default(start: str) -> None:
    spec = job(f"{HEAD}{TASK}schedule: {{interval: 0 2 * * *, start_date: '{start}'}}")
    assert spec.schedule.start_date == "2000-01-01" != NO_START


def test_an_inherited_start_is_used_and_a_job_without_a_schedule_gets_none() -> None:
    parents = [("this.yaml", "schedule: {start_date: 2026-01-01}")]
    assert parse_job(HEAD + DAILY + TASK, "job.yaml", parents).job.schedule.start_date == "2026-01-01"
    assert job(HEAD + TASK).schedule.start_date == ""


@pytest.mark.parametrize(
    "text",
    [
        HEAD + DAILY + "task: {name: shell, window: {size: 1d}}",
        HEAD + DAILY + "task: {name: shell, window: {preset: incremental}}",
        HEAD + TASK + "schedule: {times: [2026-03-01]}",
        HEAD + TASK + "schedule: {interval: '@once'}",
        HEAD + DAILY + TASK + "behavior: {catch_up: true}",
        HEAD + DAILY + TASK + "behavior: {depends_on_past: true}",
        HEAD + DAILY + TASK + "behavior: {needs_ticks: all}",
        HEAD + DAILY + TASK + "behavior: {compare_data: true}",
        HEAD + DAILY + TASK + "behavior: {batch_size: 5}",
    ],
)
def test_a_start_is_required_if_the_past_matters(text: str) -> None:
    assert [problem.key for problem in parse_job(text, "job.yaml").problems] == ["schedule.start_date"]


def test_removing_the_start_adds_no_past_ticks() -> None:
    old = replace(WITHOUT_START, start_date="2026-03-01")
    timeline = reaching_back([Part(old, through_ms=ms("06-01")), Part(WITHOUT_START, ms("06-01"))], ms("03-01"))
    assert timeline.next_ms(BEGINNING_MS) == ms("03-02", 2)


@pytest.mark.parametrize(("start", "first"), [("2026-01-01", "01-02"), ("2026-06-01", "03-01")])
def test_a_later_start_limits_the_past_but_keeps_the_ticks_since_the_first_apply(start: str, first: str) -> None:
    parts = [Part(WITHOUT_START, through_ms=ms("06-01")), Part(replace(WITHOUT_START, start_date=start), ms("06-01"))]
    timeline = reaching_back(parts, ms("03-01"))
    assert timeline.next_ms(BEGINNING_MS) == ms(first, 2)
    assert timeline.count(ms("02-28", 12), ms("04-01")) == 31
