"""Warnings about gaps, overlaps and zones of windows."""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import pytest

from agent.jobspec.bundle import Bundle
from agent.jobspec.checks.window_checks import window_problems
from agent.jobspec.errors import Severity
from agent.jobspec.jobspec import BehaviorSpec, JobSpec, NeedsTicks, ScheduleSpec, TaskSpec, WindowSpec
from agent.jobspec.timing.time_lists import TimeList
from tests.api.harness import in_loop, prime

NOW = datetime(2026, 6, 10, 12, tzinfo=UTC)
BERLIN = "Europe/Berlin"
DAY, LOCAL_DAY, UTC_DAY = (WindowSpec(size="1d", location=zone) for zone in ("", BERLIN, "UTC"))


ALL = BehaviorSpec(needs_ticks=NeedsTicks.ALL)
TODAY = WindowSpec(size="1d", shift_by="1d")


def problems_of(interval, zone, window, version=3, behavior=None, **dates):
    schedule = ScheduleSpec(interval=interval, location=zone, **{"start_date": "2026-01-01", **dates})
    job = JobSpec(version=version, name="job", owner="me", schedule=schedule, task=TaskSpec(name="a", window=window))
    job = replace(job, behavior=behavior or BehaviorSpec(needs_ticks=NeedsTicks.LATEST))
    bundle = Bundle(job=job, project="p", namespace="n", plugins={})
    return window_problems(bundle, NOW, "job.yaml")


def warned(*arguments, **named):
    return [problem.message for problem in problems_of(*arguments, **named)]


@pytest.mark.parametrize(
    ("interval", "zone", "window"),
    [
        ("0 2 * * *", "UTC", DAY),
        ("0 1 * * *", BERLIN, LOCAL_DAY),
        ("30 2 * * *", BERLIN, LOCAL_DAY),  # a time that is skipped, and repeated
        ("0 6 * * *", BERLIN, UTC_DAY),
        ("0 1 * * *", BERLIN, WindowSpec(size="7d", location=BERLIN)),  # always overlaps
        ("0 1 * * 1-5", BERLIN, LOCAL_DAY),  # a gap on each weekend
        ("0 9-17 * * 1-5", BERLIN, WindowSpec(size="1h")),
        ("0 * * * *", BERLIN, WindowSpec(size="1h")),
        ("0 * * * *", BERLIN, LOCAL_DAY),
        ("@every 1s", BERLIN, LOCAL_DAY),
        ("@every 7h", "UTC", DAY),
        ("0 3 * * 3", BERLIN, WindowSpec(size="1w", location=BERLIN)),
        ("0 3 1 * *", "UTC", WindowSpec(size="1M")),
        ("0 3 1,15 * *", "UTC", WindowSpec(size="1M")),
        ("0 3 1 * *", "UTC", DAY),  # always a gap
        ("0 3 1 1 *", "UTC", WindowSpec(size="1y")),
        ("0 1 * * *", "Etc/UTC", DAY),
        ("0 1 * * *", BERLIN, WindowSpec(preset="incremental")),
        ("0 1 * * *", BERLIN, WindowSpec(truncate_to="None")),
        ("@once", BERLIN, DAY),
        ("", BERLIN, DAY),
        ("0 1 * * *", BERLIN, WindowSpec(size="9999y")),  # an error of its own
    ],
)
def test_windows_that_are_the_same_all_year_get_no_warning(interval: str, zone: str, window: WindowSpec) -> None:
    assert warned(interval, zone, window) == []


@pytest.mark.parametrize(
    ("interval", "zone", "window", "lost"),
    [
        ("0 1 * * *", BERLIN, UTC_DAY, "2026-10-24T00:00:00Z to 2026-10-25T00:00:00Z"),
        ("30 22 * * *", "UTC", LOCAL_DAY, "2027-03-26T23:00:00Z to 2027-03-27T23:00:00Z"),
        ("0 6 * * *", BERLIN, WindowSpec(size="24h", location=BERLIN), "2026-10-24T04:00:00Z to 2026-10-24T05:00:00Z"),
        (
            "@every 1s",
            "UTC",
            WindowSpec(size="24h", truncate_to="d", location=BERLIN),
            "2026-10-24T22:00:00Z to 2026-10-24T23:00:00Z",
        ),
        ("0 3 1 * *", "UTC", WindowSpec(size="30d"), "2027-03-01T00:00:00Z to 2027-03-02T00:00:00Z"),
        ("0 3 */2 * *", "UTC", WindowSpec(size="2d"), "2027-01-30T00:00:00Z to 2027-01-31T00:00:00Z"),
    ],
)
def test_a_rare_gap_or_overlap_is_named(interval: str, zone: str, window: WindowSpec, lost: str) -> None:
    (message,) = warned(interval, zone, window)
    assert lost in message


def test_only_the_ticks_within_the_dates_of_the_schedule_count() -> None:
    assert warned("0 1 * * *", BERLIN, UTC_DAY, end_date="2026-10-01") == []
    assert warned("0 1 * * *", BERLIN, UTC_DAY, end_date="2026-02-01") == []
    (overlap,) = warned("0 1 * * *", BERLIN, UTC_DAY, start_date="2026-11-01")
    assert "2027-03-27T00:00:00Z to 2027-03-28T00:00:00Z" in overlap


def test_a_window_that_can_only_count_in_utc_is_warned_of() -> None:
    assert warned("0 2 * * *", "Asia/Singapore", UTC_DAY) == []
    (message,) = warned("0 2 * * *", "Asia/Singapore", WindowSpec(size="24h", truncate_to="d"), version=2)
    assert "version: 3" in message
    assert warned("0 2 * * *", "Asia/Singapore", None, version=1) == []


@in_loop
async def test_an_apply_has_the_warnings(tmp_path: Path) -> None:
    schedule = {"start_date": "2024-01-01", "interval": "0 1 * * *", "location": BERLIN}
    task = {
        "name": "container",
        "executor": "mock",
        "window": {"size": "1d", "location": "UTC"},
        "config": {"IMAGE": "none"},
    }
    text = json.dumps(
        {
            "version": 3,
            "name": "nightly",
            "owner": "me",
            "schedule": schedule,
            "task": task,
            "behavior": {"needs_ticks": "latest"},
        }
    )
    async with prime(tmp_path) as agent:
        sent = {"specs": [{"path": "job.yaml", "yaml": text}]}
        answer = await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", sent)
        assert [one["key"] for one in answer["warnings"]] == ["task.window"]


BUSINESS_DAYS = TimeList(tuple(datetime(2026, 7, day, 6, tzinfo=UTC) for day in (1, 2, 3, 6, 7)), final=True).interval


@pytest.mark.parametrize(
    ("interval", "zone", "window", "gap", "cure"),
    [
        ("0 2 * * MON-FRI", "UTC", DAY, "Friday 2026-06-12 00:00 to Sunday 2026-06-14 00:00", "`0 2 * * *`"),
        (BUSINESS_DAYS, "UTC", DAY, "2026-07-03", "incremental"),
        ("0 6 * * * except 2025-05-01 2027-05-01", "UTC", DAY, "2027-04-30", "`0 6 * * *`"),
        ("0 */6 * * *", "UTC", TODAY, "2026-06-10 18:00 to Thursday 2026-06-11 00:00", "lookback: 6h"),
        ("0 9,17 * * *", "UTC", WindowSpec(size="8h"), "2026-06-10 17:00", "incremental"),
        ("0 9,17 * * 1-5", "UTC", WindowSpec(size="8h"), "2026-06-10 17:00", "incremental"),
        ("0 2 * * *; 0 3 1 * *", "UTC", WindowSpec(size="1h"), "2026-06-10 02:00", "incremental"),
        ("0 5 * * *", BERLIN, WindowSpec(size="24h", location=BERLIN), "2026-10-24 05:00", "incremental"),
    ],
)
def test_a_job_that_needs_all_its_ticks_is_told_of_its_first_gap(interval, zone, window, gap, cure) -> None:
    (warning,) = (one for one in warned(interval, zone, window, behavior=ALL) if "expect_gaps" in one)
    assert gap in warning
    assert cure in warning
    assert warned(interval, zone, WindowSpec(preset="incremental"), behavior=ALL) == []
    assert not any("expect_gaps" in one for one in warned(interval, zone, window))


@pytest.mark.parametrize(
    ("interval", "window", "dates"),
    [
        ("0 2 * * *", DAY, {}),
        ("0 2 * * MON-FRI", WindowSpec(size="3d"), {}),
        ("0 2 * * MON-FRI", DAY, {"end_date": "2026-06-11"}),  # it ends before the weekend
        ("0 2 * * MON-FRI", DAY, {"end_date": "2026-02-01"}),
        ("0 3 1 * *", WindowSpec(size="1M"), {}),
        ("0 3 1 1 *", WindowSpec(size="1y"), {}),
        ("@every 1s", DAY, {}),
        ("0 2 * * *", WindowSpec(size="99999999d"), {}),
    ],
)
def test_windows_that_cover_all_coming_time_give_no_warning(interval, window, dates) -> None:
    assert warned(interval, "UTC", window, behavior=ALL, **dates) == []


@pytest.mark.parametrize(
    ("interval", "window", "severity"),
    [
        ("0 2 * * MON-FRI", DAY, Severity.ERROR),
        ("0 2 * * MON-FRI", TODAY, Severity.ERROR),
        ("0 2 * * *", TODAY, Severity.WARNING),
        ("0 */6 * * *", TODAY, Severity.WARNING),
        ("0 2 1 * *", WindowSpec(size="1M", shift_by="1M"), Severity.WARNING),
    ],
)
def test_time_outside_all_windows_is_an_error_even_without_needs_ticks(interval, window, severity) -> None:
    assert [one.severity for one in problems_of(interval, "UTC", window, behavior=BehaviorSpec())] == [severity]


def test_expected_gaps_give_no_warning() -> None:
    assert warned("0 2 * * MON-FRI", "UTC", DAY, behavior=replace(ALL, expect_gaps=True)) == []


def test_a_lookback_covers_the_rest_of_a_window_that_had_not_ended() -> None:
    assert warned("0 */6 * * *", "UTC", TODAY, behavior=BehaviorSpec(lookback="6h")) == []
    assert warned("0 */6 * * *", "UTC", TODAY, behavior=BehaviorSpec(lookback="1s")) == []
