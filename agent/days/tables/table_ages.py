"""How old the complete data of each table is, for the metrics."""

from __future__ import annotations

import heapq
import math
from typing import Final, NamedTuple

from agent.days.tables.look import Look
from agent.days.tables.progress import LACKING
from agent.runtable.rows.model import NEVER
from agent.util.pacing import in_slices

SERIES_MAX: Final = 1000  # P12: tables in the metrics


class _Candidate(NamedTuple):
    """A table that can get a series. Open and stale tables sort first, and then those with the oldest data.

    Attributes:
        through_ms: the earliest of the ticks in `tick_by_job`, or NEVER without one.
        tick_by_job: the tick through which each of its jobs is complete.
    """

    is_well: bool
    through_ms: int
    name: str
    tick_by_job: dict[str, int]


class TableEnds(NamedTuple):
    """Where the complete data of tables ends, by their names, and how many tables the limit has left out."""

    end_ms: dict[str, float]
    left_out: int

    def ages_s(self, now_ms: int) -> dict[str, float]:
        """Return the seconds since each end. An open or stale table without any complete data is infinitely old."""
        return {name: max(0, now_ms - end_ms) / 1000 for name, end_ms in self.end_ms.items()}


async def table_ends(look: Look) -> TableEnds:
    """Return the ends of the most urgent tables. A table without complete data counts only if it is open or stale."""
    await look.prepare(look.index.entries)
    candidates = []
    async for entry in in_slices(look.index.entries):
        tick_by_job = look.complete_ticks(entry)
        is_well = look.state(entry) not in LACKING
        if tick_by_job or not is_well:
            through_ms = min(tick_by_job.values(), default=NEVER)
            candidates.append(_Candidate(is_well, through_ms, entry.name, tick_by_job))

    ends_ms = {}
    async for candidate in in_slices(heapq.nsmallest(SERIES_MAX, candidates)):
        ends_ms[candidate.name] = await _end_ms(look, candidate)
    return TableEnds(ends_ms, left_out=len(candidates) - len(ends_ms))


async def _end_ms(look: Look, candidate: _Candidate) -> float:
    """Return where the complete data of a table ends. If a window is unknown, the time of its tick stands in."""
    if not candidate.tick_by_job:
        return -math.inf
    end = await look.end(candidate.tick_by_job)
    return candidate.through_ms if end is None else end.until_ms
