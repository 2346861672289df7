"""What a full tick record forgets (docs/design/ticks.md#limits).

Forgetting may cost detail, but it never hides a problem. A record keeps its newest ranges in full. Of the older ones,
it forgets these, until few enough are left:

1. successes and skips, unless they are stale or doubtful;
2. ticks that were dismissed, or left out on purpose;
3. the oldest of the rest, unless they are unfinished.

The last two steps note in `TickRecord.forgotten_missing` in which period they have forgotten missing ticks.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from itertools import groupby
from typing import Final

from msgspec.structs import replace

from agent.runtable.rows.model import NEVER
from agent.runtable.rows.tick_rows import ON_PURPOSE, RANGES_MAX, UNDER_WAY, Ranges, Span, TickRecord, TickState

OLDER_MAX: Final = 500  # ranges that a trimmed record keeps before its newest RANGES_MAX (P12)
TRIMMED_ABOVE: Final = RANGES_MAX + 2 * OLDER_MAX  # leaves room, so that a full record is not trimmed at each write
_FORGOTTEN: Final = TickState.FORGOTTEN
_COMPLETE: Final = frozenset({TickState.SUCCESS, TickState.SKIPPED, TickState.FOLLOWED_SKIPPED})


def trimmed(record: TickRecord) -> TickRecord:
    """Return a record within its limit of ranges."""
    states = record.states
    if len(states.ends) <= TRIMMED_ABOVE:
        return record
    newest_after_ms = states.ends[-RANGES_MAX - 1]
    older = list(states.within(NEVER, newest_after_ms))
    last_success = next((span for span in states.back_from(states.ends[-1]) if span.state is TickState.SUCCESS), None)
    # The last success stays, because it closes the earlier ticks of a job that needs only its latest one.
    settled = {span for span in older if span != last_success and _is_settled(record, span)}
    kept = _merged(older, lambda span: span in settled and span.state in _COMPLETE)
    if len(kept) > OLDER_MAX:
        record = _noting_missing(record, [span for span in kept if span.state in ON_PURPOSE])
        kept = _merged(kept, lambda span: span in settled or span.state in ON_PURPOSE)
    spans = (*kept, *states.within(newest_after_ms, states.ends[-1]))
    record = replace(record, states=_ranges_of(spans), trimmed=record.trimmed or kept != older)
    if len(kept) > OLDER_MAX:
        return forgotten_through(record, kept[-OLDER_MAX].through_ms)
    return record


def forgotten_through(record: TickRecord, through_ms: int) -> TickRecord:
    """Return a record without the results up to a time. If some of these ticks were missing, their period still is."""
    spans = list(record.states.within(NEVER, through_ms))
    states = record.states.put(Span(NEVER, through_ms, _FORGOTTEN))
    for span in spans:
        if span.state in UNDER_WAY:  # the limits on unfinished runs bound these
            states = states.put(span)
    ended = [span for span in spans if span.state not in UNDER_WAY]
    return replace(_noting_missing(record, ended), states=states)


def unvouched_ms(record: TickRecord) -> int:
    """Return the time up to which a full record cannot tell whether its forgotten ticks were ever loaded.

    Its oldest range can hide anything: failures that 0.28.0 forgot, and the days before the job's first run. New
    results split that range, so `store` first saves its end. Until a record is trimmed, all its forgotten ranges are
    parts of it.
    """
    ends, states = record.states.ends, record.states.states
    if states[:1] != (_FORGOTTEN,):
        return record.unvouched_ms
    place = 0 if record.trimmed else -1 - states[::-1].index(_FORGOTTEN)
    return max(record.unvouched_ms, ends[place])


def with_joined_dismissals(record: TickRecord) -> TickRecord:
    """Return a record with room for more dismissals. Forgotten ticks count as dismissed unless they may be missing."""
    dismissed = record.dismissed
    forgotten = (span for span in record.states.within() if span.state is _FORGOTTEN)
    for span in forgotten:
        for part in record.forgotten_missing.within(span.after_ms, span.through_ms):
            if part.state is TickState.NONE:
                dismissed = dismissed.put(part._replace(state=TickState.DISMISSED))
    return replace(record, dismissed=dismissed)


def _is_settled(record: TickRecord, span: Span) -> bool:
    """Return whether none of the ticks of a range can be listed as a problem, or still needs its first result."""
    after_ms, through_ms, state = span
    if state is _FORGOTTEN:
        return True
    if state is TickState.NONE or state in UNDER_WAY:
        return False
    if state not in _COMPLETE:
        return all(part.state is not TickState.NONE for part in record.dismissed.within(after_ms, through_ms))
    is_stale = any(part.state is not TickState.NONE for part in record.stale.within(after_ms, through_ms))
    is_doubtful = any(after_ms < doubt.tick_ms <= through_ms and not doubt.dismissed for doubt in record.doubts)
    return not (is_stale or is_doubtful)


def _merged(spans: Iterable[Span], may_forget: Callable[[Span], bool]) -> list[Span]:
    """Return successive spans after joining neighbours that may be forgotten. Forgetting a lone one saves nothing."""
    merged = []
    for is_forgettable, group in groupby(spans, lambda span: span.state is _FORGOTTEN or may_forget(span)):
        neighbours = list(group)
        if is_forgettable and len(neighbours) > 1:
            merged.append(Span(neighbours[0].after_ms, neighbours[-1].through_ms, _FORGOTTEN))
        else:
            merged += neighbours
    return merged


def _noting_missing(record: TickRecord, spans: Sequence[Span]) -> TickRecord:
    """Return a record that knows the period of the missing ticks among some spans, which are about to be forgotten."""
    missing = [span for span in spans if span.state is not TickState.NONE and not _is_settled(record, span)]
    noted = record.forgotten_missing
    if len(noted.ends) > OLDER_MAX:
        missing += (span for span in noted.within() if span.state is not TickState.NONE)
        noted = Ranges()
    on_purpose = [span for span in missing if span.state in ON_PURPOSE]
    for part in noted.within(*_period_of(on_purpose)):
        if part.state is TickState.NONE:
            noted = noted.put(part._replace(state=TickState.OVERLAP_SKIPPED))
    if others := [span for span in missing if span.state not in ON_PURPOSE]:
        noted = noted.put(Span(*_period_of(others), TickState.FAILED))
    return replace(record, forgotten_missing=noted)


def _period_of(spans: Sequence[Span]) -> tuple[int, int]:
    """Return the times after which and up to which some spans lie. Without spans, the period is empty."""
    after_ms = min((span.after_ms for span in spans), default=NEVER)
    return after_ms, max((span.through_ms for span in spans), default=NEVER)


def _ranges_of(spans: Iterable[Span]) -> Ranges:
    """Return the ranges for successive spans that begin at NEVER, and end with a state other than NONE."""
    last_spans = [list(group)[-1] for _state, group in groupby(spans, lambda span: span.state)]
    return Ranges(tuple(span.through_ms for span in last_spans), tuple(span.state for span in last_spans))
