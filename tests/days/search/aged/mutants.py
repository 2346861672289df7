"""Bugs in the rules that forget, which the aged stories must find."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from agent.days import gone_values
from agent.days.problems.survey import endings
from agent.days.repair.planning import producers
from agent.runtable.notify import notification_delivery
from agent.runtable.rows.model import NEVER
from agent.runtable.rows.tick_rows import Span, TickState
from agent.runtable.ticks import record_limits
from tests.chaos.mutants import Patch, patched

_RECORDED_LINES: Final = endings._recorded_lines
_TRIMMED: Final = record_limits.trimmed


def _without_oldest_ranges(record):
    states = record.states
    if len(states.ends) <= record_limits.RANGES_MAX:
        return record
    oldest = Span(NEVER, states.ends[-record_limits.RANGES_MAX - 1], TickState.FORGOTTEN)
    return replace(record, states=states.put(oldest))


def _keeping_one_range(record):
    with patched([(record_limits, "RANGES_MAX", 1)]):
        return _TRIMMED(record)


async def _gone_only_with_a_run(context, tick, namespace, *, for_function):
    gone = await gone_values.gone_tick(context, tick, namespace, for_function=for_function)
    return gone if gone is not None and gone.run is not None else None


async def _find_nothing(_producers, _plan):
    return


AGED_PATCHES: Final[dict[str, list[Patch]]] = {
    "a full record forgets its oldest failures": [(record_limits, "trimmed", _without_oldest_ranges)],
    "a full record forgets recent successes": [(record_limits, "trimmed", _keeping_one_range)],
    "too many failures are forgotten silently": [(record_limits, "_noting_missing", lambda record, _spans: record)],
    "a repair never reloads an expired run": [(producers, "gone_tick", _gone_only_with_a_run)],
    "a repair never reloads a forgotten input": [(producers.Producers, "_find_forgotten", _find_nothing)],
    "a problem changes when its log expires": [
        (endings, "_recorded_lines", lambda run: _RECORDED_LINES(run)._replace(group_line=""))
    ],
    "a full queue drops its oldest alert": [
        (notification_delivery, "_least_important", lambda events: next(iter(events)))
    ],
}
# Random seeds rarely show these bugs, so only their fixed stories in `test_aged_search.py` must find them.
TOO_RARE: Final = frozenset({"too many failures are forgotten silently", "a repair never reloads a forgotten input"})
