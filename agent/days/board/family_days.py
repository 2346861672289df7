"""A family in the grid of days: one row with each day's worst key, or its keys' rows with the worst first."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from operator import attrgetter
from typing import Final

from msgspec.structs import replace

from agent.days.board.day_views import SOURCES_MAX, DayCell, JobDays
from agent.service.job_groups import KeyCounts
from agent.util.pacing import Steps

_ATTENTION: Final = ("missing", "blocked", "stale", "doubtful", "uncovered", "approval")
_URGENCY: Final = (*_ATTENTION, "running", "unloaded", "complete", "gap", "none")
_COUNTS: Final = ("ticks", "open", "stale", "unloaded", "asking", "doubtful", "old_code")


def worst_first(rows: Sequence[JobDays]) -> Steps[list[JobDays]]:
    """Sort rows by their worst state, then by its number of days, then by name."""
    places = {}
    for row in rows:
        days = Counter(cell.shown_as for cell in row.cells)
        places[row.project, row.job] = [-days[state] for state in (*_ATTENTION, "running", "unloaded")]
        yield
    return sorted(rows, key=lambda row: (places[row.project, row.job], row.job))


def family_row(name: str, members: Sequence[JobDays]) -> Steps[JobDays]:
    """Merge the rows of a family's members."""
    cells = []
    for of_day in zip(*(row.cells for row in members), strict=True):
        cells.append(_merged(of_day))
        yield
    troubled = yield from worst_first([row for row in members if any(one.shown_as in _ATTENTION for one in row.cells)])
    total = sum(any(cell.shown_as != "none" for cell in row.cells) for row in members)
    keys = KeyCounts.of(total or len(members), [row.partition or "" for row in troubled])
    sources = list(dict.fromkeys(source for row in troubled for source in row.sources))[:SOURCES_MAX]
    return replace(members[0], job=name, partition=None, cells=cells, keys=keys, sources=sources)


def _merged(cells: Sequence[DayCell]) -> DayCell:
    keys = Counter(cell.shown_as for cell in cells)
    state = min(keys, key=_URGENCY.index)
    return replace(
        next(cell for cell in cells if cell.shown_as == state),
        keys={state: keys[state] for state in _URGENCY if keys[state]},
        **{name: sum(map(attrgetter(name), cells)) for name in _COUNTS},
    )
