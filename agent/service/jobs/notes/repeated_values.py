"""The warning that a job would receive an old value again, because its upstream job has ended or skips days."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from itertools import pairwise
from typing import Final

from agent.errors import Refusal
from agent.jobspec.bundle import Bundle
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.errors import Problem
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.reads import Link, Reader, direct_read, value_ticks
from agent.jobspec.timeline import END_MS
from agent.jobspec.timing import time_lists
from agent.lineage.partitions import family_key
from agent.runtable.indexes import families
from agent.runtable.runs.gates import TICKS_MAX
from agent.service.jobs.job_validation import warning_at
from agent.service.jobs.notes.deployment import Deployment
from agent.store.errors import BlobError
from agent.util.pacing import in_slices

UPCOMING_TICKS: Final = 366  # searched for a break in the upstream schedule
SAMPLES: Final = 3  # downstream ticks examined after the break begins


async def repeated_value_warnings(deployment: Deployment) -> list[Problem]:
    """Return a warning for each input of these applied jobs whose value would stand in for later days."""
    blobs = await _with_readers(deployment)
    timing = partial(deployment.catalog.timing, deployment.project)
    now_ms = deployment.context.now_ms()
    warnings: list[Problem] = []
    async for name, blob in in_slices(blobs.items()):
        for producer in sorted({*(blob.job.inputs or ())} - {blob.job.schedule.after}):
            with suppress(Refusal, BlobError, ValueError):  # a missing job and a wrong window have their own messages
                if text := await asyncio.to_thread(_warning, await timing(name), await timing(producer), now_ms):
                    warnings.append(warning_at(blob, "inputs", text))
    return warnings


async def _with_readers(deployment: Deployment) -> dict[str, JobBlob]:
    """Return the deployed jobs, and the readers of those with an end date, which may not be part of the command."""
    table = deployment.table
    project = deployment.project
    ending = [name for name, blob in deployment.blobs.items() if blob.job.schedule.end_date]
    downstream = {key for name in ending for key in table.graph.downstreams((project, name)) if key[0] == project}
    visible = {family_key(table, key) for key in downstream if deployment.reach.has_job(table, key)}
    readers = {families.sample(table.rows, *key) for key in visible} - deployment.blobs.keys()
    return {**deployment.blobs, **await deployment.catalog.blobs_by_name(project, sorted(readers))}


def _warning(consumer: Bundle, producer: Bundle, now_ms: int) -> str | None:
    own = DataWindows.of(consumer)
    upstream = DataWindows.of(producer)
    key = (producer.project, producer.job.name)
    reader = Reader(own, {key: Link(producer.timeline, upstream)})
    for tick_ms in (*_ticks_after_end(own, upstream, now_ms), *_ticks_in_break(own, upstream, now_ms)):
        if ticks := value_ticks(reader, direct_read(reader, key, tick_ms, TICKS_MAX)):
            return (
                f"{producer.job.name} has no run for {own.days(tick_ms)[0]}, because its schedule ends or skips days, "
                f"so {consumer.job.name} receives the value of {upstream.days(ticks[-1])[0]} again; if that would "
                "count it twice, remove the input or match the schedules"
            )
    return None


def _ticks_after_end(own: DataWindows, upstream: DataWindows, now_ms: int) -> tuple[int, ...]:
    """Return the job's first ticks after the one that reads the upstream job's final tick."""
    schedule = upstream.bundle.job.schedule
    has_run_out = time_lists.is_list(schedule.interval) and upstream.timeline.next_ms(now_ms) is None
    last_ms = upstream.timeline.latest_ms(END_MS) if schedule.end_date or has_run_out else None
    return () if last_ms is None else own.timeline.listed(last_ms - 1, END_MS, SAMPLES)[1:]


def _ticks_in_break(own: DataWindows, upstream: DataWindows, now_ms: int) -> list[int]:
    """Return the job's first ticks whose windows lie in the upstream job's longest break, such as a weekend."""
    upcoming = upstream.timeline.listed(now_ms, END_MS, UPCOMING_TICKS)
    if len(upcoming) < 2 or not (own.has_length and upstream.has_length):
        return []
    before_ms, after_ms = max(pairwise(upcoming), key=lambda pair: pair[1] - pair[0])
    start_ms = upstream.at(before_ms)[1]
    end_ms = upstream.at(after_ms)[0]
    ticks = own.timeline.listed(before_ms, after_ms, SAMPLES)
    return [tick_ms for tick_ms in ticks if start_ms <= own.at(tick_ms)[0] and own.at(tick_ms)[1] <= end_ms]
