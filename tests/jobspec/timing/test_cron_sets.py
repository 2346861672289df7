"""Schedules made of several intervals, and days without ticks."""

from __future__ import annotations

from datetime import UTC, date, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from agent.jobspec.timing.cron import Schedule, parse
from agent.jobspec.timing.cron_sets import UnionRule
from tests.framework.effort import examples

ZONES = ("UTC", "America/New_York", "Asia/Jakarta", "America/Sao_Paulo")
PARTS = ("0 2 * * *", "30 1 * * MON", "*/30 * * * *", "@every 7h", "0 0 1 * *")
BEGIN = datetime(2018, 10, 20, tzinfo=UTC)  # days around changes of the clock, one of which has no midnight


def ticks(schedule: Schedule, first: datetime, last: datetime) -> list[datetime]:
    found, at = [], first - timedelta(microseconds=1)
    while (at := schedule.next(at)) <= last:
        found.append(at)
    return found


@given(
    st.sampled_from(ZONES),
    st.lists(st.sampled_from(PARTS), min_size=1, max_size=3, unique=True),
    st.sets(st.integers(0, 30), max_size=5),
)
@settings(max_examples=examples(30))  # each looks at a month
def test_the_ticks_are_those_of_all_parts_without_the_days(zone: str, parts: list[str], off: set[int]) -> None:
    days = sorted(date(2018, 10, 20) + timedelta(days=number) for number in off)
    text = "; ".join(parts) + (f" except {' '.join(map(str, days))}" if days else "")
    schedule, last = parse(text, location=zone), BEGIN + timedelta(days=32)
    rules = [parse(part, location=zone) for part in parts]
    wanted = sorted(
        {at for rule in rules for at in ticks(rule, BEGIN, last) if at.astimezone(ZoneInfo(zone)).date() not in days}
    )
    assert ticks(schedule, BEGIN, last) == wanted
    assert schedule.count(BEGIN, last) == len(wanted)
    backwards, at = [], last + timedelta(microseconds=1)
    while (at := schedule.prev(at)) >= BEGIN:
        backwards.append(at)
    assert backwards[::-1] == wanted


@pytest.mark.parametrize(
    "text",
    ["0 2 * * *;", "; ".join(["@daily"] * 21), "0 2 * * * except", "@once; @daily", "@daily except 2026-13-01"],
)
def test_what_is_no_schedule(text: str) -> None:
    with pytest.raises(ValueError):  # noqa: PT011 - whatever it says
        parse(text)


def test_a_thousand_days_are_enough() -> None:
    days = " ".join(str(date(2026, 1, 1) + timedelta(days=number)) for number in range(1001))
    with pytest.raises(ValueError, match="1000"):
        parse(f"@daily except {days}")
    assert parse(f"@daily except {days[:-11]}").next(BEGIN) > BEGIN


@pytest.mark.parametrize("zone", [*ZONES, "Australia/Lord_Howe", "America/Havana"])
@pytest.mark.parametrize("text", ["30 0-3,23 * * *; 0 */3 * * SUN; 30 3 * * *", "@every 7h; 0 2 * * MON-FRI"])
def test_counting_by_days_agrees_with_visiting_each_tick(text: str, zone: str) -> None:
    schedule = parse(text, location=zone)
    first, last = datetime(2018, 9, 20, 2, 30, tzinfo=UTC), datetime(2019, 4, 20, 3, tzinfo=UTC)
    assert schedule.count(first, last) == len(ticks(schedule, first, last))


def test_decades_of_frequent_intervals_are_counted_without_visiting_each_tick(monkeypatch: pytest.MonkeyPatch) -> None:
    visited, visit = [], UnionRule._visited
    monkeypatch.setattr(UnionRule, "_visited", lambda rule, *span: visited.append(span) or visit(rule, *span))
    first, last = datetime(2000, 1, 1, tzinfo=UTC), datetime(2026, 1, 1, tzinfo=UTC)
    assert parse("*/2 * * * *; 1-59/2 * * * *").count(first, last) == (last - first) // timedelta(minutes=1) + 1
    assert len(visited) == 2
