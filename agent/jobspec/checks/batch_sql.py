"""Findings about SQL statements that write other data for a batch than they would for its ticks one by one."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from agent.jobspec.statements.model import Action, Blend, Change, Limit, Limits, Mark, Statement, has_start

Finding = tuple[str, str]  # what a statement does, and the advice

DATE_RANGE: Final = "`day >= '{{ .START_DATE }}' AND day < '{{ .END_DATE }}'`"
TIME_RANGE: Final = "`at >= '{{ .DSTART }}' AND at < '{{ .DEND }}'`"
UNPARSED: Final = ("cannot be parsed, so it was not checked for batches", "set DIALECT, or test it with `with.batch`")
_BOUNDS: Final = frozenset({Mark.START, Mark.END})
_UPSERTS: Final = (Action.UPSERT, Action.BLIND_UPSERT)
_UNBLEND: Final = {
    Blend.AGGREGATE: "add the row's own date to GROUP BY",
    Blend.DISTINCT: "add the row's own date to the distinct columns",
    Blend.WINDOW_FUNCTION: "add the row's own date to PARTITION BY",
    Blend.LIMIT: "rank the rows with `row_number() OVER (PARTITION BY day ...)`",
    Blend.JOIN: "compare the dates too",
}


class BatchJudge:
    """Judges the statements of one instance.

    Args:
        window_filter: the filter to recommend.
        has_items: `for_each` can pass it the days of the window, so its statements need not name the window.
    """

    def __init__(self, statements: Sequence[Statement], window_filter: str, *, has_items: bool) -> None:
        self._changes = [change for statement in statements for change in statement.changes]
        self._range = window_filter
        self._filter = f"filter with {window_filter}"
        self._has_items = has_items

    def findings(self, statement: Statement) -> Iterator[Finding]:
        """Yield what is wrong with a statement, the worst first."""
        bounds = statement.marks & _BOUNDS
        if not statement.is_parsed and (bounds or statement.may_touch_rows):
            yield UNPARSED
        if statement.misuse:
            yield f"{statement.misuse}, which is wrong for a batch", f"{self._filter}, and use the row's own date"
        for change in statement.changes:
            yield from self._of_replacement(change)
        if len(bounds) == 1:
            end = "start" if Mark.START in bounds else "end"
            yield f"uses only the {end} of the window, so a batch would cover the wrong days", self._filter
        if statement.has_stray_bound:
            yield "has a range that is relative to one end of the window, and does not grow with a batch", self._filter
        if statement.includes_end:
            yield "includes the end of the window, which belongs to the next tick or batch", self._filter
        if statement.blend and not _is_harmless(statement):
            advice = f"{_UNBLEND[statement.blend]}, or remove batch_size"
            yield f"{statement.blend}, so a batch would mix its days", advice
        for change in statement.changes:
            yield from self._of_rows(change, statement)
        if Mark.SCHEDULED_TIME in statement.marks:
            yield "uses the scheduled time, which is the same for all days of a batch", "use the row's own date"

    def _around(self, change: Change) -> tuple[list[Change], list[Change]]:
        """Return the earlier and the later changes to the same target."""
        same = [one for one in self._changes if one.target == change.target]
        position = next(position for position, one in enumerate(same) if one is change)
        return same[:position], same[position + 1 :]

    def _of_replacement(self, change: Change) -> Iterator[Finding]:
        """Report a table that loses other days, or never receives them."""
        advice = f"create the table once, then use DELETE and INSERT, both with {self._range}"
        _earlier, later = self._around(change)
        if change.action is Action.REPLACE and any(map(_loads_window, [change, *later])):
            yield f"replaces all of {change.target}, which would keep only the last batch", advice
        elif change.action is Action.CREATE and _loads_window(change):
            yield f"fills {change.target} only in the first batch", advice

    def _of_rows(self, change: Change, statement: Statement) -> Iterator[Finding]:
        """Report a change that reaches beyond the window, unless the table is rebuilt from scratch."""
        earlier, later = self._around(change)
        names_window = bool(statement.marks & _BOUNDS)
        if change.action in (Action.DELETE, Action.UPDATE):
            is_cleanup = any(_deletes_window(one) for one in (*earlier, *later))
            makes_room = change.action is Action.DELETE and not is_cleanup and any(map(_loads_window, later))
            if not _is_window(change.limits) and (names_window or makes_room):
                yield f"changes rows of {change.target} outside the window", f"{self._filter} on that table"
        elif change.rows is None or change.rows.is_constant or self._has_items:
            return
        elif not _is_window(change.rows.limits):
            is_rebuilt = any(map(_deletes_all, earlier))
            skips_known_rows = change.target in statement.unfiltered
            appends = change.action is Action.INSERT and not is_rebuilt and not skips_known_rows
            if names_window or appends:
                advice = (
                    f"{self._filter}, where no OR, UNION or outer join bypasses it" if names_window else self._filter
                )
                yield f"writes rows from outside the window to {change.target}", advice
        elif change.action is Action.INSERT and _starts_elsewhere(change.rows.limits, earlier):
            yield f"inserts another range of days into {change.target} than was deleted", f"{self._filter} in both"


def _is_window(limits: Limits) -> bool:
    return has_start(limits) and Limit.END in limits


def _loads_window(change: Change) -> bool:
    return change.rows is not None and has_start(change.rows.limits)


def _deletes_window(change: Change) -> bool:
    return change.action is Action.DELETE and _is_window(change.limits)


def _deletes_all(change: Change) -> bool:
    return change.action in (Action.REPLACE, Action.DELETE) and not change.limits


def _starts_elsewhere(inserted: Limits, earlier: Sequence[Change]) -> bool:
    """Return whether only one of a DELETE and its INSERT reaches back before the window."""
    deleted = {Limit.START in change.limits for change in earlier if _deletes_window(change)}
    return bool(deleted) and (Limit.START in inserted) not in deleted


def _is_harmless(statement: Statement) -> bool:
    """Return whether the target would drop the duplicates that DISTINCT removes anyway."""
    is_upsert = bool(statement.changes) and statement.changes[-1].action in _UPSERTS
    return statement.blend is Blend.DISTINCT and is_upsert
