"""The later ticks of a rolling window, which load a reader's days again (docs/design/reads.md#rolling-windows)."""

from dataclasses import replace

import pytest

from agent.jobspec.coverage.rolling import is_rolling, reloaded_periods
from agent.jobspec.reads import Link, Reader, has_same_windows, readers, reads
from agent.jobspec.timeline import Timeline
from tests.jobspec.windows import DAILY, at, windows

LOAD, BUILD = ("p", "load"), ("p", "build")
ROLLING, TWICE = windows("0 2 * * *", size="3d"), windows("0 2,14 * * *", size="1d")
TODAY = windows("0 */6 * * *", size="1d", shift_by="1d")
REPORT, NIGHTLY = windows("0 4 * * *", size="1d"), windows("0 3 * * *")
WEEKLY_REPORT, COPY = windows("0 4 * * MON", size="1w"), windows("0 4 * * *", size="3d")


def march(day, hour=0):
    return at(f"2026-03-{day:02}T{hour:02}:00")


def direct(own, load=ROLLING):
    return Reader(own, {LOAD: Link(load.timeline, load, reloads=True)})


def through_build(own, load=ROLLING):
    return Reader(own, {BUILD: Link(NIGHTLY.timeline, NIGHTLY)}, {BUILD: direct(NIGHTLY, load)})


def of_load(reader, tick_ms):
    (read,) = reads(reader, tick_ms, 1000, {LOAD})
    return read


@pytest.mark.parametrize(
    ("job", "expected"),
    [
        (ROLLING, True),
        (TWICE, True),
        (DAILY, False),
        (NIGHTLY, False),
        (windows("0 2 * * *", preset="incremental"), False),
        (windows("0 4 * * *", "2026-03-26", "Europe/Berlin", size="24h"), False),
        (replace(ROLLING, timeline=Timeline()), False),
    ],
)
def test_only_windows_that_regularly_overlap_are_rolling(job, expected):
    assert is_rolling(job) is expected


@pytest.mark.parametrize("reading", [direct, through_build])
@pytest.mark.parametrize(
    ("own", "load", "late"),
    [
        (REPORT, ROLLING, (march(10, 2), march(11, 2))),
        (WEEKLY_REPORT, ROLLING, (march(10, 2), march(11, 2))),
        (REPORT, TWICE, (march(9, 14),)),
        (COPY, ROLLING, ()),
        (windows("0 4 * * *", size="1d", shift_by="1d"), ROLLING, ()),
        (windows("0 4 * * *", behavior={"needs_ticks": "latest"}, size="1d"), ROLLING, ()),
    ],
    ids=["daily", "weekly", "twice a day", "same window", "today", "rebuild"],
)
def test_a_tick_reads_the_later_ticks_that_reload_its_days_but_does_not_wait_for_them(reading, own, load, late):
    read = of_load(reading(own, load), march(9, 4))
    assert read.late == late
    assert all(tick_ms <= march(9, 2) for tick_ms in read.awaited)


@pytest.mark.parametrize("reading", [direct, through_build])
@pytest.mark.parametrize("own", [REPORT, WEEKLY_REPORT, COPY, TODAY, windows("0 1 * * *", size="7d")])
@pytest.mark.parametrize("load", [ROLLING, TWICE])
def test_the_readers_of_a_reload_are_exactly_the_ticks_that_read_it(reading, own, load):
    reader, until_ms = reading(own, load), march(24)
    read = {tick_ms: of_load(reader, tick_ms).with_late for tick_ms in own.timeline.within(-1, until_ms)}
    for load_ms in load.timeline.within(march(8), march(12)):
        spans = readers(reader, LOAD, load_ms - 1, load_ms, until_ms)
        found = {tick_ms for first_ms, last_ms in spans for tick_ms in own.timeline.within(first_ms - 1, last_ms)}
        assert found == {tick_ms for tick_ms in read if load_ms in read[tick_ms]}


@pytest.mark.parametrize(
    ("own", "expected"),
    [
        (ROLLING, True),
        (windows("0 1 * * *", "2026-04-01", size="3d"), True),
        (windows("0 4 * * MON", size="3d"), False),
        (windows("0 4 * * *", size="7d"), False),
        (replace(COPY, timeline=Timeline()), False),
    ],
    ids=["same times", "earlier and younger", "less often", "longer", "no schedule"],
)
def test_a_reader_has_the_same_windows_only_if_it_repeats_each_one(own, expected):
    assert has_same_windows(direct(own), LOAD) is expected


def test_a_tick_reloads_the_time_that_an_earlier_one_has_loaded_unless_both_load_today():
    assert reloaded_periods(ROLLING, march(5, 2), [march(6, 2)]) == ((march(3), march(5)),)
    assert reloaded_periods(TWICE, march(5, 2), [march(5, 14)]) == ((march(4), march(5)),)
    assert reloaded_periods(TODAY, march(5, 6), [march(5, 12)]) == ()


def test_only_a_job_with_a_window_that_needs_every_tick_has_periods():
    links = Link(DAILY.timeline, DAILY), Link(NIGHTLY.timeline, NIGHTLY), Link(Timeline())
    assert [link.has_periods for link in links] == [True, False, False]
