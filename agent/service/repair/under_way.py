"""The unfinished repairs and backfills that a request repeats, so that `--wait` can wait for them.

The plan alone does not show them. Once a repaired load has succeeded, its readers are no longer open, although they
still have to run.
"""

from __future__ import annotations

from collections.abc import Container, Iterator

from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.replay_rows import Replay, ReplayJob
from agent.runtable.runs.replays import parts_of
from agent.runtable.table import Table
from agent.service.repair.request import Backfill, Selection
from agent.util.pacing import in_slices


async def repeated(table: Table, selection: Selection, days: Backfill | None, below: Container[JobKey]) -> list[str]:
    """Return the ids of the repairs that have selected ticks, and work left for these jobs or those below them.

    Args:
        table: the run table.
        selection: what the request selects.
        days: those of a backfill, which repeats only backfills of the same days.
        below: the selected jobs, and all jobs downstream of them.
    """
    found = []
    async for parts in in_slices(_unfinished(table, days)):
        has_work = any(key in below for part in parts for key in _jobs_with_work(table, part))
        if has_work and any(_is_selected(table, selection, job) for part in parts for job in part.plan.jobs):
            found.append(parts[0].parts[0])
    return found


def jobs_in_repair(table: Table) -> set[JobKey]:
    """Return the jobs of the unfinished repairs."""
    return {(job.project, job.job) for parts in _unfinished(table, None) for part in parts for job in part.plan.jobs}


def _unfinished(table: Table, days: Backfill | None) -> list[list[Replay]]:
    """Return the parts of each unfinished repair, or of each unfinished backfill of these days."""
    wanted = days and (days.first.isoformat(), days.last.isoformat())
    found = {}
    for replay in table.rows.replays.values():
        if replay.final or (terms := replay.plan.repair) is None:
            continue
        if wanted == (terms.backfill and (terms.backfill.first, terms.backfill.last)):
            found[replay.parts[0]] = replay
    return [parts_of(table, replay) for replay in found.values()]


def _jobs_with_work(table: Table, replay: Replay) -> Iterator[JobKey]:
    for job, progress in zip(replay.plan.jobs, replay.progress, strict=True):
        if not progress.exhausted:
            yield job.project, job.job
    for run in map(table.rows.runs.__getitem__, table.replaying.runs(replay.id)):
        yield run.project, run.job


def _is_selected(table: Table, selection: Selection, job: ReplayJob) -> bool:
    key = job.project, job.job
    if key in selection.excepted or not selection.reach.has_job(table, key):
        return False
    times = selection.times.get(key, ())
    overlaps = (first_ms <= b and a <= last_ms for first_ms, last_ms in times for a, b in job.stretches)
    return any(overlaps) or any(map(job.has, selection.named.get(key, ())))
