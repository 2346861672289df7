"""The tick record of a job as people read it: ranges of ticks, each with its state and what that means."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from itertools import groupby, islice
from typing import Final

from agent.errors import Refusal
from agent.jobspec.timeline import Timeline
from agent.jobspec.timing.schedules import NO_START
from agent.leader.schedules.timelines import timeline_of
from agent.runtable.rows.tick_rows import WITHOUT_RUN, Span, TickState
from agent.runtable.table import Table
from agent.runtable.ticks.tick_runs import tick_run
from agent.service.schedules.undecided_ticks import EARLIER, ELSEWHERE, reasons

MEANING: Final[dict[str, str]] = {
    EARLIER: "no run: it predates the schedule in this cluster",
    ELSEWHERE: "no result: another scheduler runs the job and has not reported it",
    TickState.NONE: "no run yet",
    TickState.FORGOTTEN: "its result is no longer on record",
    TickState.RUNNING: "its run is queued or running; see `run explain`",
    TickState.SUCCESS: "",
    TickState.SKIPPED: "its run was skipped",
    TickState.FAILED: "its run failed",
    TickState.CANCELLED: "its run was cancelled",
    TickState.UPSTREAM_FAILED: "its run could not start because of a dependency or an earlier tick",
    TickState.FAILED_AFTER_TASK: "the task succeeded, but a hook failed",
    TickState.CANCELLED_AFTER_TASK: "the task succeeded, but the run was then cancelled",
    TickState.FAILED_ELSEWHERE: "another scheduler reported a failure",
    TickState.MARKED_FAILED: "an operator marked its data as bad",
    TickState.LOST: "its run was lost, and may have written data",
    TickState.STARTED_LATE: "its run could not start in time (behavior.start_within)",
    TickState.OVERLAP_SKIPPED: "its run was skipped in favor of another one (behavior.overlap)",
    TickState.OVERLAP_CANCELLED: "its run was cancelled in favor of a later one (behavior.overlap)",
    TickState.INPUT_SKIPPED: "its run was skipped because part of its input was skipped, so the rest was not loaded",
    TickState.BLOCKED: "no run: its backfill ended before it could run, usually because its input had failed",
    TickState.NEW_PARTITION: "not loaded: it belongs to the history of a new partition key",
    TickState.OUTAGE: "no run: the cluster could not create it in time",
    TickState.LATE: "no run: it would have started too late",
    TickState.DISABLED: "no run: the schedule was disabled",
    TickState.FAILURES: "no run: the schedule had disabled itself (behavior.disable_after)",
    TickState.RESTORED: "no run: the cluster was restored, and may have run it before",
    TickState.INVALID: "no run: the job was invalid",
    TickState.FOLLOWING: "no run yet: its upstream job has not finished",
    TickState.DUE: "no run yet: its upstream job has just succeeded",
    TickState.FOLLOWED_FAILED: "no run: its upstream job failed",
    TickState.FOLLOWED_SKIPPED: "no run: its upstream job was skipped",
}


@dataclass(frozen=True, slots=True)
class TickRange:
    """Successive ticks with one state.

    Attributes:
        state: a key of `MEANING`.
        run_id: of a single tick whose run the table still knows; else "".
        apart: it is the time of a run, and no tick.
    """

    first_ms: int
    last_ms: int
    count: int
    state: str
    stale: bool = False
    dismissed: bool = False
    run_id: str = ""
    apart: bool = False


def newest_ranges(
    table: Table, project: str, job: str, after_ms: int, through_ms: int, limit: int
) -> tuple[list[TickRange], bool]:
    """Return the newest ranges of ticks after one time and up to another, and whether there are more.

    Raises Refusal("no_schedule", "invalid").
    """
    if f"{project}/{job}" not in table.rows.records:
        raise Refusal("no_schedule", f"job {job} has never had a schedule here, so it has no ticks", 422)
    try:
        timeline = timeline_of(table, project, job)
        ranges = _joined(ranges_within(table, f"{project}/{job}", timeline, after_ms, through_ms))
        found = list(islice((ticks for ticks in ranges if not _is_default_past(timeline, ticks)), limit + 1))
    except ValueError as error:
        raise Refusal("invalid", f"cannot compute the ticks of {job} on this agent: {error}", 422) from error
    return found[:limit], len(found) > limit


def _is_default_past(timeline: Timeline, ticks: TickRange) -> bool:
    """Return whether a range exists only because a job without a start date gets one in the distant past."""
    if ticks.state != EARLIER or timeline.parts[0].spec.start_date != NO_START:
        return False
    return timeline.latest_ms(ticks.first_ms - 1) is None


def ranges_within(table: Table, key: str, timeline: Timeline, after_ms: int, through_ms: int) -> Iterator[TickRange]:
    """Yield the ranges of a job's record that have ticks, newest first. key: `project/job`."""
    record = table.rows.records[key]
    project, _, job = key.partition("/")
    for span in reversed(list(record.states.within(after_ms, through_ms))):
        for first_ms, last_ms, state, stale, dismissed in reversed(list(_parts(table, key, span))):
            ticks = _ticks(timeline, first_ms, last_ms, own=span.state not in WITHOUT_RUN)
            if ticks is not None:
                run = tick_run(table, project, job, ticks[0]) if ticks[2] == 1 else None
                apart = last_ms - first_ms == 1 and timeline.next_ms(first_ms) != last_ms
                yield TickRange(*ticks, state, stale, dismissed, run[0] if run is not None else "", apart)


def _parts(table: Table, key: str, span: Span) -> Iterator[tuple[int, int, str, bool, bool]]:
    """Cut a span where anything that is shown changes. Yields after, through, state, stale and dismissed."""
    record = table.rows.records[key]
    explained_spans = reasons(table, key, span) if span.state is TickState.NONE else (span,)
    for after_ms, through_ms, state in explained_spans:
        for stale in record.stale.within(after_ms, through_ms):
            for part in record.dismissed.within(stale.after_ms, stale.through_ms):
                dismissed = part.state is not TickState.NONE and state is not TickState.SUCCESS
                yield part.after_ms, part.through_ms, state, stale.state is not TickState.NONE, dismissed


def _ticks(timeline: Timeline, after_ms: int, through_ms: int, *, own: bool) -> tuple[int, int, int] | None:
    """Return the first and the last tick of a span and their number. own: its one millisecond may be that of a run."""
    return (through_ms, through_ms, 1) if own and through_ms - after_ms == 1 else timeline.extent(after_ms, through_ms)


def _joined(ranges: Iterator[TickRange]) -> Iterator[TickRange]:
    """Join neighbours that only a range without ticks had separated. A time that is no tick stays alone."""
    for _alike, group in groupby(ranges, lambda one: (one.state, one.stale, one.dismissed, one.apart and one.first_ms)):
        newest, *older = group
        count = newest.count + sum(ticks.count for ticks in older)
        yield replace(newest, first_ms=older[-1].first_ms, count=count, run_id="") if older else newest
