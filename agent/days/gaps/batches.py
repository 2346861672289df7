"""The gaps of a job that has no window, and stores the batches of a cursor. Jobs are named as `project/job`."""

from __future__ import annotations

from collections.abc import Mapping

from agent.days.gaps.declarations import Declaration
from agent.days.gaps.recorded_cover import idle_ticks
from agent.jobspec.coverage.gaps import GapCause, Uncovered
from agent.jobspec.timeline import Timeline
from agent.jobspec.timing.cron import load_location
from agent.runtable.rows.model import NEVER
from agent.runtable.rows.tick_rows import FOR_EVER, WROTE
from agent.runtable.table import Table
from agent.runtable.ticks import job_names
from agent.util.time_sets import common, union


def cursor_of(table: Table, path: str, declarations: Mapping[str, Declaration]) -> str:
    """Return the job with state whose batches a job takes, also through other jobs that it runs after. Else ""."""
    taker = path
    for followed in job_names.followed_jobs(table, path):
        takes_value = taker in declarations and declarations[taker].takes_followed
        if not takes_value or followed not in table.rows.records:
            break
        if table.rows.schedules[followed].terms.has_state:
            return followed
        taker = followed
    return ""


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
