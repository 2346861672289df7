"""What the tick record of a job says about the time that its ticks cover. Jobs are named as `project/job`."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from agent.days.stale.tick_links import parts
from agent.jobspec.coverage.gaps import Coverage, GapCause, Uncovered
from agent.jobspec.timeline import Timeline, WindowRule
from agent.jobspec.timing.cron import load_location
from agent.leader.schedules.timelines import replaced_eras
from agent.lineage.job_keys import job_of, replays_of
from agent.runtable.rows.model import NEVER
from agent.runtable.rows.tick_rows import FOR_EVER, WITHOUT_RUN, WROTE, Ranges, Span, TickRecord, TickState
from agent.runtable.table import Table
from agent.runtable.ticks import job_names, overlap_skips
from agent.runtable.ticks.former_windows import timetables_known_after_ms, windows_known_after_ms
from agent.service.schedules.undecided_ticks import EARLIER, reasons
from agent.service.schedules.windows import timeline_for_new_runs
from agent.util.time_sets import Period, Periods, common, union, without

Idle = tuple[tuple[GapCause, Periods], ...]
"""By cause, the spans (after, through) of the ticks that cover nothing."""

_SKIPS: Final = frozenset({TickState.OVERLAP_SKIPPED, TickState.FOLLOWED_SKIPPED, TickState.SKIPPED})


def coverage_of(
    table: Table, path: str, timeline: Timeline, present: WindowRule, idle: Idle, *, finds_gaps: bool = True
) -> Coverage:
    """Return all that decides about the gaps of a job with a window. Raises ValueError."""
    for_new_runs = timeline_for_new_runs(table, path, timeline, present, again=False, finds_gaps=finds_gaps)
    record = table.rows.records[path]
    return Coverage(timeline, for_new_runs, present, idle, replaced_eras(record), is_revised=bool(record.revised_index))


def judged_ticks(table: Table, path: str, timeline: Timeline) -> tuple[int, int] | None:
    """Return the times between which a job is judged: from its first success, to its newest tick with a run.

    The result is None before the first success. It leaves out the ticks whose windows are unknown.
    """
    states = table.rows.records[path].states
    successes = (span for span in states.within() if span.state is TickState.SUCCESS)
    first = next(filter(None, (timeline.bounds(span.after_ms, span.through_ms) for span in successes)), None)
    if first is None:
        return None
    newest_ms = next(span.through_ms for span in states.back_from(FOR_EVER) if span.state not in WITHOUT_RUN)
    return max(first[0], judged_after_ms(table, path) + 1), newest_ms


def judged_after_ms(table: Table, path: str) -> int:
    """Return the time after which the windows of a job's ticks are known, also those of a job that it follows."""
    records = table.rows.records
    chain = (path, *job_names.followed_jobs(table, path))
    timetables_ms = max(timetables_known_after_ms(records[job]) for job in chain if job in records)
    return max(timetables_ms, windows_known_after_ms(records[path]))


def idle_ticks(table: Table, path: str, after_ms: int, through_ms: int, *, is_incremental: bool) -> Idle:
    """Return the ticks of a job after one time and up to another that cover nothing.

    Dismissed ticks are not among them, and neither are those that an unfinished backfill or replay will run. With an
    incremental window, a disabled or overlapped tick is listed as missing instead.
    """
    record = table.rows.records[path]
    spans: dict[GapCause, list[Period]] = {GapCause.DISABLED: [], GapCause.OVERLAP: [], GapCause.EARLIER: []}
    for span in record.states.within(after_ms, through_ms):
        if span.state is TickState.NONE:
            for cause, part in _undecided(table, path, record, span):
                spans[cause].append(part)
        elif is_incremental:
            spans[GapCause.OVERLAP] += marked(record.without_input, span.after_ms, span.through_ms)
        elif span.state is TickState.DISABLED:
            spans[GapCause.DISABLED].append((span.after_ms, span.through_ms))
        elif span.state in _SKIPS:
            spans[GapCause.OVERLAP] += overlap_skips.within(table, path, span.after_ms, span.through_ms)
    if not any(spans.values()):
        return ()
    cared_for = union(marked(record.dismissed), _in_replays(table, path))
    found = ((cause, without(union(of_cause), cared_for)) for cause, of_cause in spans.items())
    return tuple((cause, of_cause) for cause, of_cause in found if of_cause)


def _undecided(table: Table, path: str, record: TickRecord, span: Span) -> Iterator[tuple[GapCause, Period]]:
    """Yield the parts of a span without a state to which no schedule will give a run."""
    catches_up = bool(table.rows.schedules[path].earlier)  # ticks of its former timetables may still be due
    for after_ms, through_ms, reason in reasons(table, path, span):
        is_of_ended_timetable = reason is TickState.NONE and through_ms <= record.begun_ms and not catches_up
        if reason == EARLIER or is_of_ended_timetable:  # the second kind comes from an earlier start_date
            yield GapCause.EARLIER, (after_ms, through_ms)
        elif reason is TickState.DISABLED:
            yield GapCause.DISABLED, (after_ms, through_ms)


def _in_replays(table: Table, path: str) -> Iterable[Period]:
    """Yield the spans of the ticks of a job that unfinished replays and repairs have."""
    for replay, position in replays_of(table, job_of(path)):
        for first_ms, last_ms in replay.plan.jobs[position].stretches:
            yield first_ms - 1, last_ms


def marked(ranges: Ranges, after_ms: int = NEVER, through_ms: int = FOR_EVER) -> Periods:
    """Return the times at which some ranges have any state."""
    return union(parts(ranges, after_ms, through_ms))


def lost_batches(table: Table, path: str, timeline: Timeline, cursor: str) -> tuple[Uncovered, ...]:
    """Return the spans of a job's disabled and overlapped ticks for which its cursor has a batch. Raises ValueError."""
    written = (span for span in table.rows.records[cursor].states.within() if span.state in WROTE)
    batches = union((span.after_ms, span.through_ms) for span in written)
    found = []
    for cause, spans in idle_ticks(table, path, NEVER, FOR_EVER, is_incremental=False):
        if cause is GapCause.EARLIER:  # the job was not there yet
            continue
        ticks = filter(None, (timeline.bounds(*span) for span in common(spans, batches)))
        periods = union((timeline.previous_ms(first_ms) or first_ms - 1, last_ms) for first_ms, last_ms in ticks)
        if periods:
            found.append(Uncovered(cause, load_location(timeline.location), periods))
    return tuple(found)
