"""The bundle of an earlier code. The record of a job has only hashes, so it comes from a run of that code."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from itertools import pairwise
from typing import Final

from agent.jobspec.bundle import Bundle
from agent.lineage.job_keys import applied_job, job_of, path_of, present_path, record_of
from agent.migrations.blobs import load_bundle
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.indexes.gate_index import TICK_ORIGINS
from agent.runtable.rows.code_rows import Codes
from agent.runtable.rows.model import Run
from agent.runtable.rows.tick_rows import TickRecord, TickState
from agent.runtable.table import Table
from agent.service.context import Context
from agent.store.errors import BlobError
from agent.store.history.history import History
from agent.store.history.listing import RunFilter
from agent.store.run_records import run_of

_PAGE: Final = 50
SEARCHED_MAX: Final = 2000  # runs for one filter (P12)


async def bundle_of_code(context: Context, key: JobKey, number: int) -> Bundle | None:
    """Return the bundle of a run of a job with the code of this number. None: no such run is left."""
    table = context.replica.table
    tried = set[str]()
    for run_filter in _filters(context, key, number):
        for run in await asyncio.to_thread(_runs_with_code, context.replica.history, run_filter, number):
            if run.bundle in tried or present_path(table, run) != path_of(key):
                continue
            tried.add(run.bundle)
            try:
                bundle = load_bundle(await context.load(run.bundle))
            except BlobError:  # retention has deleted it
                continue
            if not bundle.overrides and not bundle.own_assets:  # else it is not the job as it was applied
                return bundle
    return None


def former_members(table: Table, family: JobKey) -> list[JobKey]:
    """Return the members of a deleted family that have had a success, and had its last code when it was deleted."""
    path = path_of(family)
    schedule = table.rows.schedules.get(path)
    if schedule is None or not schedule.terms.of_family:
        return []
    changed_ms = _changed_ms(table.rows.records[path])
    found = []
    for member, record in table.rows.records.items():
        if not member.startswith(f"{path}.") or applied_job(table, job_of(member)) is not None:
            continue
        if TickState.SUCCESS in record.states.states and _changed_ms(record) >= changed_ms:
            found.append(job_of(member))
    return found


def _changed_ms(record: TickRecord) -> int:
    return Codes.unpacked(record.codes).known[-1].applied_ms


def _filters(context: Context, key: JobKey, number: int) -> Iterator[RunFilter]:
    """Yield where to search: among the ticks of the code, the runs before the next code, and then among all runs."""
    project, name = key
    record = record_of(context.replica.table, key)
    codes = Codes.unpacked(record.codes)
    names = dict.fromkeys((name, *(former.name for former in reversed(record.names))))
    ticks = [range(span.after_ms + 1, span.through_ms + 1) for span in codes.spans() if span.number == number]
    ends_ms = [later.applied_ms + 1 for code, later in pairwise(codes.known) if code.number == number]
    for job in names:
        yield from (RunFilter(project=project, job=job, scheduled_ms=times) for times in reversed(ticks))
        yield from (RunFilter(project=project, job=job, until_ms=end_ms) for end_ms in (*ends_ms, None))


def _runs_with_code(history: History, run_filter: RunFilter, number: int) -> list[Run]:
    """Return some of the newest runs of ticks that have a code. This reads the disk."""
    cursor = None
    for _ in range(SEARCHED_MAX // _PAGE):
        rows, cursor = history.list(run_filter, _PAGE, cursor)
        runs = (run_of(row) for row in rows if row.origin in TICK_ORIGINS)
        found = [run for run in runs if run.code == number and run.bundle]
        if found or cursor is None:
            return found
    return []
