"""The dismissal of open and stale ticks: an operator declares that they need no repair."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from agent.errors import Refusal
from agent.runtable import commands as c
from agent.runtable.handlers.tick_commands import SPANS_MAX
from agent.runtable.rows.tick_rows import DISMISSED_MAX, TickRecord
from agent.runtable.table import Table
from agent.service.auth.caller import Caller
from agent.service.context import Accepted, Context, SuppressRefusal, one_line, refuse_large
from agent.util.time_sets import Periods


class Dismissals:
    """The use case."""

    def __init__(self, context: Context) -> None:
        self._context = context

    async def dismiss(
        self,
        ticks: Mapping[str, Iterable[tuple[int, int]]],
        caller: Caller,
        *,
        seen_index: int | None = None,
        root: str = "",
    ) -> Accepted:
        """Dismiss ticks, all or none. Raises Refusal, such as "new_result" if one of them has changed meanwhile.

        Args:
            ticks: by `project/job`, the ticks after one time and up to another. Future ones are left out.
            caller: the operator, who must give a reason.
            seen_index: the log index of the list that the operator has seen. None = the present one.
            root: only dismiss that they are stale because of this job.
        """
        context = self._context
        why = one_line(caller.why)
        if not why:
            raise Refusal("invalid", "reason: explain why these ticks need no repair", 422)
        rows = context.replica.table.rows
        now_ms = context.now_ms()
        spans = tuple(
            c.SeenTicks(key, *span)
            for key, of_job in ticks.items()
            for after_ms, through_ms in of_job
            for span in rows.records.get(key, TickRecord()).states.within(after_ms, min(through_ms, now_ms))
        )
        if not spans:
            return Accepted(rows.index)
        remedy = "dismiss fewer jobs or a shorter period at a time"
        if len(spans) > SPANS_MAX:
            raise Refusal("too_large", f"expected at most {SPANS_MAX} ranges of ticks, got {len(spans)}; {remedy}", 413)
        seen = rows.index if seen_index is None else seen_index
        command = c.DismissTicks(now_ms, spans, seen, why, caller.by(context.agent), root)
        refuse_large(command, remedy)
        return Accepted((await context.propose(command)).index, names=tuple(dict.fromkeys(each.key for each in spans)))

    @property
    def table(self) -> Table:
        """The run table."""
        return self._context.replica.table

    async def dismiss_gaps(self, periods: dict[str, Periods], caller: Caller) -> int:
        """Accept some periods of jobs (`project/job`), all or none, and return the log index. Raises Refusal."""
        context = self._context
        remedy = "dismiss fewer jobs or days at a time, or set `behavior.expect_gaps: true` for recurring gaps"
        count = sum(map(len, periods.values()))
        if count > SPANS_MAX:
            raise Refusal("too_large", f"expected at most {SPANS_MAX} gaps, got {count}; {remedy}", 413)
        command = c.DismissGaps(context.now_ms(), periods, one_line(caller.why), caller.by(context.agent))
        refuse_large(command, remedy)
        with SuppressRefusal("too_many_dismissals"):
            return (await context.propose(command)).index
        limit = f"a job can have at most {DISMISSED_MAX // 2} dismissed gaps"
        raise Refusal("too_many_dismissals", f"{limit}; set `behavior.expect_gaps: true` for recurring gaps", 409)

    async def dismiss_doubts(self, ticks: Sequence[tuple[str, int]], caller: Caller, seen_index: int) -> int:
        """Dismiss doubtful ticks (`project/job`, time), all or none, and return the log index. Raises as `dismiss`."""
        context = self._context
        remedy = "dismiss fewer jobs or a shorter period at a time"
        if len(ticks) > SPANS_MAX:
            raise Refusal("too_large", f"expected at most {SPANS_MAX} low row counts, got {len(ticks)}; {remedy}", 413)
        why = one_line(caller.why)
        command = c.DismissDoubts(context.now_ms(), tuple(ticks), seen_index, why, caller.by(context.agent))
        refuse_large(command, remedy)
        applied = await context.propose(command)
        return applied.index
