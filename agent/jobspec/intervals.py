"""The data interval of a run: the window of its job at the scheduled time."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime
from functools import lru_cache
from zoneinfo import ZoneInfo

from agent.jobspec import lookback
from agent.jobspec.bundle import Bundle
from agent.jobspec.jobspec import JobSpec, WindowSpec
from agent.jobspec.python_calls import has_sources, is_dag
from agent.jobspec.ticks import latest_tick, schedule_of
from agent.jobspec.timeline import Timeline, WindowRule
from agent.jobspec.timing import time_lists, window
from agent.jobspec.timing.cron import load_location
from agent.jobspec.timing.window import Interval
from agent.util.timestamps import milliseconds, moment


def interval_of(bundle: Bundle, scheduled_at: datetime) -> Interval:
    """Return the data window of a run at `scheduled_at`. Raises ValueError if it cannot be computed.

    A tick has the window that the bundle's timeline gives it, and any other time has the job's present window.

    The preset `incremental` needs a schedule; without one the window is empty. A job of version 3 that prime 0.1.0 has
    stored without a window has this preset.

    An interval that the run's request has set replaces the window. Only the window's `location` still counts.
    A batch's interval is already in the time zone of its ticks, which may be a former one.
    """
    if bundle.interval is not None:
        return bundle.interval if bundle.batch else _on_clock(bundle.interval, zone_of(bundle))
    added = bundle.added_ticks and bundle.timeline.added_at(milliseconds(scheduled_at))
    if added:
        rule = rule_of(bundle)
        is_in_utc = rule.is_incremental and not (rule.spec.location or has_sources(bundle.job))
        zone = load_location("UTC" if is_in_utc else added.location)
        return _on_clock(Interval(moment(added.start_ms), moment(added.end_ms)), zone)
    if _is_off_timetable(bundle, scheduled_at):  # its tasks then ask the timetable, as between two ticks of cron
        return _incremental(bundle.job, scheduled_at)
    rule = rule_at(bundle, milliseconds(scheduled_at))
    if not rule.is_incremental:
        return rule.spec.parsed(rule.version).interval(scheduled_at)
    found = _since_previous_tick(bundle, scheduled_at, scheduled_at)
    location = _incremental_location(bundle.job, rule.spec)
    return _on_clock(found, load_location(location)) if location else found


def default_time(bundle: Bundle, now: datetime) -> datetime:
    """Return the scheduled time of a manual run that names none.

    That is usually now. But at 02:05, the incremental window of a job that runs daily at 02:00 is the coming day, which
    has almost no data yet. The result is then 02:00.
    """
    if is_dag(bundle.job):  # Airflow dates a manual run by its request, and infers the interval
        return now
    if bundle.interval is not None or not rule_of(bundle).is_incremental:
        return now
    tick_ms = bundle.timeline.regular.latest_ms(milliseconds(now))
    return now if tick_ms is None else moment(tick_ms)


def rule_of(bundle: Bundle) -> WindowRule:
    """Return the present window of a job."""
    job = bundle.job
    return _rule(job.version, bundle.preset or job.task.window, job.behavior.lookback or "")


@lru_cache(maxsize=1024)
def _rule(version: int, spec: WindowSpec | None, lookback_text: str) -> WindowRule:
    lookback_ms = lookback.length_ms(lookback_text) if lookback_text else 0
    return WindowRule(version, replace(spec or WindowSpec(), preset=""), lookback_ms)


def rule_at(bundle: Bundle, at_ms: int) -> WindowRule:
    """Return the window of a scheduled time: the former one of a past tick, or else the present one."""
    for through_ms, rule in bundle.former_windows or ():
        if at_ms <= through_ms:
            if rule is not None and bundle.timeline.regular.latest_ms(at_ms) == at_ms:
                return rule
            break
    return rule_of(bundle)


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
        raise ValueError("the window must fall within the years 1 to 9999 in its time zone") from error


def _incremental_location(job: JobSpec, spec: WindowSpec) -> str:
    """Return the time zone of an incremental window, or "" for UTC. That of a function defaults to its schedule's."""
    return spec.location or (job.schedule.location if has_sources(job) else "")


def _since_previous_tick(bundle: Bundle, at: datetime, scheduled_at: datetime) -> Interval:
    """Return the incremental window of a time, for the run at `scheduled_at`.

    The job's former timetables count, unless the run is outside of all their ticks, or only the present timetable has
    a tick at its time. Added ticks do not count, because they change no other tick's period.
    """
    job = bundle.job
    if not bundle.timetables:
        return _incremental(job, at)
    timeline = bundle.timeline.regular
    run_ms = milliseconds(scheduled_at)
    latest_ms = timeline.latest_ms(run_ms)
    if latest_ms == run_ms:
        return _between(timeline, at)
    is_outside = latest_ms is None or timeline.next_ms(run_ms) is None
    is_of_present = bool(job.schedule.interval) and latest_tick(job.schedule, scheduled_at) == scheduled_at
    return _incremental(job, at) if is_outside or is_of_present else _between(timeline, at)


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
    rule = rule_of(bundle)
    if rule.is_incremental:
        return load_location(_incremental_location(bundle.job, rule.spec))
    return load_location(rule.spec.location if rule.version >= 3 else "")


def span_before(bundle: Bundle, at: datetime, scheduled_at: datetime) -> Interval:
    """Return the interval that ends at `at` and is as long as the window of the run at `scheduled_at`.

    This is the window without `truncate_to`, `offset` and `shift_by`. An incremental one begins at the tick before
    `at`. Raises ValueError as `interval_of`.
    """
    rule = rule_at(bundle, milliseconds(scheduled_at))
    if rule.is_incremental:
        return Interval(_since_previous_tick(bundle, at, scheduled_at).start, at)
    unaligned = window.NO_TRUNCATION if rule.version >= 3 else ""
    spec = replace(rule.spec, truncate_to=unaligned, offset="", shift_by="")
    return spec.parsed(rule.version).interval(at)


def _incremental(job: JobSpec, scheduled_at: datetime) -> Interval:
    if not job.schedule.interval:
        return Interval(scheduled_at, scheduled_at)
    return window.incremental(schedule_of(job), scheduled_at)
