"""Successive ticks of a job, and how they are found in a range of its record, which may have none."""

from __future__ import annotations

from functools import lru_cache
from itertools import islice
from typing import Final

import msgspec

from agent.jobspec.tick_deadlines import deadline_of
from agent.jobspec.timeline import Timeline
from agent.leader.schedules.due_ticks import spec_of
from agent.leader.schedules.timelines import timeline_of
from agent.runtable.rows.schedule_rows import Timetable
from agent.runtable.rows.tick_rows import FOR_EVER, UNDER_WAY, TickState
from agent.runtable.table import Table
from agent.util.timestamps import milliseconds, moment

KEPT_MAX: Final = 50_000  # ranges whose ticks are remembered (P12)
UNFINISHED: Final = UNDER_WAY


class Ticks(msgspec.Struct, frozen=True, gc=False):
    """Successive ticks of a job with one state. key: `project/job`. first_ms, last_ms: two of these ticks."""

    key: str
    first_ms: int
    last_ms: int
    count: int
    state: TickState


def one_tick(key: str, tick_ms: int, state: TickState) -> Ticks:
    """Return a single tick."""
    return Ticks(key, tick_ms, tick_ms, 1, state)


@lru_cache(maxsize=KEPT_MAX)
def job_of(key: str) -> tuple[str, str]:
    """Return the project and the name of a job."""
    project, _, name = key.partition("/")
    return project, name


class Timelines:
    """The timelines of the jobs in a table, for one request."""

    def __init__(self, table: Table) -> None:
        self._table = table
        self._known: dict[str, Timeline] = {}

    def of(self, key: str) -> Timeline:
        """Return the timeline of a job. It is empty if this host cannot compute it."""
        found = self._known.get(key)
        if found is None:
            try:
                found = timeline_of(self._table, *job_of(key))
            except ValueError:
                found = Timeline()
            self._known[key] = found
        return found

    def _source(self, key: str) -> Timeline | Timetable:
        """Return a job's timetable if it has never had another, else its timeline. The first is much cheaper."""
        row = self._table.rows.schedules.get(key)
        record = self._table.rows.records.get(key)
        plain = row is not None and record is not None and not record.periods and row.terms.timetable.interval
        return row.terms.timetable if row is not None and plain else self.of(key)

    def within(self, key: str, after_ms: int, through_ms: int, state: TickState) -> Ticks | None:
        """Return the ticks after one time and up to another, or None if there is none."""
        found = _bounds(self._source(key), after_ms, through_ms) if after_ms < through_ms else None
        return None if found is None else Ticks(key, *found, state)

    def cut(self, ticks: Ticks, first_ms: int, last_ms: int) -> Ticks | None:
        """Return those of some ticks that are from one time to another, or None."""
        first_ms = max(first_ms, ticks.first_ms)
        last_ms = min(last_ms, ticks.last_ms)
        if (first_ms, last_ms) == (ticks.first_ms, ticks.last_ms):
            return ticks
        return self.within(ticks.key, first_ms - 1, last_ms, ticks.state)

    def newest(self, ticks: Ticks, count: int) -> tuple[int, ...]:
        """Return the last ticks of a range, the newest first, at most `count`."""
        if ticks.count <= 2:
            return (ticks.last_ms, ticks.first_ms)[: min(count, ticks.count)]
        return _newest(self.of(ticks.key), ticks.first_ms, ticks.last_ms, count)

    def before_ms(self, key: str, tick_ms: int) -> int:
        """Return where the span of a tick begins."""
        try:
            found = self.of(key).previous_ms(tick_ms)
        except ValueError:  # this host does not know the time zone
            found = None
        return tick_ms - 1 if found is None else found

    def next_ms(self, key: str, after_ms: int) -> int:
        """Return the first tick of a job after a time, or FOR_EVER."""
        try:
            return self.of(key).next_ms(after_ms) or FOR_EVER
        except ValueError:  # this host does not know the time zone
            return FOR_EVER

    def deadline_ms(self, key: str, tick_ms: int) -> int | None:
        """Return the earliest deadline that the job has for a tick, or None."""
        row = self._table.rows.schedules.get(key)
        rules = row.terms.deadlines if row is not None else ()
        return _deadline_ms(tick_ms, rules, self._source(key).location) if rules else None


@lru_cache(maxsize=KEPT_MAX)
def _bounds(source: Timeline | Timetable, after_ms: int, through_ms: int) -> tuple[int, int, int] | None:
    """Return the first and the last tick of a range, and their number."""
    try:
        timeline = source if isinstance(source, Timeline) else Timeline.of(spec_of(source))
        return timeline.extent(after_ms, through_ms)
    except ValueError:  # this host does not know the time zone. A range usually ends with a tick.
        return through_ms, through_ms, 1


@lru_cache(maxsize=KEPT_MAX // 5)
def _newest(timeline: Timeline, first_ms: int, last_ms: int, count: int) -> tuple[int, ...]:
    return tuple(islice(timeline.within(first_ms - 1, last_ms, reverse=True), count))


@lru_cache(maxsize=KEPT_MAX // 5)
def _deadline_ms(tick_ms: int, rules: tuple[str, ...], location: str) -> int | None:
    try:
        return min(milliseconds(deadline_of(moment(tick_ms), rule, location)) for rule in rules)
    except ValueError:  # this host does not know the time zone
        return None
