"""The unfinished repairs and backfills that a request repeats, so that `--wait` can wait for them.

The plan alone does not show them. Once a repaired load has succeeded, its readers are no longer open, although they
still have to run.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Sequence
from itertools import chain

from agent.days.repair.selection.request import Backfill, Selection
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.replay_rows import Replay, ReplayJob
from agent.runtable.runs.replays import parts_of
from agent.runtable.table import Table
from agent.util.pacing import in_slices


async def repeated_repairs(
    table: Table, selection: Selection, days: Backfill | None, below: Container[JobKey]
) -> list[str]:
    """Return the ids of the repairs that have selected ticks, and work left for these jobs or those below them.

    Args:
        table: the run table.
        selection: what the request selects.
        days: those of a backfill, which repeats only backfills of the same days.
        below: the selected jobs, and all jobs downstream of them.
    """
    repair_ids = []
    async for replays in in_slices(_unfinished(table, days)):
        if not any(key in below for key in _jobs_with_work(table, replays)):
            continue
        if any(_has_selected_tick(table, selection, job) for replay in replays for job in replay.plan.jobs):
            repair_ids.append(replays[0].public_id)
    return repair_ids


def jobs_in_repair(table: Table) -> set[JobKey]:
    """Return the jobs of the unfinished repairs. Backfills do not count."""
    replays = chain.from_iterable(_unfinished(table, days=None))
    return {(job.project, job.job) for replay in replays for job in replay.plan.jobs}


def _unfinished(table: Table, days: Backfill | None) -> list[list[Replay]]:
    """Return each unfinished repair as the replays that store it. With `days`, return the backfills of those."""
    wanted_days = None if days is None else (days.first.isoformat(), days.last.isoformat())
    by_repair_id = {}
    for replay in table.rows.replays.values():
        terms = replay.plan.repair
        if replay.final or terms is None:
            continue
        stored_days = None if terms.backfill is None else (terms.backfill.first, terms.backfill.last)
        if stored_days == wanted_days:
            by_repair_id[replay.public_id] = replay
    return [parts_of(table, replay) for replay in by_repair_id.values()]


def _jobs_with_work(table: Table, parts: Sequence[Replay]) -> Iterator[JobKey]:
    """Yield the jobs for which a repair has ticks to start, or unfinished runs."""
    for replay in parts:
        for job, progress in zip(replay.plan.jobs, replay.progress, strict=True):
            if not progress.exhausted:
                yield job.project, job.job
        for run_id in table.replaying.runs(replay.id):
            run = table.rows.runs[run_id]
            yield run.project, run.job


def _has_selected_tick(table: Table, selection: Selection, job: ReplayJob) -> bool:
    """Return whether a job of a stored repair has a tick that a new request selects and may run."""
    key = job.project, job.job
    if key in selection.excepted or not selection.reach.has_job(table, key):
        return False
    for period in selection.periods.get(key, ()):
        for first_ms, last_ms in job.stretches:
            if period.first_ms <= last_ms and first_ms <= period.last_ms:
                return True
    return any(job.has(tick_ms) for tick_ms in selection.named_ticks.get(key, ()))
