"""What is shown of schedules in states that pass quickly, or that only an upgrade brings."""

from __future__ import annotations

from dataclasses import dataclass, field

from agent.runtable.rows.catalog_rows import Job
from agent.runtable.rows.model import Origin, TableImage, tick_key
from agent.runtable.rows.schedule_rows import Missed, MissedReason, Schedule, ScheduleTerms, Stretch, Timetable
from agent.service.schedules.status import ScheduleStatus, TickFinder

HOUR = 3_600_000
DAY = 24 * HOUR
MIDNIGHT = 20_000 * DAY  # 2024-10-04
DAILY, HOURLY = Timetable("0 2 * * *"), Timetable("@hourly")


@dataclass
class Seen:
    """A job with a schedule whose mark is at a time."""

    row: Schedule
    mark_ms: int
    rows: TableImage = field(default_factory=TableImage)

    def at(self, now_ms: int) -> ScheduleStatus:
        self.rows.jobs["p"] = {"job": Job("n", "", "me", "", self.row.terms.timetable.interval, "shell", 0)}
        self.rows.schedules["p/job"], self.rows.high_water["p/job"] = self.row, self.mark_ms
        status = TickFinder().status(self.rows, "p", "job", now_ms)
        assert status is not None
        return status


def test_a_tick_of_the_old_timetable_is_due_until_it_is_decided() -> None:
    changed_ms = MIDNIGHT + 3 * HOUR
    row = Schedule(ScheduleTerms(HOURLY), earlier=(Stretch(DAILY, changed_ms),))
    seen = Seen(row, MIDNIGHT).at(changed_ms + 1)
    assert (seen.due_ms, seen.next_ms) == (MIDNIGHT + 2 * HOUR, MIDNIGHT + 4 * HOUR)
    seen = Seen(row, MIDNIGHT + 2 * HOUR).at(changed_ms + 1)
    assert (seen.due_ms, seen.next_ms) == (None, MIDNIGHT + 4 * HOUR)


def test_ticks_that_get_no_run_are_not_due() -> None:
    seen = Seen(Schedule(ScheduleTerms(HOURLY), skip_ms=MIDNIGHT + 5 * HOUR), MIDNIGHT).at(MIDNIGHT + 5 * HOUR + 1)
    assert (seen.due_ms, seen.next_ms) == (None, MIDNIGHT + 6 * HOUR)


def test_the_last_tick_is_known_after_a_change_too_if_it_was_missed() -> None:
    rows = TableImage(ticks={tick_key("p", "job", MIDNIGHT, Origin.SCHEDULE): "a-run"})
    seen = Seen(Schedule(ScheduleTerms(HOURLY)), MIDNIGHT, rows).at(MIDNIGHT + 1)
    assert (seen.last_ms, seen.run_id) == (MIDNIGHT, "a-run")
    assert Seen(Schedule(ScheduleTerms(HOURLY)), MIDNIGHT + 1).at(MIDNIGHT + 2).last_ms is None
    missed = Missed(MIDNIGHT, MIDNIGHT, 1, MissedReason.DISABLED)
    assert Seen(Schedule(ScheduleTerms(HOURLY), missed=(missed,)), MIDNIGHT + 1).at(MIDNIGHT + 2).last_ms == MIDNIGHT
