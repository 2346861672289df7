"""The runs that have kept later runs of their job from starting for so long that someone should look at them.

A run can take three days by default. Without this, the runs that are queued or skipped meanwhile would be lost unseen.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from agent.days.problems.tick_ranges import Timelines
from agent.lineage.job_keys import applied_job, path_of, schedule_of
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.model import InstanceKind, Run
from agent.runtable.runs.concurrency import job_of
from agent.runtable.runs.places import is_limited
from agent.runtable.runs.values import TakenValues
from agent.runtable.table import Table

STUCK_MS: Final = 12 * 3_600_000  # half of the default `queue_timeout`


class Stuck(NamedTuple):
    """A run that holds up its job. since_ms: when the first later run was kept from starting."""

    run_id: str
    since_ms: int


def stuck_runs(table: Table, now_ms: int) -> dict[str, Stuck]:
    """Return the jobs (`project/job`) whose places have been taken by the same runs for STUCK_MS of waiting."""
    if table.rows.pause is not None:
        return {}
    old = [run for run in table.rows.runs.values() if run.started_at_ms and now_ms - run.started_at_ms >= STUCK_MS]
    found = [(key, _stuck(table, key)) for key in {job_of(run) for run in old if is_limited(run)}]
    found += [(job_of(run), _stuck_with_value(table, run)) for run in old if run.one_per is not None]
    long_enough = [(one, path_of(key)) for key, one in found if one and now_ms - one.since_ms >= STUCK_MS]
    return {path: one for one, path in sorted(long_enough, key=lambda pair: -pair[0].since_ms)}  # the oldest stays


def _stuck_with_value(table: Table, run: Run) -> Stuck | None:
    """Return a run of a job with `behavior.one_per`, if another run has had to wait for it."""
    if _awaits_approval(run) or applied_job(table, job_of(run)) is None:
        return None
    taken = TakenValues([run])
    held = (table.rows.runs[run_id] for run_id in table.concurrency.held(job_of(run)))
    kept_out = [other.due_since_ms for other in held if taken.conflict_with(other.one_per)]
    return Stuck(run.id, max(run.started_at_ms or 0, min(kept_out))) if kept_out else None


def _stuck(table: Table, key: JobKey) -> Stuck | None:
    """Return the oldest of the runs that take all places of a job, if another run has had to wait for them."""
    active = (table.rows.runs[run_id] for run_id in table.concurrency.active(key))
    working = sorted((run.started_at_ms, run.id) for run in active if run.started_at_ms and not _awaits_approval(run))
    if not working or applied_job(table, key) is None:
        return None
    full_ms, _newest = working[-1]
    held = (table.rows.runs[run_id] for run_id in table.concurrency.held(key))
    kept_out = [max(full_ms, run.due_since_ms) for run in held if run.max_active <= len(working)]
    schedule = schedule_of(table, key)
    if schedule is not None and schedule.runs and 0 < schedule.terms.at_once <= len(working):
        kept_out.append(Timelines(table).next_ms(path_of(key), full_ms))  # its run may have been skipped
    return Stuck(working[0][1], min(kept_out)) if kept_out else None


def _awaits_approval(run: Run) -> bool:
    """Return whether a run waits for a person, who has been asked already."""
    return any(one.plan.kind is InstanceKind.APPROVAL and one.question and not one.final for one in run.instances)
