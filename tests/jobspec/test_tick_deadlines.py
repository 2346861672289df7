"""Deadlines that count from a tick, with the clocks of the schedule's location."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest

from agent.jobspec.jobspec import ScheduleSpec
from agent.jobspec.tick_deadlines import deadline_of, latest_overdue, next_deadline
from agent.jobspec.timeline import Timeline

JAKARTA = "Asia/Jakarta"  # UTC+7, always
NEW_YORK = "America/New_York"  # UTC-5, -4 from 2026-03-08 07:00Z to 2026-11-01 06:00Z


def at(text: str) -> datetime:
    return datetime.fromisoformat(f"2026-{text}+00:00")


@pytest.mark.parametrize(
    ("tick", "rule", "location", "deadline"),
    [
        ("03-01T02:00", "3h", JAKARTA, "03-01T05:00"),
        ("03-01T02:00", "1h30m", "UTC", "03-01T03:30"),
        ("03-01T02:00", "07:00", "UTC", "03-01T07:00"),
        ("03-01T07:00", "07:00", "UTC", "03-02T07:00"),
        ("03-01T22:00", "07:00", "UTC", "03-02T07:00"),
        ("03-01T22:00", "07:00", JAKARTA, "03-02T00:00"),
        ("03-08T05:00", "07:00", NEW_YORK, "03-08T11:00"),
        ("03-08T05:00", "02:30", NEW_YORK, "03-08T07:30"),  # clocks never show it on this day
        ("11-01T05:00", "07:00", NEW_YORK, "11-01T12:00"),
    ],
)
def test_a_deadline_is_a_time_after_the_tick_or_the_next_time_of_day(
    tick: str, rule: str, location: str, deadline: str
) -> None:
    assert deadline_of(at(tick), rule, location) == at(deadline)


@pytest.mark.parametrize("interval", ["0 2 * * *", "*/7 * * * *", "0 7 * * *", "@weekly"])
@pytest.mark.parametrize("rule", ["3h", "07:00", "00:00", "36h"])
@pytest.mark.parametrize("location", ["UTC", NEW_YORK])
def test_the_latest_overdue_tick_is_the_one_before_the_first_that_still_has_time(
    interval: str, rule: str, location: str
) -> None:
    schedule = Timeline.of(ScheduleSpec(start_date="2025-01-01", interval=interval, location=location))
    for start in (at("03-07T05:13"), at("10-31T06:59"), at("07-01T00:00")):
        for hours in range(0, 52, 3):
            now = start + timedelta(hours=hours)
            tick = latest_overdue(schedule, rule, now)
            assert tick is not None
            assert deadline_of(tick, rule, location) <= now
            following = next_deadline(schedule, rule, now)
            assert following is not None
            assert following > now
            assert latest_overdue(schedule, rule, following - timedelta(seconds=1)) == tick


def test_a_schedule_that_has_not_begun_or_has_ended_has_no_deadline() -> None:
    schedule = Timeline.of(ScheduleSpec(start_date="2026-01-01", end_date="2026-01-05", interval="@daily"))
    assert latest_overdue(schedule, "3h", datetime(2025, 12, 1, tzinfo=UTC)) is None
    assert latest_overdue(schedule, "07:00", datetime(2025, 12, 1, tzinfo=UTC)) is None
    assert next_deadline(schedule, "3h", datetime(2026, 2, 1, tzinfo=UTC)) is None
