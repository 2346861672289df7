"""The ticks that have the data of a period, against a look at each tick."""

from datetime import date

import pytest

from agent.jobspec.data_windows import DataWindows, data_of, tick_words, times_around
from agent.util.timestamps import timestamp
from tests.jobspec.windows import DAILY, JOBS, UNTIL, WEEKLY, at, windows


def test_days_are_those_of_the_data_on_the_clock_of_the_window() -> None:
    late = windows("0 16 * * *", location="Asia/Tokyo", size="1d")  # the window is in UTC
    assert late.days(at("2026-03-10T07:00")) == (date(2026, 3, 9), date(2026, 3, 9))
    assert WEEKLY.days(at("2026-03-11T03:00")) == (date(2026, 3, 2), date(2026, 3, 8))
    found = DAILY.overlapping(*DAILY.period(date(2026, 4, 1), date(2026, 4, 30)), UNTIL)
    assert list(map(timestamp, found)) == ["2026-04-02T02:00:00Z", "2026-05-01T02:00:00Z"]


def test_a_window_without_a_length_has_the_day_of_its_tick() -> None:
    late = windows("30 0 * * *", location="Europe/Berlin")
    tick = at("2026-03-09T23:30")
    assert late.days(tick) == (date(2026, 3, 10), date(2026, 3, 10))
    assert late.overlapping(*late.period(date(2026, 3, 10), date(2026, 3, 10)), UNTIL) == (tick, tick)


def test_the_search_ends_at_the_beginning_of_time() -> None:
    assert windows("0 2 * * *", "1970-01-03", size="1d").overlapping(0, 1, UNTIL) is None


@pytest.mark.parametrize(
    ("job", "ticks", "label"),
    [
        (DAILY, ["2026-03-10T02:00"], "2026-03-09"),
        (DAILY, ["2026-03-10T02:00", "2026-03-12T02:00"], "2026-03-09..2026-03-11"),
        (WEEKLY, ["2026-03-11T03:00"], "2026-03-02..2026-03-08"),
        (JOBS[2], ["2026-03-10T00:00"], "2026-03-09 18:00"),
        (JOBS[2], ["2026-03-10T00:00", "2026-03-10T12:00"], "2026-03-09 18:00..2026-03-10 06:00"),
        (
            windows("0 0 * * *", location="Europe/Berlin", preset="incremental"),
            ["2026-03-29T22:00"],
            "2026-03-29",
        ),  # a day of 23 hours
    ],
)
def test_ticks_are_named_by_the_days_of_their_data(job: DataWindows, ticks: list[str], label: str) -> None:
    data = data_of(job, *map(at, ticks))
    assert (data.label, str(data.first), str(data.last)) == (label, label[:10], label.split("..")[-1][:10])


def test_a_tick_without_a_window_is_named_by_its_time() -> None:
    tick_ms = at("2026-03-10T02:00")
    assert tick_words(DAILY, tick_ms) == "2026-03-09 (tick 2026-03-10T02:00:00Z)"
    for job in (None, windows("0 2 * * *"), windows("0 2 * * *", size="2030y")):
        assert tick_words(job, tick_ms) == "2026-03-10T02:00:00Z"
        first_ms, last_ms = times_around(job, date(2026, 3, 10), date(2026, 3, 10))
        assert first_ms < tick_ms < last_ms


@pytest.mark.parametrize("job", JOBS)
def test_the_ticks_of_a_day_are_those_that_name_it(job: DataWindows) -> None:
    ticks = {tick_ms: job.data(tick_ms) for tick_ms in job.timeline.within(0, at("2026-07-01T00:00"))}
    for day in (date(2026, 3, 29), date(2026, 4, 1), date(2026, 4, 18)):
        assert job.ticks_of_day(day) == tuple(one for one, data in ticks.items() if data.first <= day <= data.last)


def test_one_tick_of_a_day_is_found_or_the_error_lists_them() -> None:
    assert DAILY.one_tick(date(2026, 3, 9)) == at("2026-03-10T02:00")
    with pytest.raises(ValueError, match="no tick"):
        DAILY.one_tick(date(2020, 1, 1))
    with pytest.raises(ValueError, match=r"4 ticks .*2026-03-10T00:00:00Z \(2026-03-09 18:00\)"):
        JOBS[2].one_tick(date(2026, 3, 9))


@pytest.mark.parametrize(
    ("window", "day", "time"),
    [
        ({"size": "1d"}, date(2026, 3, 1), "2026-03-02T00:00"),
        ({"size": "1d", "shift_by": "-2d"}, date(2026, 3, 1), "2026-03-04T00:00"),
        ({"size": "24h"}, date(2026, 3, 1), "2026-03-02T00:00"),
        ({"size": "7d"}, date(2026, 3, 10), "2026-03-11T00:00"),
        ({"size": "1w"}, date(2026, 3, 4), "2026-03-09T00:00"),
        ({"size": "1M"}, date(2026, 3, 4), "2026-04-01T00:00"),
    ],
)
def test_a_job_without_a_schedule_runs_for_a_day_at_the_first_time_whose_window_covers_it(window, day, time) -> None:
    assert windows("", **window).one_tick(day) == at(time)


@pytest.mark.parametrize("window", [{}, {"size": "1h"}, {"size": "1d", "shift_by": "2h"}, {"preset": "incremental"}])
def test_a_job_without_a_schedule_needs_a_window_that_covers_the_whole_day(window) -> None:
    with pytest.raises(ValueError, match="--from and --to"):
        windows("", **window).one_tick(date(2026, 3, 1))


def test_a_scheduled_job_has_no_time_on_demand() -> None:
    assert windows("0 2 * * 1", size="1d").on_demand_time(date(2026, 3, 4)) is None
