"""Where a job continues when it is taken over from another scheduler."""

from __future__ import annotations

import asyncio
from collections.abc import Container, Mapping, Sequence
from itertools import islice
from typing import Final

from agent.runtable.rows.model import NEVER, Origin, tick_key
from agent.runtable.rows.schedule_rows import Timetable
from agent.runtable.table import Table
from agent.runtable.ticks.schedule_ticks import mark_ms
from agent.service.context import Context
from agent.service.queries import Queries
from agent.service.schedules.status import ticks_after
from agent.store.history.history import RunFilter
from agent.util.text import listed

REPORTS_MAX: Final = 100  # reports of a job that are read at once
NAMED_MAX: Final = 10  # jobs that a note names


async def continues_after(context: Context, queries: Queries, project: str, names: Sequence[str]) -> dict[str, int]:
    """Return the newest reported tick of each job that has one.

    A report counts only if this cluster has not run the job since. The other scheduler may have stopped reporting.
    """
    found = {}
    for name in names:
        await asyncio.sleep(0)
        now_ms = context.now_ms()
        tick_ms = _newest_in_table(context.replica.table, project, name, now_ms)
        while True:  # the table can have forgotten a later tick, and the history lists reports by their arrival
            later = range(0 if tick_ms is None else tick_ms + 1, now_ms + 1)
            like = RunFilter(project=project, job=name, origin=Origin.EXTERNAL.value, scheduled_ms=later)
            if not (reports := await queries.summaries(like, REPORTS_MAX)):
                break
            tick_ms = max(run.scheduled_at_ms for run in reports)
        if tick_ms is not None and tick_ms >= mark_ms(context.replica.table.rows, project, name):
            found[name] = tick_ms
    return found


def _newest_in_table(table: Table, project: str, name: str, now_ms: int) -> int | None:
    ticks = reversed(table.past.within((project, name), NEVER, now_ms))
    return next((at_ms for at_ms in ticks if tick_key(project, name, at_ms, Origin.EXTERNAL) in table.rows.ticks), None)


def take_over_notes(
    timetables: Mapping[str, Timetable], reported_ms: Mapping[str, int], continuing: Container[str], now_ms: int
) -> tuple[str, ...]:
    """Return notes about the jobs that were taken over, and whose past ticks neither scheduler may have run.

    continuing: the jobs that continue after their reported tick, and not at the present.
    """
    unreported = [name for name, timetable in timetables.items() if timetable.catch_up and name not in reported_ms]
    overdue = {
        name: sum(at_ms < now_ms for at_ms in islice(ticks_after(timetables[name], tick_ms), 2))
        for name, tick_ms in reported_ms.items()
        if not timetables[name].catch_up
    }
    behind = [name for name, number in overdue.items() if number and name not in continuing]
    with_missed = [name for name, number in overdue.items() if number > 1 and name in continuing]
    notes = []
    if unreported:
        text = "past ticks will not run, because the other scheduler reported no runs; use `prime backfill` for them"
        notes.append(f"{text}: {listed(unreported, NAMED_MAX)}")
    if behind:
        text = "ticks since the last imported run will not run without catch-up"
        cure = "`prime backfill` any that the other scheduler missed, after importing its other runs for the same days"
        notes.append(f"{text}; {cure}: {listed(behind, NAMED_MAX)}")
    if with_missed:
        text = "only the latest tick since the last imported run runs now, and `prime problems` lists the earlier ones"
        notes.append(f"{text}: {listed(with_missed, NAMED_MAX)}")
    return tuple(notes)
