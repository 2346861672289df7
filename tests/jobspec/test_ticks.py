"""Which ticks of an upstream a run waits for: OPTIMUS' rule, its examples, and what must hold for any two jobs."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from agent.jobspec import awaited as rules
from agent.jobspec.bundle import Bundle
from agent.jobspec.jobspec import JobSpec, ScheduleSpec, TaskSpec, WindowSpec
from agent.jobspec.ticks import latest_tick, next_ticks, schedule_of
from agent.jobspec.timeline import Timeline
from agent.jobspec.timing.schedules import within
from agent.util.timestamps import milliseconds, moment

AT = datetime(2022, 10, 2, 23, tzinfo=UTC)
MANY = 10_000


def job(interval: str, **schedule: str) -> JobSpec:
    start = schedule.pop("start_date", "2020-01-01")
    made = ScheduleSpec(interval=interval, start_date=start, **schedule)
    return JobSpec(version=2, name="up", owner="o", schedule=made, task=TaskSpec(name="shell"))


def down(size: str = "", version: int = 2, interval: str = "", **window: str) -> Bundle:
    spec = WindowSpec(size=size, **window) if size or window else None
    made = replace(job(interval), version=version, name="down", task=TaskSpec(name="shell", window=spec))
    return Bundle(job=made, project="p", namespace="n", plugins={})


def awaited_ticks(bundle: Bundle, upstream: JobSpec | None, at: datetime, at_most: int) -> list[datetime]:
    timeline = Timeline() if upstream is None else Timeline.of(upstream.schedule)
    return list(map(moment, rules.awaited_ticks(bundle, timeline, milliseconds(at), at_most)))


def affected_ticks(
    bundle: Bundle, upstream: JobSpec, first: datetime, last: datetime, until: datetime
) -> tuple[datetime, ...] | None:
    after_ms = milliseconds(first - timedelta(microseconds=1))
    found = rules.affected_ticks(
        bundle, Timeline.of(upstream.schedule), after_ms, milliseconds(last), milliseconds(until)
    )
    return found and tuple(map(moment, found))


def awaited(bundle: Bundle, upstream: JobSpec | None, at: datetime = AT) -> list[str]:
    return [f"{one:%m-%dT%H:%M}" for one in awaited_ticks(bundle, upstream, at, MANY)]


def test_a_daily_upstream_before_a_daily_window_is_one_tick() -> None:
    assert awaited(down("24h"), job("0 22 * * *")) == ["10-02T22:00"]


def test_an_hourly_upstream_before_a_daily_window_is_its_hours() -> None:
    assert awaited(down("24h"), job("0 * * * *")) == [f"10-02T{hour:02}:00" for hour in range(24)]


def test_a_daily_upstream_before_a_weeks_window_is_its_days() -> None:
    found = awaited(down("168h"), job("0 22 * * *"))
    assert found == ["09-26T22:00", *(f"09-{day}T22:00" for day in range(27, 31)), "10-01T22:00", "10-02T22:00"]


def test_a_daily_job_waits_for_the_same_days_run_of_a_daily_upstream() -> None:
    daily, second = "30 1 * * *", datetime(2022, 3, 2, 1, 30, tzinfo=UTC)
    for version in (1, 2):
        assert awaited(down("24h", version, daily, truncate_to="d"), job(daily), second) == ["03-02T01:30"]
    assert awaited(down("1d", 3, daily), job(daily), second) == ["03-02T01:30"]


def test_of_a_window_its_size_alone_counts() -> None:
    days = ["10-01T22:00", "10-02T22:00"]
    assert awaited(down("48h", truncate_to="M", offset="-24h"), job("0 22 * * *")) == days
    assert awaited(down("2d", 3, shift_by="-1d"), job("0 22 * * *")) == days
    assert awaited(down("2d", 3, truncate_to="w", location="Asia/Jakarta"), job("0 22 * * *")) == days
    assert awaited(down(version=3, shift_by="-1d", interval="0 0 * * *"), job("0 * * * *")) == ["10-02T23:00"]
    monthly = job("0 0 1 * *")
    assert awaited(down("3M", truncate_to="d"), monthly) == ["08-01T00:00", "09-01T00:00", "10-01T00:00"]


def test_a_preset_counts_like_a_window() -> None:
    preset = replace(down(version=3), preset=WindowSpec(size="1d", shift_by="-1d"))
    assert awaited(preset, job("0 22 * * *")) == ["10-02T22:00"]


def test_an_incremental_window_goes_back_to_the_downstreams_own_tick() -> None:
    assert awaited(down(version=3, interval="0 0 * * *"), job("0 */8 * * *")) == ["10-02T08:00", "10-02T16:00"]
    assert awaited(down(version=3), job("0 22 * * *")) == ["10-02T22:00"]  # without a schedule it has no length


def test_an_upstream_without_a_schedule_or_one_that_is_not_here_stands_for_the_same_time() -> None:
    assert awaited(down("24h"), None) == ["10-02T23:00"]
    assert awaited(down("24h"), job("")) == ["10-02T23:00"]


def test_ticks_outside_of_the_upstreams_dates_are_none() -> None:
    upstream = job("0 22 * * *", start_date="2022-09-30")
    assert awaited(down("168h"), upstream) == ["10-01T22:00", "10-02T22:00"]
    assert awaited(down("24h"), upstream, datetime(2022, 10, 1, tzinfo=UTC)) == []
    ended = job("0 22 * * *", end_date="2022-09-29")
    assert awaited(down("48h"), ended) == ["09-28T22:00", "09-29T22:00"]


def test_a_rare_upstream_is_looked_for_within_the_window_and_not_to_the_end_of_time() -> None:
    assert awaited(down("24h"), job("0 22 29 2 *", start_date="2016-01-01")) == ["02-29T22:00"]
    assert awaited(down("24h"), job("0 22 1 1 *")) == ["01-01T22:00"]


def test_the_next_ticks_are_within_the_jobs_dates() -> None:
    few = job("0 22 * * *", start_date="2022-10-03", end_date="2022-10-05")
    assert [one.day for one in next_ticks(few, AT, 9)] == [4, 5]


def test_the_only_tick_of_a_job_that_runs_once_is_its_start_date() -> None:
    assert next_ticks(job("@once", start_date="2022-10-05"), AT, 9) == [datetime(2022, 10, 5, tzinfo=UTC)]


def test_more_ticks_than_a_run_may_wait_for_are_an_error() -> None:
    with pytest.raises(ValueError, match="more than 23 of its ticks"):
        awaited_ticks(down("24h"), job("0 * * * *"), AT, 23)
    assert len(awaited_ticks(down("24h"), job("0 * * * *"), AT, 24)) == 24


@pytest.mark.no_cover  # measured, it takes three times as long
@given(
    at=st.datetimes(datetime(2021, 1, 1), datetime(2030, 1, 1), timezones=st.just(UTC)),  # noqa: DTZ001
    cron=st.sampled_from(["0 22 * * *", "*/30 * * * *", "0 6 * * 1", "@every 5h"]),
    hours=st.integers(1, 200),
)
@settings(deadline=None)
def test_what_is_awaited_are_all_ticks_of_the_window_and_no_others(at: datetime, cron: str, hours: int) -> None:
    upstream, bundle = job(cron), down(f"{hours}h")
    last = latest_tick(upstream.schedule, at)
    assert last is not None
    assert last <= at < next_ticks(upstream, last, 1)[0]
    start, found = last - timedelta(hours=hours), awaited_ticks(bundle, upstream, at, MANY)
    assert all(schedule_of(upstream).is_tick(one) for one in found)
    assert found == next_ticks(upstream, start, len(found))
    assert found[-1] == last


# -- turned round ------------------------------------------------------------------------------------------------------

FROM, TO = datetime(2022, 10, 3, tzinfo=UTC), datetime(2022, 10, 5, 23, tzinfo=UTC)  # from a Monday to a Wednesday
LATER = datetime(2023, 1, 1, tzinfo=UTC)


def borne(bundle: Bundle, upstream: JobSpec, until: datetime = LATER) -> list[str] | None:
    found = affected_ticks(bundle, upstream, FROM, TO, until)
    return None if found is None else [f"{one:%m-%dT%H:%M}" for one in found]


def test_an_upstreams_days_bear_on_the_same_days_on_all_hours_of_them_and_on_all_windows_that_hold_them() -> None:
    days = job("0 6 * * *")
    assert borne(down("24h", interval="0 6 * * *"), days) == ["10-03T06:00", "10-05T06:00"]
    assert borne(down("24h", interval="0 * * * *"), days) == ["10-03T06:00", "10-06T05:00"]
    assert borne(down("168h", interval="0 6 * * *"), days) == ["10-03T06:00", "10-11T06:00"]
    assert borne(down("168h", interval="0 6 * * 0"), days) == ["10-09T06:00", "10-09T06:00"]
    assert borne(down("1d", 3, interval="0 6 * * *"), days) == ["10-03T06:00", "10-05T06:00"]
    assert borne(down("1M", 3, interval="0 6 1 * *"), days) == ["11-01T06:00", "11-01T06:00"]


def test_what_is_not_due_yet_or_outside_of_the_jobs_dates_is_not_borne_upon() -> None:
    days, bundle = job("0 6 * * *"), down("24h", interval="0 6 * * *")
    assert borne(bundle, days, datetime(2022, 10, 4, 12, tzinfo=UTC)) == ["10-03T06:00", "10-04T06:00"]
    assert borne(bundle, days, datetime(2022, 10, 3, tzinfo=UTC)) is None
    ends = replace(bundle, job=replace(bundle.job, schedule=replace(bundle.job.schedule, end_date="2022-10-03")))
    assert borne(ends, days) == ["10-03T06:00", "10-03T06:00"]
    begins = replace(bundle, job=replace(bundle.job, schedule=replace(bundle.job.schedule, start_date="2023-02-01")))
    assert borne(begins, days) is None
    assert borne(bundle, job("0 6 * * *", start_date="2022-10-06")) is None
    new = job("0 6 * * *", start_date="2022-10-02")
    assert borne(down("24h", interval="0 * * * *"), new) == ["10-03T06:00", "10-06T05:00"]


def test_a_tick_may_wait_for_a_day_that_the_one_before_it_does_not_wait_for() -> None:
    """A month before 31 March is 3 March, and before 1 April it is 1 March."""
    bundle, day = down("1M", interval="0 6 1,31 * *"), datetime(2022, 3, 2, 6, tzinfo=UTC)
    april = datetime(2022, 4, 1, 6, tzinfo=UTC)
    assert affected_ticks(bundle, job("0 6 * * *"), day, day, LATER) == (april, april)


@pytest.mark.no_cover  # measured, it takes three times as long
@given(
    first=st.datetimes(datetime(2021, 1, 1), datetime(2021, 12, 1), timezones=st.just(UTC)),  # noqa: DTZ001
    hours=st.integers(0, 90),
    cron=st.sampled_from(["0 22 * * *", "0 */13 * * *", "0 6 * * 1", "@every 50h", "0 0 31 * *"]),
    own=st.sampled_from(["0 22 * * *", "0 */11 * * *", "0 6 * * 0", "30 1 * * *"]),
    window=st.sampled_from(
        [
            (2, {"size": "24h"}), (2, {"size": "1M", "truncate_to": "d"}), (2, {"size": "48h", "offset": "-1M"}),
            (1, {"size": "24h", "truncate_to": "w"}), (1, {"size": "1M", "truncate_to": "M"}), (3, {}),
            (3, {"size": "1d", "location": "Australia/Lord_Howe"}), (3, {"size": "1M", "location": "America/New_York"}),
            (3, {"size": "3h", "shift_by": "-1d", "truncate_to": "None", "location": "America/New_York"}),
        ]
    ),
)  # fmt: skip
@settings(deadline=None, max_examples=30)
def test_the_ticks_that_a_stretch_bears_on_begin_and_end_with_one_that_waits_for_a_tick_of_it(
    first: datetime, hours: int, cron: str, own: str, window: tuple[int, dict[str, str]]
) -> None:
    version, fields = window
    upstream, bundle, last = job(cron), down(version=version, interval=own, **fields), first + timedelta(hours=hours)
    around = (first - timedelta(days=36), last + timedelta(days=36))
    expected = [
        at
        for at in within(schedule_of(bundle.job), *around)
        if any(first <= tick <= last for tick in awaited_ticks(bundle, upstream, at, MANY))
    ]
    found = affected_ticks(bundle, upstream, first, last, last + timedelta(days=36))
    assert found == ((expected[0], expected[-1]) if expected else None)


def test_a_job_that_runs_once_has_one_tick_to_wait_for_and_to_replay() -> None:
    at, day = datetime(2022, 10, 2, tzinfo=UTC), timedelta(days=1)
    once = job("@once", start_date="2022-10-02")
    assert next_ticks(once, at - day, 5) == [at]
    assert next_ticks(once, at, 5) == []
    assert [latest_tick(once.schedule, time) for time in (at - day, at, at + day)] == [None, at, at]
    daily = down("24h", interval="0 0 * * *")
    assert [awaited_ticks(daily, once, time, 1) for time in (at - day, at)] == [[], [at]]
    assert affected_ticks(daily, once, at - day, at + day, at + 9 * day) == (at, at + 9 * day)
    waiting = Bundle(job=replace(once, name="down"), project="p", namespace="n", plugins={})
    assert affected_ticks(waiting, job("0 0 * * *"), at - day, at + day, at + 9 * day) == (at, at)
    assert affected_ticks(waiting, job("0 0 * * *"), at + day, at + day, at + 9 * day) is None
