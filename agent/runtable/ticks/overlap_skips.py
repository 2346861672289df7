"""The ticks that have no data because `overlap` has skipped them, or the ticks that they needed."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from agent.runtable.indexes.gate_index import TICK_ORIGINS
from agent.runtable.rows.gate_rows import GateKind
from agent.runtable.rows.model import Run
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.table import Table
from agent.runtable.ticks import job_names, tick_record


def within(table: Table, key: str, after_ms: int, through_ms: int) -> Iterator[tuple[int, int]]:
    """Yield the spans (after, through) of such ticks of a job, after one time and up to another."""
    spans = [(after_ms, through_ms)]
    for job in (key, *job_names.followed_jobs(table, key)):
        record = table.rows.records.get(job)
        if record is None:
            return
        followed_spans = []
        for span in (span for times in spans for span in record.states.within(*times)):
            if span.state is TickState.OVERLAP_SKIPPED:
                yield span.after_ms, span.through_ms
            elif span.state is TickState.FOLLOWED_SKIPPED:
                followed_spans.append((span.after_ms, span.through_ms))
            elif span.state is TickState.SKIPPED:
                parts = record.without_input.within(span.after_ms, span.through_ms)
                yield from ((part.after_ms, part.through_ms) for part in parts if part.state is not TickState.NONE)
        spans = followed_spans


def with_replacements(table: Table, key: str, ticks: Sequence[int]) -> list[int]:
    """Return some sorted ticks of a job with `overlap: latest`, each skipped one replaced by the tick that ran for it.

    If 03:00 took the place of 02:00 in the queue, a run that awaits 02:00 waits for 03:00 instead of being skipped.
    """
    found = set(ticks)
    for after_ms, through_ms in within(table, key, ticks[0] - 1, ticks[-1]) if ticks else ():
        skipped = ticks[bisect_right(ticks, after_ms) : bisect_right(ticks, through_ms)]
        if skipped and (later_ms := _replacing_ms(table, key, through_ms)) is not None:
            found = found.difference(skipped) | {later_ms}
    return sorted(found)


def _replacing_ms(table: Table, key: str, skipped_ms: int) -> int | None:
    """Return the first later tick that `overlap` has not skipped. A follower's ticks have their first run upstream."""
    *_followers, first = key, *job_names.followed_jobs(table, key)
    project, _, job = first.partition("/")
    later_ms = table.past.after((project, job), skipped_ms)
    while later_ms is not None and any(within(table, key, later_ms - 1, later_ms)):
        later_ms = table.past.after((project, job), later_ms)
    return later_ms


def run_ended(table: Table, run: Run) -> None:
    """Note if a run was skipped because its input is among these ticks. That input may have data later."""
    plan = run.shut_by.plan if run.shut_by is not None else None
    if plan is None or plan.kind is not GateKind.TICKS or run.origin not in TICK_ORIGINS:
        return
    if tick_record.state_of(table, run.project, run.job, run.scheduled_at_ms) is not TickState.SKIPPED:
        return
    upstream = f"{plan.project}/{plan.job}"
    if any(next(within(table, upstream, tick_ms - 1, tick_ms), None) for tick_ms in plan.ticks_ms):
        key = f"{run.project}/{run.job}"
        record = table.rows.records[key]
        span = tick_record.span_of(table, run, TickState.OVERLAP_SKIPPED)
        table.put_record(key, replace(record, without_input=record.without_input.put(span).bounded()))
