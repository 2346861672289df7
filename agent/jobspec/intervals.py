"""The data interval of a run: the window of its job at the scheduled time."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime
from zoneinfo import ZoneInfo

from agent.jobspec.bundle import Bundle
from agent.jobspec.jobspec import JobSpec, WindowSpec
from agent.jobspec.timing import schedules, window
from agent.jobspec.timing.cron import Schedule, load_location
from agent.jobspec.timing.window import Interval


def interval_of(bundle: Bundle, scheduled_at: datetime) -> Interval:
    """Return the data window of a run at `scheduled_at`. Raises ValueError if it cannot be computed.

    The preset `incremental` needs a schedule; without one the window is empty. A job of version 3 that prime 0.2.0 has
    stored without a window has this preset.

    An interval that the run's request has set replaces the window. Only the window's `location` still counts.
    """
    spec = bundle.preset or bundle.job.task.window
    if bundle.interval is not None:
        zone = _zone(bundle)
        try:
            return Interval(window.on_clock(bundle.interval.start, zone), window.on_clock(bundle.interval.end, zone))
        except OverflowError as error:
            raise ValueError("the window must be in the years 1 to 9999 on the clock of its location") from error
    return _interval(bundle.job, spec, scheduled_at)


def on_clock_of_window(bundle: Bundle, interval: Interval) -> Interval:
    """Return an interval in UTC. Its times without an offset are on the clock of the job's window."""

    def in_utc(at: datetime) -> datetime:
        return (at if at.tzinfo is not None else at.replace(tzinfo=_zone(bundle))).astimezone(UTC)

    return Interval(in_utc(interval.start), in_utc(interval.end))


def _zone(bundle: Bundle) -> ZoneInfo:
    spec = bundle.preset or bundle.job.task.window
    return load_location(spec.location if spec is not None and bundle.job.version >= 3 else "")


def span_before(bundle: Bundle, at: datetime) -> Interval:
    """Return the interval that ends at `at` and is as long as the job's window.

    This is the window without `truncate_to`, `offset` and `shift_by`. An incremental one begins at the tick before
    `at`. Raises ValueError as `interval_of`.
    """
    job, spec = bundle.job, bundle.preset or bundle.job.task.window
    if spec is None or _is_incremental(job, spec):
        return Interval(_interval(job, spec, at).start, at)
    unaligned = window.NO_TRUNCATION if job.version >= 3 else ""
    return _interval(job, replace(spec, truncate_to=unaligned, offset="", shift_by=""), at)


def _is_incremental(job: JobSpec, spec: WindowSpec | None) -> bool:
    return job.version >= 3 and (spec is None or not (spec.size or spec.shift_by or spec.truncate_to))


def _interval(job: JobSpec, spec: WindowSpec | None, scheduled_at: datetime) -> Interval:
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
        interval = _interval(job, spec, datetime(2020, 1, 15, tzinfo=UTC))
    except ValueError:  # so long that it leaves the calendar
        return True
    return interval.start != interval.end


def schedule_of(job: JobSpec) -> Schedule:
    """Return the job's schedule. Raises ValueError for a job without one."""
    if not job.schedule.interval:
        raise ValueError(f"the job {job.name} has no schedule.interval: it runs only on request")
    return schedules.schedule_of(job.schedule.interval, job.schedule.location, job.schedule.start_date)
