"""The notes about unfinished runs that keep an older spec, or whose job or upstream job is deleted or disabled."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Final

from agent.jobspec.data_windows import DataWindows
from agent.migrations.blobs import load_bundle
from agent.runtable.indexes import families
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.indexes.gate_index import TICK_ORIGINS
from agent.runtable.rows.model import Run, RunState
from agent.runtable.table import Table
from agent.service.auth.reach import Reach
from agent.service.day_options import day_words
from agent.service.jobs.notes.schedule_notes import WindowsOf
from agent.store.blobs import BlobStore
from agent.store.errors import BlobError
from agent.util.text import listed

NAMED_MAX: Final = 10  # runs in the note


async def waiting_notes(
    table: Table, project: str, changed: Iterable[str], blobs: BlobStore, windows_of: WindowsOf
) -> tuple[str, ...]:
    """Return a note if runs of these jobs have not begun. Each starts with the spec that it was accepted with.

    `later_runs.py` names the runs that wait for their time.
    """
    index = table.concurrency
    jobs = [(project, name) for name in changed]
    run_ids = (run_id for job in jobs for run_id in (*index.active(job), *index.held(job), *index.behind(job)))
    runs = sorted(
        (run for run in map(table.rows.runs.__getitem__, run_ids) if run.only_waits and not run.waits_for_time),
        key=lambda run: (run.job, run.scheduled_at_ms, run.id),
    )
    if not runs:
        return ()
    names = await _listed(runs, blobs, windows_of)
    text = f"waiting runs will still use the spec they were created with: {names}"
    if any(run.origin in TICK_ORIGINS for run in runs):
        text += "; `prime repair` updates those that are waiting for a missing day; add --include for the others"
    return (text,)


def continuous_notes(table: Table, project: str, changed: Iterable[str]) -> Iterator[str]:
    """Yield a note for each continuous job among these that is running. A run that loops never gets the change."""
    for name in changed:
        row = table.rows.triggered.get(f"{project}/{name}")
        run = table.rows.runs.get(row.run) if row is not None and row.starts.continuous else None
        if run is not None and not run.only_waits:
            cure = f"to start the new one now, run `prime run cancel {run.id}`"
            yield f"{name} keeps running its previous version until the current run ends; {cure}"


async def still_waiting_notes(
    table: Table, deleted: JobKey, reach: Reach, blobs: BlobStore, windows_of: WindowsOf
) -> tuple[str, ...]:
    """Return a note if runs that the caller may read are waiting for a job that was just deleted."""
    waiting = (table.rows.runs[run_id] for run_id in table.awaiting.waiters_of_jobs([deleted]))
    runs = [run for run in waiting if reach.has(run.project, run.namespace)]
    if not runs:
        return ()
    runs.sort(key=lambda run: (run.job, run.scheduled_at_ms))
    names = await _listed(runs, blobs, windows_of)
    return (f"these runs are still waiting for it: {names}; `prime problems` shows how to repair them",)


async def _listed(runs: Sequence[Run], blobs: BlobStore, windows_of: WindowsOf) -> str:
    named = [await _named(run, blobs, windows_of) for run in runs[:NAMED_MAX]]
    return listed([*named, *(run.id for run in runs[NAMED_MAX:])], NAMED_MAX)


async def _named(run: Run, blobs: BlobStore, windows_of: WindowsOf) -> str:
    """Return a run with the day of its own window, or of its job's if this agent lacks its bundle."""
    windows = None
    with suppress(BlobError, ValueError):
        if run.bundle:
            windows = await asyncio.to_thread(lambda: DataWindows.of(load_bundle(blobs.get(run.bundle))))
    day = day_words(windows or await windows_of(run.project, run.job), run.scheduled_at_ms)
    return f"{run.id} of {run.job} for {day}"


def unfinished_runs(table: Table, project: str, names: Iterable[str], reach: Reach) -> list[str]:
    """Return the IDs of the runs of some jobs and families that are not ending, and that the caller may read."""
    jobs = dict.fromkeys(families.expanded(table.rows, project, names))
    runs = (table.rows.runs[run_id] for job in jobs for run_id in sorted(table.listing.newest(project, job)))
    return [run.id for run in runs if not run.ending and reach.has(project, run.namespace)]


def withdrawal_notes(table: Table, run_ids: Sequence[str], how: str) -> Iterator[str]:
    """Say which of the `unfinished_runs` a command has cancelled, and which continue. how: ends the second note."""
    rows = table.rows
    continuing = {run_id: None for run_id in run_ids if run_id in rows.runs and not rows.runs[run_id].ending}
    ended_otherwise = {
        one for one in run_ids if one in rows.finished and rows.finished[one].state != RunState.CANCELLED
    }
    if cancelled := [run_id for run_id in run_ids if run_id not in continuing and run_id not in ended_otherwise]:
        yield f"cancelled these runs: {listed(cancelled, NAMED_MAX)}"
    if continuing:
        yield f"these runs continue: {listed(continuing, NAMED_MAX)}{how}"
