"""The ticks that have the data of a period, against a look at each tick."""

import json
from datetime import date, datetime
from itertools import product

import pytest

from agent.jobspec.awaited import with_read_ticks
from agent.jobspec.bundle import Bundle
from agent.jobspec.data_windows import DataWindows, data_of, read_ticks, reading_ticks, tick_words, times_around
from agent.jobspec.files.job import parse_job
from agent.util.timestamps import milliseconds, timestamp

DAY_MS = 86_400_000


def at(text: str) -> int:
    return milliseconds(datetime.fromisoformat(f"{text}Z"))


def windows(interval: str, start: str = "2026-03-01", location: str = "UTC", **window: str) -> DataWindows:
    task = {"name": "shell", **({"window": window} if window else {})}
    schedule = {"start_date": start, "interval": interval, "location": location}
    text = json.dumps({"version": 3, "name": "job", "owner": "me", "schedule": schedule, "task": task})
    return DataWindows.of(Bundle(job=parse_job(text, "job.yaml").job, project="p", namespace="n", plugins={}))


DAILY, WEEKLY = windows("0 2 * * *", size="1d"), windows("0 3 * * 3", size="1w")
JOBS = [
    DAILY,
    WEEKLY,
    windows("0 */6 * * *", preset="incremental"),
    windows("30 1 * * 1-5", size="2d", shift_by="-9d"),
    windows("0 4 3 * *", size="1M"),
    windows("0 1 * * *", location="Europe/Berlin", size="1d"),
]
UNTIL = at("2026-05-10T00:00")


def overlap(one: tuple[int, int], other: tuple[int, int]) -> bool:
    return one[0] < other[1] and other[0] < one[1]


def ends(ticks: list[int]) -> tuple[int, int] | None:
    return (ticks[0], ticks[-1]) if ticks else None


@pytest.mark.parametrize(("below", "above"), list(product(JOBS, repeat=2)))
def test_a_tick_reads_the_earlier_upstream_ticks_whose_windows_overlap_its_own(
    below: DataWindows, above: DataWindows
) -> None:
    ups, downs = (list(job.timeline.within(-1, UNTIL)) for job in (above, below))
    pairs = [(up, down) for up in ups for down in downs if up <= down and overlap(above.at(up), below.at(down))]
    for tick in downs[:: 1 + len(downs) // 12]:
        assert read_ticks(below, above, tick) == ends([up for up, down in pairs if down == tick])
    for tick in ups[:: 1 + len(ups) // 12]:
        assert reading_ticks(below, above, (tick, tick), UNTIL) == ends([down for up, down in pairs if up == tick])


def test_days_are_those_of_the_data_on_the_clock_of_the_window() -> None:
    late = windows("0 16 * * *", location="Asia/Tokyo", size="1d")  # the window is in UTC
    assert late.days(at("2026-03-10T07:00")) == (date(2026, 3, 9), date(2026, 3, 9))
    assert WEEKLY.days(at("2026-03-11T03:00")) == (date(2026, 3, 2), date(2026, 3, 8))
    found = DAILY.overlapping(*DAILY.period(date(2026, 4, 1), date(2026, 4, 30)), UNTIL)
    assert list(map(timestamp, found)) == ["2026-04-02T02:00:00Z", "2026-05-01T02:00:00Z"]


def test_a_window_without_a_length_has_the_day_of_its_tick_and_reads_no_period() -> None:
    late = windows("30 0 * * *", location="Europe/Berlin")
    tick = at("2026-03-09T23:30")
    assert late.days(tick) == (date(2026, 3, 10), date(2026, 3, 10))
    assert late.overlapping(*late.period(date(2026, 3, 10), date(2026, 3, 10)), UNTIL) == (tick, tick)
    assert read_ticks(late, DAILY, tick) is reading_ticks(DAILY, late, (tick, tick), UNTIL) is None
    assert with_read_ticks((1,), late, DAILY, tick, 10) == (1,)


def test_the_search_ends_at_the_beginning_of_time() -> None:
    assert windows("0 2 * * *", "1970-01-03", size="1d").overlapping(0, 1, UNTIL) is None


def test_the_ticks_that_a_run_reads_join_those_that_it_awaits_up_to_a_limit() -> None:
    tick = at("2026-03-11T03:00")
    awaited = tuple(DAILY.timeline.within(tick - 7 * DAY_MS, tick))
    assert with_read_ticks(awaited, WEEKLY, DAILY, tick, 9) == tuple(DAILY.timeline.within(tick - 9 * DAY_MS, tick))
    with pytest.raises(ValueError, match="more than 8"):
        with_read_ticks(awaited, WEEKLY, DAILY, tick, 8)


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
