"""Successive ticks of a job, and how they are found in a range of its record, which may have none."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from itertools import islice
from operator import attrgetter
from typing import Final

import msgspec

from agent.jobspec.tick_deadlines import deadline_of
from agent.jobspec.timeline import Timeline
from agent.leader.schedules.due_ticks import spec_of
from agent.leader.schedules.timelines import timeline_of
from agent.lineage.job_keys import job_of, path_of
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.schedule_rows import Timetable
from agent.runtable.rows.tick_rows import FOR_EVER, UNDER_WAY, TickState
from agent.runtable.table import Table
from agent.util.timestamps import milliseconds, moment

KEPT_MAX: Final = 50_000  # ranges whose ticks are remembered (P12)
UNFINISHED: Final = UNDER_WAY


class Ticks(msgspec.Struct, frozen=True, gc=False):
    """A range of successive ticks of a job that have one state.

    Attributes:
        path: the job, as `project/job`.
        first_ms, last_ms: the times of the first and the last tick.
    """

    path: str
    first_ms: int
    last_ms: int
    count: int
    state: TickState

    @property
    def key(self) -> JobKey:
        """The job, as its project and its name."""
        return job_of(self.path)

    @property
    def project(self) -> str:
        """The project of the job."""
        return self.key[0]

    @property
    def job_name(self) -> str:
        """The name of the job, without its project."""
        return self.key[1]

    def has(self, tick_ms: int) -> bool:
        """Return whether a time is in the range."""
        return self.first_ms <= tick_ms <= self.last_ms

    def overlaps(self, other: Ticks) -> bool:
        """Return whether two ranges share a time."""
        return other.first_ms <= self.last_ms and self.first_ms <= other.last_ms


ByJob = Mapping[str, Sequence[Ticks]]
FIRST_MS: Final = attrgetter("first_ms")  # keys for sorting ranges
LAST_MS: Final = attrgetter("last_ms")


def one_tick(path: str, tick_ms: int, state: TickState) -> Ticks:
    """Return a single tick."""
    return Ticks(path, tick_ms, tick_ms, 1, state)


class Timelines:
    """The timelines of the jobs in a table, for one request."""

    def __init__(self, table: Table) -> None:
        self._table = table
        self._known: dict[str, Timeline] = {}

    def of(self, path: str) -> Timeline:
        """Return the timeline of a job. It is empty if this host cannot compute it."""
        found = self._known.get(path)
        if found is None:
            try:
                found = timeline_of(self._table, *job_of(path))
            except ValueError:
                found = Timeline()
            self._known[path] = found
        return found

    def of_job(self, key: JobKey) -> Timeline:
        """Return the timeline of a job by its key."""
        return self.of(path_of(key))

    def _source(self, path: str) -> Timeline | Timetable:
        """Return a job's timetable if it has never had another, else its timeline. The first is much cheaper."""
        schedule = self._table.rows.schedules.get(path)
        record = self._table.rows.records.get(path)
        if schedule is None or record is None:
            return self.of(path)
        timetable = schedule.terms.timetable
        # `periods` has its former timetables, and a job with `schedule.after` has no interval.
        if timetable.interval and not (record.periods or record.added):
            return timetable
        return self.of(path)

    def within(self, path: str, after_ms: int, through_ms: int, state: TickState) -> Ticks | None:
        """Return the ticks of a job after one time and up to another, or None if there is none."""
        if after_ms >= through_ms:
            return None
        bounds = _bounds(self._source(path), after_ms, through_ms)
        if bounds is None:
            return None
        first_ms, last_ms, count = bounds
        return Ticks(path, first_ms, last_ms, count, state)

    def times(self, ticks: Ticks) -> Iterator[int]:
        """Yield the time of each tick of a range, oldest first."""
        return self.of(ticks.path).within(ticks.first_ms - 1, ticks.last_ms)

    def cut(self, ticks: Ticks, first_ms: int, last_ms: int) -> Ticks | None:
        """Return those of some ticks that are from one time to another, or None."""
        first_ms = max(first_ms, ticks.first_ms)
        last_ms = min(last_ms, ticks.last_ms)
        if (first_ms, last_ms) == (ticks.first_ms, ticks.last_ms):
            return ticks
        return self.within(ticks.path, first_ms - 1, last_ms, ticks.state)

    def cut_to(self, ticks: Ticks, spans: Iterable[tuple[int, int]]) -> list[Ticks]:
        """Return the part of a range in each span (after, through) that has any of its ticks."""
        parts = (self.cut(ticks, after_ms + 1, through_ms) for after_ms, through_ms in spans)
        return [part for part in parts if part is not None]

    def newest(self, ticks: Ticks, count: int) -> tuple[int, ...]:
        """Return the last ticks of a range, the newest first, at most `count`."""
        if ticks.count <= 2:  # the range itself has their times
            both_ends = (ticks.last_ms, ticks.first_ms)
            return both_ends[: min(count, ticks.count)]
        return _newest(self.of(ticks.path), ticks.first_ms, ticks.last_ms, count)

    def span_start_ms(self, path: str, tick_ms: int) -> int:
        """Return the time after which the span of a tick begins.

        For a daily tick on 5 March at 02:00, that is 4 March at 02:00. A job's first tick spans one millisecond.
        """
        try:
            found = self.of(path).previous_ms(tick_ms)
        except ValueError:  # this host does not know the time zone
            found = None
        return tick_ms - 1 if found is None else found

    def next_ms(self, path: str, after_ms: int) -> int:
        """Return the first tick of a job after a time, or FOR_EVER."""
        try:
            return self.of(path).next_ms(after_ms) or FOR_EVER
        except ValueError:  # this host does not know the time zone
            return FOR_EVER

    def deadline_ms(self, path: str, tick_ms: int) -> int | None:
        """Return the earliest deadline that the job has for a tick, or None."""
        schedule = self._table.rows.schedules.get(path)
        if schedule is None or not schedule.terms.deadlines:
            return None
        return _deadline_ms(tick_ms, schedule.terms.deadlines, self._source(path).location)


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
    """Return the last `count` ticks from one time to another, the newest first."""
    newest_first = timeline.within(first_ms - 1, last_ms, reverse=True)
    return tuple(islice(newest_first, count))


@lru_cache(maxsize=KEPT_MAX // 5)
def _deadline_ms(tick_ms: int, rules: tuple[str, ...], location: str) -> int | None:
    """Return the earliest time that some rules, such as `07:00`, give for a tick in a time zone."""
    try:
        deadlines = [deadline_of(moment(tick_ms), rule, location) for rule in rules]
        return min(map(milliseconds, deadlines))
    except ValueError:  # this host does not know the time zone
        return None
