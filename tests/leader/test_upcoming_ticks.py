"""The ticks that the leader remembers for all jobs of an interval are those of each job."""

from __future__ import annotations

import random

from agent.jobspec.ticks import next_tick
from agent.leader.schedules.due_ticks import Upcoming, spec_of
from agent.runtable.rows.schedule_rows import Timetable
from agent.util.timestamps import milliseconds, moment

INTERVALS = ("0 2 * * *", "*/5 * * * *", "30 1 * * *", "@monthly", "@every 7h", "@once", "0 6 * * MON#2", "0 0 29 2 *")
JOINED = ("0 2 * * *; @every 7h",)
LOCATIONS = ("", "America/New_York", "Asia/Jakarta", "Australia/Lord_Howe")
STARTS = ("", "2025-01-01", "2026-03-08", "2026-10-25", "2027-01-15")
ENDS = ("", "2026-03-09", "2026-11-01", "2027-02-01")
BEGIN_MS = 1_767_225_600_000  # 2026-01-01
DAY_MS = 86_400_000


def expected(timetable: Timetable, after_ms: int) -> int | None:
    found = next_tick(spec_of(timetable), moment(after_ms))
    return None if found is None else milliseconds(found)


def test_remembered_ticks_are_those_of_each_timetable() -> None:
    chance = random.Random(16)
    for _ in range(40):
        upcoming = Upcoming()
        timetables = [Timetable(*map(chance.choice, (INTERVALS + JOINED, LOCATIONS, STARTS, ENDS))) for _ in range(8)]
        for _ in range(30):
            timetable, after_ms = chance.choice(timetables), BEGIN_MS + chance.randrange(500 * DAY_MS)
            tick_ms = expected(timetable, after_ms)
            assert upcoming.next_ms(timetable, after_ms) == tick_ms, (timetable, after_ms)
            if tick_ms is not None:
                assert upcoming.next_ms(timetable, tick_ms) == expected(timetable, tick_ms), (timetable, tick_ms)
    assert upcoming.next_ms(Timetable(""), BEGIN_MS) is None
