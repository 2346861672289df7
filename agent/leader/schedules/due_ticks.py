"""The leader's decisions about the ticks of a schedule, from its row, its mark and the time.

docs/design/ticks.md has the rules. `decide` returns the next step only: the leader proposes it, and asks again once
the table has changed.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import lru_cache
from typing import Final

from agent.jobspec import ticks
from agent.jobspec.jobspec import ScheduleSpec
from agent.jobspec.timing import schedules
from agent.jobspec.timing.cron import load_location
from agent.runtable.rows.model import NEVER
from agent.runtable.rows.schedule_rows import Missed, MissedReason, Schedule, Timetable
from agent.util.timestamps import milliseconds, moment

MEMO_MAX: Final = 10_000
_JUST: Final = timedelta(microseconds=1)


@dataclass(frozen=True, slots=True)
class Decision:
    """What to do next with a schedule.

    Attributes:
        through_ms: the new mark.
        missed: ticks that get no run.
        gives: whether the tick at `through_ms` gets a run.
        behind: a later tick is due as well, so this one is caught up.
        follows: the tick is one of `Schedule.pending`.
    """

    through_ms: int
    missed: tuple[Missed, ...] = ()
    gives: bool = False
    behind: bool = False
    follows: bool = False


class Upcoming:
    """The next ticks of timetables, remembered: most jobs share their ticks with others.

    Many jobs have the same interval and location, but each its own start_date. The dates only decide whether a tick
    belongs to the schedule. So a tick is computed once for all of them.
    """

    def __init__(self) -> None:
        """Create an empty memory."""
        self._gaps: dict[tuple[str, str, str], tuple[int, int]] = {}  # two successive ticks

    def next_ms(self, timetable: Timetable, after_ms: int) -> int | None:
        """Return the first tick later than a time, or None."""
        if not timetable.interval:
            return None
        after_ms = max(0, after_ms)
        anchor = timetable.start_date if schedules.is_anchored(timetable.interval) else ""
        key = (timetable.interval, timetable.location, anchor)
        gap = self._gaps.get(key)
        if gap is None or not gap[0] <= after_ms < gap[1]:
            gap = _gap(*key, after_ms)
            if gap is None:
                return _next_ms(timetable, after_ms)
            if len(self._gaps) >= MEMO_MAX:
                self._gaps.clear()
            self._gaps[key] = gap
        before_ms, next_ms = gap
        if timetable.start_date and before_ms < date_ms(timetable.start_date, timetable.location):
            return _next_ms(timetable, after_ms)
        if timetable.end_date and before_ms > date_ms(timetable.end_date, timetable.location):
            return None
        return next_ms


def next_of(row: Schedule, timetable: Timetable, after_ms: int, upcoming: Upcoming) -> int | None:
    """Return a timetable's first tick later than a time, within the limits of a member's schedule."""
    tick_ms = upcoming.next_ms(timetable, max(after_ms, row.terms.ticks.after_ms))
    return tick_ms if tick_ms is not None and row.terms.has_tick(tick_ms) else None


def _gap(interval: str, location: str, start_date: str, after_ms: int) -> tuple[int, int] | None:
    """Return the last tick up to a time and the next one, whatever the dates. None: one of them is missing."""
    schedule = schedules.schedule_of(interval, location, start_date)
    after = moment(after_ms)
    try:
        return milliseconds(schedule.prev(after + _JUST)), milliseconds(schedule.next(after))
    except ValueError:
        return None


def _next_ms(timetable: Timetable, after_ms: int) -> int | None:
    found = ticks.next_tick(spec_of(timetable), moment(after_ms))
    return None if found is None else milliseconds(found)


@lru_cache(maxsize=MEMO_MAX)
def date_ms(date: str, location: str) -> int:
    """Return a start_date or an end_date in a time zone."""
    return milliseconds(datetime.fromisoformat(date).replace(tzinfo=load_location(location)))


@lru_cache(maxsize=MEMO_MAX)
def spec_of(timetable: Timetable) -> ScheduleSpec:
    """Return a timetable in the form that ticks are computed from."""
    return ScheduleSpec(
        start_date=timetable.start_date,
        end_date=timetable.end_date,
        interval=timetable.interval,
        location=timetable.location,
    )


def due_ms(row: Schedule, mark_ms: int, upcoming: Upcoming) -> int | None:
    """Return when there is something to decide about a schedule; 0 = at once, None = never as it is."""
    if not row.runs:
        return None
    if row.pending or _changed_ms(row) > mark_ms:
        return 0
    return next_of(row, row.terms.timetable, mark_ms, upcoming)


def _changed_ms(row: Schedule) -> int:
    """Return the time of the last change after which older ticks are decided at once."""
    return max(row.skip_ms, row.earlier[-1].until_ms if row.earlier else NEVER)


def decide(row: Schedule, mark_ms: int, now_ms: int, upcoming: Upcoming) -> Decision | None:
    """Return the next step for a schedule, or None if nothing is due."""
    if not row.runs:
        return None
    changed_ms = _changed_ms(row)
    now_ms = max(now_ms, changed_ms)  # the table's time, which a change has, can be ahead of the leader's clock
    if row.skip_ms > mark_ms:
        missed = tuple(
            found
            for timetable, after_ms, last_ms in _spans(row, mark_ms, row.skip_ms)
            if (found := _missed(timetable, after_ms, last_ms, row.skip_reason, upcoming)) is not None
        )
        return Decision(row.skip_ms, missed)
    due = [
        (timetable, after_ms, last_ms, first_ms)
        for timetable, after_ms, last_ms in _spans(row, mark_ms, now_ms)
        if (first_ms := upcoming.next_ms(timetable, after_ms)) is not None and first_ms <= last_ms
    ]
    if row.pending and (not due or min(row.pending) < due[0][3]):  # a later tick may wait for it as its past
        return Decision(min(row.pending), gives=True, behind=len(row.pending) + len(due) > 1, follows=True)
    if not due:
        return Decision(changed_ms) if changed_ms > mark_ms else None
    timetable, after_ms, last_ms, first_ms = due[0]
    following_ms = upcoming.next_ms(timetable, first_ms)
    alone = following_ms is None or following_ms > last_ms
    if timetable.catch_up:
        return Decision(first_ms, gives=True, behind=not alone or len(due) > 1)
    latest_ms = first_ms if alone else milliseconds(ticks.latest_tick(spec_of(timetable), moment(last_ms)) or moment(0))
    if len(due) > 1:  # a newer timetable has a later tick
        outage = _missed(timetable, after_ms, latest_ms, MissedReason.OUTAGE, upcoming)
        return Decision(latest_ms, () if outage is None else (outage,))
    outage = _missed(timetable, after_ms, latest_ms - 1, MissedReason.OUTAGE, upcoming)
    missed = () if outage is None else (outage,)
    within_ms = row.terms.start_within_ms
    if within_ms is not None and now_ms - latest_ms > within_ms:
        return Decision(latest_ms, (*missed, Missed(latest_ms, latest_ms, 1, MissedReason.LATE)))
    return Decision(latest_ms, missed, gives=True)


def _spans(row: Schedule, mark_ms: int, now_ms: int) -> Iterator[tuple[Timetable, int, int]]:
    """Yield the timetables of a schedule with the time in which each counts: after one time, up to another."""
    after_ms = max(mark_ms, row.terms.ticks.after_ms)
    now_ms = min(now_ms, row.terms.ticks.through_ms)
    for stretch in row.earlier:
        until_ms = min(stretch.until_ms, now_ms)
        if until_ms > after_ms:
            yield stretch.timetable, after_ms, until_ms
            after_ms = until_ms
    if now_ms > after_ms:
        yield row.terms.timetable, after_ms, now_ms


def _missed(
    timetable: Timetable, after_ms: int, last_ms: int, reason: MissedReason, upcoming: Upcoming
) -> Missed | None:
    """Return the ticks after one time and up to another as a range without runs, or None if there are none."""
    first_ms = upcoming.next_ms(timetable, after_ms)
    if first_ms is None or first_ms > last_ms:
        return None
    spec = spec_of(timetable)
    schedule = schedules.schedule_of(spec.interval, spec.location, spec.start_date)
    latest = ticks.latest_tick(spec, moment(last_ms))
    assert latest is not None
    return Missed(first_ms, milliseconds(latest), schedule.count(moment(first_ms), latest), reason)
