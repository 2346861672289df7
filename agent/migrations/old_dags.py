"""What 0.30.0 did with DAGs, as far as an upgrade must preserve it."""

from __future__ import annotations

from functools import lru_cache
from typing import Final

from msgspec.structs import replace

from agent.jobspec.bundle import Bundle
from agent.jobspec.jobspec import ScheduleSpec
from agent.jobspec.python_calls import is_dag
from agent.jobspec.timeline import BEGINNING_MS, Timeline
from agent.runtable.rows.base_row import FOR_EVER, NEVER
from agent.runtable.rows.schedule_rows import Timetable
from agent.runtable.rows.tick_rows import Ranges, TickRecord, TickState
from agent.runtable.table import Table

_WEEK_HOURS: Final = 168


def may_ignore_dag_settings(bundle: Bundle) -> bool:
    """Return whether a job is a DAG. Its stored form does not show the arguments that had no effect."""
    return is_dag(bundle.job)


@lru_cache(maxsize=4096)
def is_frequent(timetable: Timetable) -> bool:
    """Return whether a timetable is due more often than hourly in its first week. Such a DAG forgot its failures.

    It counts in UTC, because the time zone databases of two agents can differ.
    """
    if not timetable.interval:
        return False
    timeline = Timeline.of(ScheduleSpec(start_date=timetable.start_date, interval=timetable.interval, location="UTC"))
    first_ms = timeline.next_ms(BEGINNING_MS) or 0
    return timeline.count(first_ms, first_ms + _WEEK_HOURS * 3_600_000) > _WEEK_HOURS


def close_forgotten_ticks(table: Table) -> None:
    """Keep the ticks of frequent DAGs closed that a later success had closed. Other jobs do not read `closed`."""
    for key, record in list(table.rows.records.items()):
        project, _, name = key.partition("/")
        job = table.rows.jobs.get(project, {}).get(name)
        if job is not None and job.task != "steps":
            continue
        last_ms = _last_closed_ms(record)
        if last_ms > NEVER and is_frequent(table.rows.schedules[key].terms.timetable):
            table.put_record(key, replace(record, closed=Ranges((last_ms,), (TickState.DISMISSED,))))


def _last_closed_ms(record: TickRecord) -> int:
    """Return the time just before the latest tick that has had a success, or NEVER."""
    successes = (span.through_ms for span in record.states.back_from(FOR_EVER) if span.state is TickState.SUCCESS)
    latest_ms = max((next(successes, NEVER), *record.repeated[-1:]))
    return max(NEVER, latest_ms - 1)
