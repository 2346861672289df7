"""The timeline of a job, from its tick record and its schedule. Any agent can compute it; `apply` never does."""

from __future__ import annotations

from collections.abc import Iterator
from functools import lru_cache
from itertools import pairwise

from msgspec.structs import astuple

from agent.jobspec.jobspec import WindowSpec
from agent.jobspec.timeline import (
    BEGINNING_MS,
    END_MS,
    FOLLOWED_MAX,
    AddedTick,
    Era,
    FormerWindow,
    Part,
    Timeline,
    WindowRule,
    reaching_back,
)
from agent.leader.schedules.due_ticks import spec_of
from agent.runtable.rows.schedule_rows import ALL_TICKS
from agent.runtable.rows.tick_rows import Period, TickRecord
from agent.runtable.rows.window_rows import Added, WindowTerms, WindowUntil
from agent.runtable.table import Table
from agent.runtable.ticks import job_names


def timeline_of(table: Table, project: str, job: str) -> Timeline:
    """Return the ticks that a job has had and has. One with `after` has the timetables of the job that it follows.

    It is empty for a job without a schedule in the table. Raises ValueError if a timetable is not valid.
    """
    timeline = _timeline(table, f"{project}/{job}", BEGINNING_MS, END_MS, ())
    record = table.rows.records.get(f"{project}/{job}")
    if record is None or not timeline.parts:
        return timeline
    if not record.added and not record.windows:
        return timeline
    return Timeline(timeline.parts, _added_ticks(record.added), own_windows(record.windows))


@lru_cache(maxsize=256)
def _added_ticks(rows: tuple[Added, ...]) -> tuple[AddedTick, ...]:
    return tuple(AddedTick(*astuple(row)) for row in rows)


@lru_cache(maxsize=4096)
def own_windows(rows: tuple[WindowUntil, ...]) -> tuple[FormerWindow, ...]:
    """Return the former windows of a tick record, as a timeline has them."""
    return tuple(FormerWindow(row.until_ms, None if row.terms is None else _rule_of(row.terms)) for row in rows)


def replaced_eras(record: TickRecord) -> tuple[Era, ...]:
    """Return the windows with which the ticks of a record had succeeded before a correction, oldest first."""
    return tuple(Era(row.after_ms, row.through_ms, _rule_of(row.terms)) for row in record.replaced_windows)


def _rule_of(terms: WindowTerms) -> WindowRule:
    spec = WindowSpec(
        size=terms.size,
        offset=terms.offset,
        shift_by=terms.shift_by,
        truncate_to=terms.truncate_to,
        location=terms.location,
    )
    return WindowRule(terms.version, spec, terms.lookback_ms)


def _timeline(table: Table, key: str, after_ms: int, through_ms: int, followers: tuple[str, ...]) -> Timeline:
    """Return a timeline that is right after one time and up to another. followers: the jobs that led to this one."""
    row = table.rows.schedules.get(key)
    if row is None or len(followers) >= FOLLOWED_MAX or key in followers:
        return Timeline()
    ended = table.rows.records.get(key, TickRecord()).periods
    parts: list[Part] = []
    begun_ms = BEGINNING_MS
    for period in (*ended, Period(row.terms.timetable, job_names.meant(table, row.terms.after), END_MS)):
        first_ms = max(after_ms, begun_ms)
        last_ms = min(through_ms, period.until_ms)
        if period.timetable.interval:
            parts.append(Part(spec_of(period.timetable), begun_ms, period.until_ms))
        elif period.after and first_ms < last_ms:
            followed = job_names.known_as(table, period.after, period.until_ms)
            parts += _timeline(table, followed, first_ms, last_ms, (*followers, key)).cut(first_ms, last_ms)
        begun_ms = period.until_ms
    timeline = reaching_back(parts, row.since_ms)
    return timeline if row.terms.ticks == ALL_TICKS else timeline.limited(*row.terms.ticks)


def previous_ms(table: Table, project: str, job: str, tick_ms: int) -> int | None:
    """Return `SubmitRun.previous_ms` for a run of a job at a time.

    It is not before a time without a timetable, or before the start_date of one. A job that was followed then can still
    get ticks for that time (P13).
    """
    try:
        timeline = timeline_of(table, project, job) if table.rows.records else Timeline()
        return span_start_ms(timeline, tick_ms)
    except ValueError:  # such as a former time zone that this host does not know; the run is recorded by its own time
        return None


def span_start_ms(timeline: Timeline, tick_ms: int) -> int | None:
    """Return `previous_ms` by a timeline. Raises ValueError."""
    found = timeline.previous_ms(tick_ms)
    return None if found is None else max((found, *_idle_until(timeline, found, tick_ms)))


def _idle_until(timeline: Timeline, after_ms: int, tick_ms: int) -> Iterator[int]:
    """Yield the ends of the times between two successive ticks in which no timetable had begun."""
    for before, part in pairwise(timeline.parts):
        if not after_ms <= part.after_ms < tick_ms:
            continue
        if before.through_ms < part.after_ms:
            yield part.after_ms
        if Part(part.spec).last_ms(min(part.through_ms, tick_ms - 1)) is None:
            yield part.through_ms if part.through_ms < tick_ms else max(part.after_ms, part.before_ms(tick_ms))
