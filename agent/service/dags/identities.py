"""The dates of a DAG's runs that follow from its schedule. `prime/_dag_runs.py` has the rules that need none."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Final

from agent.jobspec.bundle import Bundle
from agent.jobspec.intervals import interval_of
from agent.jobspec.ticks import schedule_of
from agent.jobspec.timeline import END_MS
from agent.jobspec.timing import time_lists
from agent.jobspec.timing.window import Interval
from agent.jobspec.window_lengths import is_incremental
from agent.runtable.rows.model import Origin, Run
from agent.util.timestamps import milliseconds, moment
from prime._dag_runs import Dates, Identity, identity

_SECOND: Final = timedelta(seconds=1)


def of_run(timing: Bundle, major: int, run: Run) -> Identity:
    """Return the identity of a run. timing: its own bundle, as long as that is available."""
    at = moment(run.scheduled_at_ms)
    window = window_at(timing, at)
    origin = {"is_manual": run.origin is Origin.MANUAL, "by_task": run.requested_by.startswith("task:")}
    try:
        found = identity(major, at, (window.start, window.end), timing.params, **origin)
    except ValueError:  # the tasks of such a run fail
        found = identity(major, at, (window.start, window.end), {"run_id": timing.params.get("run_id")}, **origin)
    if not found.infers or timing.interval is not None:
        return found
    dates = inferred(timing, at, found.dates.run_after)
    return found._replace(dates=dates._replace(logical_date=found.dates.logical_date))


def inferred(timing: Bundle, logical_date: datetime, run_after: datetime) -> Dates:
    """Return the dates of a manual run. Its data interval is the last complete one at its logical date."""
    at = logical_date.replace(microsecond=0)
    window = window_at(timing, at)
    job = timing.job
    if time_lists.is_list(job.schedule.interval):
        tick_ms = timing.timeline.latest_ms(milliseconds(at))
        last = Interval(at, at) if tick_ms is None else window_at(timing, moment(tick_ms))
        return Dates(run_after, logical_date, *((last.start, last.end) if last.start < last.end else (at, at)))
    if job.schedule.text.startswith("@every") or not is_incremental(job, timing.preset or job.task.window):
        return Dates(run_after, logical_date, logical_date - (window.end - window.start), logical_date)
    if at < window.end:
        window = Interval(schedule_of(job).prev(window.start).astimezone(UTC), window.start)
    return Dates(run_after, logical_date, window.start, window.end)


def window_at(timing: Bundle, at: datetime) -> Interval:
    """Return the window of a job at a time, in UTC. It is empty if it cannot be computed."""
    try:
        window = interval_of(timing, at)
    except ValueError:
        return Interval(at, at)
    return Interval(window.start.astimezone(UTC), window.end.astimezone(UTC))


def latest_time(timing: Bundle, logical_date: datetime) -> datetime:
    """Return a time before which all runs up to a logical date are scheduled."""
    after = logical_date.replace(microsecond=0) + _SECOND
    if time_lists.is_list(timing.job.schedule.interval):  # its data can end long before a tick
        ticks = map(moment, timing.timeline.within(milliseconds(after), END_MS))
        return next((tick for tick in ticks if window_at(timing, tick).start >= after), moment(END_MS))
    window = window_at(timing, after)
    return after + (window.end - window.start)


def time_in(run_id: str) -> datetime | None:
    """Return the time in an id such as `scheduled__TIME`, None if it has none."""
    try:
        at = datetime.fromisoformat(run_id.partition("__")[2].partition("_")[0])
    except ValueError:
        return None
    return at.astimezone(UTC) if at.tzinfo is not None and 1970 < at.year < 9000 else None
