"""The id, the type and the dates that a run has in Airflow.

Its tasks derive the same in `plugins/programs/airflow/runs.py`, which also works without an agent.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any, Final

import msgspec

from agent.jobspec.bundle import Bundle
from agent.jobspec.intervals import interval_of, is_incremental
from agent.jobspec.ticks import schedule_of
from agent.jobspec.timeline import END_MS
from agent.jobspec.timing import time_lists
from agent.jobspec.timing.window import Interval
from agent.util.timestamps import milliseconds, moment

DATES: Final = "dates"  # the param with `Dates`
ON_ASSETS: Final = ("asset_triggered", "dataset_triggered")
_SECOND: Final = timedelta(seconds=1)


class Dates(msgspec.Struct, frozen=True):
    """The dates of a run, by Airflow's names. With Airflow 3, a manual run can have only `run_after`."""

    run_after: datetime
    logical_date: datetime | None = None
    data_interval_start: datetime | None = None
    data_interval_end: datetime | None = None


@dataclass(frozen=True, slots=True)
class Identity:
    """A run as Airflow knows it. Both `run_type` and `triggered_by` are in the words of Airflow 3."""

    run_id: str
    run_type: str
    triggered_by: str
    dates: Dates


def of_tick(major: int, tick: datetime, window: Interval) -> Identity:
    """Return the identity of a tick's run."""
    start, end = window.start.astimezone(UTC), window.end.astimezone(UTC)
    run_id = f"scheduled__{(start if major == 2 else tick).isoformat()}"
    return Identity(run_id, "scheduled", "timetable", Dates(tick, start, start, end))


def of_manual(timing: Bundle, major: int, at: datetime, params: Mapping[str, Any], *, by_task: bool) -> Identity:
    """Return the identity of a run that was requested for a time. timing: from `Catalog.timing`."""
    window = window_at(timing, at)
    date = at if by_task or window.start < at < window.end else window.start
    dates, trigger = inferred(timing, at, run_after=at), "operator" if by_task else "cli"
    dates = msgspec.structs.replace(dates, logical_date=date)
    with suppress(ValueError):  # the tasks of such a run fail
        if params.get(DATES):
            dates, trigger = msgspec.convert(params[DATES], Dates), "rest_api"
        elif params.get("data_interval"):
            start, end = map(datetime.fromisoformat, params["data_interval"].split("/"))
            dates = Dates(at, date, start, end)
    run_id = params.get("run_id") or f"manual__{(date if major == 2 else at).isoformat()}"
    if run_id.partition("__")[0] in ON_ASSETS:
        return Identity(run_id, ON_ASSETS[0], "asset", dates)
    return Identity(run_id, "manual", trigger, dates)


def inferred(timing: Bundle, logical_date: datetime, run_after: datetime) -> Dates:
    """Return the dates of a manual run. Its data interval is the last complete one at its logical date."""
    at = logical_date.replace(microsecond=0)
    window, job = window_at(timing, at), timing.job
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
