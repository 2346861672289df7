"""How far back a search reaches, so that an empty result is not mistaken for proof that a run never happened."""

from __future__ import annotations

import logging
from enum import StrEnum
from typing import Final, NamedTuple

from agent.store.errors import HistoryError
from agent.store.history.history import START, History, Position, RunFilter

log: Final = logging.getLogger(__name__)

_TIME_MAX_MS: Final = 253_402_300_799_000  # the end of the year 9999, which a `since` with an offset can exceed


class SearchLimit(StrEnum):
    """Why a search did not reach further back."""

    REQUEST = "request"  # its own `since`
    RETENTION = "retention"  # older runs may have been deleted
    GAP = "gap"  # some older runs are missing on this agent


class SearchReach(NamedTuple):
    """The history has every selected run that was created since a time. Both are None if it has all that ever ran."""

    since_ms: int | None = None
    limit: SearchLimit | None = None


def search_reach(history: History, selection: RunFilter, now_ms: int) -> SearchReach | None:
    """Return how far back a search of one job or family reaches, or None if that is unknown. It blocks."""
    try:
        limits = _limits(history, selection, now_ms)
    except HistoryError as error:  # an ephemeral agent asks the durable ones, whose release may lack the query
        log.warning("cannot tell how far back a search reached", extra={"error": str(error)})
        return None
    return max(limits, default=SearchReach())


def _limits(history: History, selection: RunFilter, now_ms: int) -> list[SearchReach]:
    limits = []
    if selection.since_ms is not None:
        limits.append(SearchReach(min(max(selection.since_ms, 0), _TIME_MAX_MS), SearchLimit.REQUEST))
    if (pruned := history.tail(START, 0, count_limit=0).pruned) != START:
        limits.append(SearchReach(_created_after_ms(history, pruned, now_ms), SearchLimit.RETENTION))
    if gaps := history.gaps:
        limits.append(SearchReach(_created_after_ms(history, gaps[-1].to, now_ms), SearchLimit.GAP))
    if (thinned_ms := history.thinned_until_ms(selection, now_ms)) is not None:
        limits.append(SearchReach(thinned_ms + 1, SearchLimit.RETENTION))
    return limits


def _created_after_ms(history: History, position: Position, now_ms: int) -> int:
    """Return a time before which all runs that ended up to a position were created: just after the next one ended."""
    following = history.summaries_after(position, 1)
    ended_ms = following[0].finished_at_ms if following else None
    return (now_ms if ended_ms is None else ended_ms) + 1
