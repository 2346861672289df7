"""The left-out ticks that a request has asked for. `--wait` exits with 1 if there are any."""

from __future__ import annotations

from typing import Final

from agent.days.repair.planning.plan import Including, LeftOut, PlannedTick
from agent.days.repair.planning.planning import Planning
from agent.days.risk_kinds import RiskKind
from agent.runtable.rows.tick_rows import TickState

_SETTLED: Final = frozenset({LeftOut.SUPERSEDED, LeftOut.EXCEPTED, LeftOut.IN_REPAIR})  # `--wait` waits for the last


def count_undone(planning: Planning) -> int:
    """Return how many ticks a plan leaves missing or stale, although its request asks for them."""
    return sum(_is_asked_for(planning, tick) for tick in planning.plan.left_out if not _is_settled(tick))


def _is_settled(tick: PlannedTick) -> bool:
    """Return whether other work gives a tick its data, or the user has chosen to do without it."""
    return tick.under_way or tick.why_left_out in _SETTLED or tick.why_only_if_named is RiskKind.DISMISSED


def _is_asked_for(planning: Planning, tick: PlannedTick) -> bool:
    """Return whether a request asks for a tick. Without `--stale`, a repair of all jobs asks to repeat no work."""
    rules, selection = planning.rules, planning.selection
    if planning.is_named(tick):
        return True
    if tick.state is TickState.STALE:
        is_of_problem = selection.is_by_problem and selection.has(tick.key, tick.tick_ms)
        return (rules.stale or is_of_problem) and not planning.must_not_repeat(tick)
    assert tick.exclusion is not None
    if Including.STALE in tick.exclusion.options:  # it was marked as failed, for example
        return rules.is_backfill or selection.is_by_problem or tick.key in selection.named_jobs
    return True
