"""What a tick reads of a member whose key has dates."""

from dataclasses import replace

import pytest

from agent.jobspec.data_windows import DataWindows
from agent.jobspec.reads import Link, Reader, direct_read, horizon, readers
from tests.jobspec.windows import at, windows

LOAD, BUILD = ("p", "load.acme"), ("p", "build")
DAILY, HOURLY = windows("0 2 * * *", size="1d"), windows("0 * * * *", size="1h")
TOTAL = windows("0 4 * * *", size="1d")
EARLY_TOTAL = windows("0 1 * * *", size="1d")
UNTIL = at("2026-03-20T00:00")


def reading(own, family, after="2026-03-10T02:00", through="2026-03-12T02:00"):
    """Return a reader of a member that has the data of 10 and 11 March."""
    member = DataWindows.of(family.bundle.with_ticks(family.timeline.limited(at(after), at(through))))
    return Reader(own, {LOAD: Link(member.timeline, member)})


@pytest.mark.parametrize(
    "reader",
    [
        reading(TOTAL, DAILY),
        reading(EARLY_TOTAL, DAILY),
        reading(TOTAL, HOURLY, "2026-03-10T00:00", "2026-03-12T00:00"),
    ],
)
def test_only_the_days_of_a_key_read_it(reader):
    timeline = reader.own.timeline
    ticks = [tick for tick in timeline.within(-1, UNTIL) if direct_read(reader, LOAD, tick, 100).ticks]
    assert [reader.own.data(tick).label for tick in ticks] == ["2026-03-10", "2026-03-11"]
    found = readers(reader, LOAD, *reader.links[LOAD].timeline.limits, UNTIL)
    assert timeline.joined(found) == [tuple(ticks)]


def test_a_key_that_ends_before_it_begins_is_never_read():
    reader = reading(TOTAL, DAILY, through="2026-03-08T02:00")
    assert direct_read(reader, LOAD, at("2026-03-09T04:00"), 100).ticks == ()


def test_without_a_window_a_fan_in_drops_a_removed_key_but_its_own_member_reads_the_last_load():
    weekly, monday = windows("0 4 * * 1"), at("2026-03-16T04:00")
    member = DataWindows.of(replace(weekly.bundle, job=replace(weekly.bundle.job, partition="acme")))
    assert direct_read(reading(weekly, DAILY), LOAD, monday, 100).ticks == ()
    assert direct_read(reading(member, DAILY), LOAD, monday, 100).ticks == (at("2026-03-12T02:00"),)


def test_a_member_behind_a_full_rebuild_is_read_as_of_that_rebuild():
    build, tick = windows("0 3 * * *"), at("2026-03-11T04:00")
    behind = Reader(TOTAL, {BUILD: Link(build.timeline, build)}, {BUILD: reading(build, DAILY)})
    assert (horizon(reading(TOTAL, DAILY), LOAD, tick), horizon(behind, LOAD, tick)) == (tick, at("2026-03-11T03:00"))
