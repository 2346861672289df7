"""The data interval of a run: the window of its job at the scheduled time."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime
from zoneinfo import ZoneInfo

from agent.jobspec.bundle import Bundle
from agent.jobspec.jobspec import JobSpec, WindowSpec
from agent.jobspec.python_calls import has_sources, is_dag
from agent.jobspec.ticks import latest_tick, schedule_of
from agent.jobspec.timeline import Timeline
from agent.jobspec.timing import time_lists, window
from agent.jobspec.timing.cron import load_location
from agent.jobspec.timing.window import Interval
from agent.util.timestamps import milliseconds, moment


def interval_of(bundle: Bundle, scheduled_at: datetime) -> Interval:
    """Return the data window of a run at `scheduled_at`. Raises ValueError if it cannot be computed.

    The preset `incremental` needs a schedule; without one the window is empty. A job of version 3 that prime 0.1.0 has
    stored without a window has this preset.

    An interval that the run's request has set replaces the window. Only the window's `location` still counts.
    """
    spec = bundle.preset or bundle.job.task.window
    if bundle.interval is not None:
        return _on_clock(bundle.interval, zone_of(bundle))
    if _is_off_timetable(bundle, scheduled_at):  # its tasks then ask the timetable, as between two ticks of cron
        return _incremental(bundle.job, scheduled_at)
    by_timeline = _by_timeline(bundle, scheduled_at)
    found = _between(bundle.timeline, scheduled_at) if by_timeline else window_at(bundle.job, spec, scheduled_at)
    return _on_clock(found, zone_of(bundle)) if _has_zone_of_schedule(bundle) else found


def _is_off_timetable(bundle: Bundle, at: datetime) -> bool:
    """Return whether a time is between the listed runs of a DAG. The job's window fits only these runs."""
    if not (time_lists.is_list(bundle.job.schedule.interval) and is_dag(bundle.job)):
        return False
    around = _incremental(bundle.job, at)
    at_ms = milliseconds(at)
    return around.start < at < around.end and bundle.timeline.latest_ms(at_ms) != at_ms


def _on_clock(interval: Interval, zone: ZoneInfo) -> Interval:
    try:
        return Interval(window.on_clock(interval.start, zone), window.on_clock(interval.end, zone))
    except OverflowError as error:
        raise ValueError("the window must be in the years 1 to 9999 on the clock of its location") from error


def _has_zone_of_schedule(bundle: Bundle) -> bool:
    """Return whether a window is the incremental one of a function. That of other jobs is in UTC, as in Optimus."""
    return has_sources(bundle.job) and _is_incremental(bundle.job, bundle.preset or bundle.job.task.window)


def _by_timeline(bundle: Bundle, scheduled_at: datetime) -> bool:
    """Return whether the window of a run is incremental, and the job's earlier timetables count for it.

    They do not if only the present timetable has a tick at this time, or if the time is outside of all ticks.
    """
    job = bundle.job
    if not bundle.timetables or not _is_incremental(job, bundle.preset or job.task.window):
        return False
    timeline = bundle.timeline
    at_ms = milliseconds(scheduled_at)
    latest_ms = timeline.latest_ms(at_ms)
    if latest_ms == at_ms:
        return True
    if latest_ms is None or (job.schedule.interval and latest_tick(job.schedule, scheduled_at) == scheduled_at):
        return False
    return timeline.next_ms(at_ms) is not None


def _between(timeline: Timeline, at: datetime) -> Interval:
    """Return the interval between the two ticks around a time. The timeline must have a tick at or after it."""
    at_ms = milliseconds(at)
    part, end_ms = next((part, found) for part in timeline.parts if (found := part.first_ms(at_ms - 1)) is not None)
    start_ms = timeline.latest_ms(at_ms - 1)
    return window.incremental(part.schedule, at) if start_ms is None else Interval(moment(start_ms), moment(end_ms))


def on_clock_of_window(bundle: Bundle, interval: Interval) -> Interval:
    """Return an interval in UTC. Its times without an offset are on the clock of the job's window."""

    def in_utc(at: datetime) -> datetime:
        return (at if at.tzinfo is not None else at.replace(tzinfo=zone_of(bundle))).astimezone(UTC)

    return Interval(in_utc(interval.start), in_utc(interval.end))


def zone_of(bundle: Bundle) -> ZoneInfo:
    """Return the time zone of a job's window."""
    if _has_zone_of_schedule(bundle):
        return load_location(bundle.job.schedule.location)
    spec = bundle.preset or bundle.job.task.window
    return load_location(spec.location if spec is not None and bundle.job.version >= 3 else "")


def span_before(bundle: Bundle, at: datetime, scheduled_at: datetime) -> Interval:
    """Return the interval that ends at `at` and is as long as the window of the run at `scheduled_at`.

    This is the window without `truncate_to`, `offset` and `shift_by`. An incremental one begins at the tick before
    `at`. Raises ValueError as `interval_of`.
    """
    job = bundle.job
    spec = bundle.preset or bundle.job.task.window
    if spec is None or _is_incremental(job, spec):
        found = _between(bundle.timeline, at) if _by_timeline(bundle, scheduled_at) else window_at(job, spec, at)
        return Interval(found.start, at)
    unaligned = window.NO_TRUNCATION if job.version >= 3 else ""
    return window_at(job, replace(spec, truncate_to=unaligned, offset="", shift_by=""), at)


def _is_incremental(job: JobSpec, spec: WindowSpec | None) -> bool:
    return job.version >= 3 and (spec is None or not (spec.size or spec.shift_by or spec.truncate_to))


def window_at(job: JobSpec, spec: WindowSpec | None, scheduled_at: datetime) -> Interval:
    """Return the window of a job by its present timetable. spec: its own, or its preset's. Raises ValueError."""
    if _is_incremental(job, spec):
        return _incremental(job, scheduled_at)
    spec = spec or WindowSpec()
    made = window.parse(
        job.version,
        size=spec.size,
        offset=spec.offset,
        shift_by=spec.shift_by,
        truncate_to=spec.truncate_to,
        location=spec.location or "UTC",
    )
    return made.interval(scheduled_at)


def _incremental(job: JobSpec, scheduled_at: datetime) -> Interval:
    if not job.schedule.interval:
        return Interval(scheduled_at, scheduled_at)
    return window.incremental(schedule_of(job), scheduled_at)


def is_incremental(job: JobSpec, spec: WindowSpec | None) -> bool:
    """Return whether each run of a job covers the time since the tick before. spec: its window, or its preset's."""
    return _is_incremental(job, spec)


def has_length(job: JobSpec, spec: WindowSpec | None) -> bool:
    """Return whether the scheduled runs of a job cover any time. spec: its window, or its preset's."""
    if _is_incremental(job, spec):
        return True
    try:
        interval = window_at(job, spec, datetime(2020, 1, 15, tzinfo=UTC))
    except ValueError:  # so long that it leaves the calendar
        return True
    return interval.start != interval.end
