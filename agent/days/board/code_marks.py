"""The marks of old code in a row of the grid of days."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from typing import NamedTuple

import msgspec

from agent.jobspec.data_windows import Bounds
from agent.jobspec.timeline import Timeline
from agent.runtable.rows.code_rows import Codes
from agent.runtable.rows.tick_rows import TickRecord
from agent.service.jobs.code.days import written_ticks


class CodeStep(msgspec.Struct, frozen=True):
    """A change between the codes with these numbers. `after` wrote the next days, or is the present code."""

    before: int
    after: int


class CodeMark(NamedTuple):
    """Of one day: how many of its ticks old code wrote, and the last change that follows one of its ticks."""

    old_code: int = 0
    code_change: CodeStep | None = None


def code_marks(record: TickRecord, timeline: Timeline, days: Sequence[Bounds | None]) -> list[CodeMark]:
    """Return the mark of each day. days: the first and the last tick of each. Raises ValueError."""
    codes = Codes.unpacked(record.codes)
    written = list(written_ticks(record, codes, timeline))
    old = [ticks for number, ticks in written if number != codes.present]
    numbers = [*(number for number, _ticks in written), codes.present]
    changes = {
        ticks.last_ms: CodeStep(before, after)
        for (_number, ticks), (before, after) in zip(written, pairwise(numbers), strict=True)
        if before != after
    }
    marks = []
    for bounds in reversed(days):  # a tick with the data of a week has its change on the last of these days
        if bounds is None:
            marks.append(CodeMark())
            continue
        first_ms, last_ms = bounds
        within = (ticks for ticks in old if ticks.first_ms <= last_ms and ticks.last_ms >= first_ms)
        count = sum(timeline.count(max(first_ms, one.first_ms) - 1, min(last_ms, one.last_ms)) for one in within)
        here = [changes.pop(tick_ms) for tick_ms in list(changes) if first_ms <= tick_ms <= last_ms]
        marks.append(CodeMark(count, here[-1] if here else None))
    return marks[::-1]
