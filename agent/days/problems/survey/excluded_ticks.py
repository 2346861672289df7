"""The missing ticks that `backfill --except` left out, in the excepted job and in the jobs that run after it."""

from __future__ import annotations

from enum import StrEnum
from typing import Final

from agent.days.problems.census.open_ticks import OpenTickFinder
from agent.days.problems.tick_ranges import Ticks
from agent.lineage.job_keys import job_of, record_of
from agent.runtable.rows.schedule_rows import OnStale
from agent.runtable.rows.tick_rows import Ranges, TickState
from agent.runtable.table import Table
from agent.runtable.ticks.job_names import followed_jobs

EXCLUDED: Final = "excluded from a backfill with --except"


class Excluded(StrEnum):
    """Whether some ticks were excluded, and whether they send an alert."""

    NO = "no"
    WITH_ALERT = "with_alert"
    SILENTLY = "silently"  # their job has `on_stale: ignore`


def split_by_exclusion(finder: OpenTickFinder, ticks: Ticks) -> list[Ticks]:
    """Split a range so that each part is either wholly excluded or not at all."""
    marks = _marks(finder.table, ticks)
    if marks.is_empty:
        return [ticks]
    spans = marks.within(ticks.first_ms - 1, ticks.last_ms)
    parts = (finder.timelines.cut(ticks, span.after_ms + 1, span.through_ms) for span in spans)
    return [part for part in parts if part is not None]


def exclusion_of(table: Table, ticks: Ticks) -> Excluded:
    """Classify a part that `split_by_exclusion` returned."""
    if not _marks(table, ticks).covers(ticks.last_ms):
        return Excluded.NO
    is_ignored = table.rows.schedules[ticks.path].terms.on_stale is OnStale.IGNORE
    return Excluded.SILENTLY if is_ignored else Excluded.WITH_ALERT


def _marks(table: Table, ticks: Ticks) -> Ranges:
    marks = Ranges()
    if ticks.state is not TickState.OUTAGE:
        return marks
    for path in (ticks.path, *followed_jobs(table, ticks.path)):
        for span in record_of(table, job_of(path)).excluded.within(ticks.first_ms - 1, ticks.last_ms):
            if span.state is not TickState.NONE:
                marks = marks.put(span)
    return marks
