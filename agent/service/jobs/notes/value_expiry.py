"""The warning that large values would expire before a scheduled function reads them."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from datetime import timedelta
from functools import partial
from typing import Final

from agent.errors import Refusal
from agent.jobspec.bundle import Bundle
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.errors import Problem
from agent.jobspec.instances import task_called, tasks_of
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.reads import Link, Reader, direct_read
from agent.jobspec.timeline import END_MS
from agent.jobspec.timing import duration
from agent.runtable.runs.gates import TICKS_MAX
from agent.service.jobs.job_validation import warning_at
from agent.service.jobs.notes.deployment import Deployment
from agent.store.errors import BlobError
from agent.util.pacing import in_slices
from prime._contract import STORE, VALUES

SAMPLES: Final = 3  # of the ticks of each job, because months differ in length


async def expiry_warnings(deployment: Deployment) -> tuple[Problem, ...]:
    """Return a warning for each input of these applied jobs that is older than `values-keep` when it is read."""
    context = deployment.context
    if context.values is None:
        return ()
    keep_s = context.values.local.limits.keep_s
    timing = partial(deployment.catalog.timing, deployment.project)
    warnings: list[Problem] = []
    async for name, blob in in_slices(deployment.blobs.items()):
        if not _has_config(blob.job, VALUES):
            continue
        for producer in blob.job.inputs or ():
            with suppress(Refusal, BlobError, ValueError):  # a missing job and a wrong window have their own messages
                above = await timing(producer)
                if not _has_config(above.job, VALUES) or _has_config(above.job, STORE):
                    continue
                age_s = await asyncio.to_thread(_age_ms, await timing(name), above, context.now_ms()) // 1000
                if age_s >= keep_s:
                    age, keep = (duration.format(timedelta(seconds=one)) for one in (age_s, keep_s))
                    text = (
                        f"{name} reads return values from {producer} that are up to {age} old, but values over "
                        f"1 MiB expire after {keep}; raise the agents' values-keep, or give {producer} a store"
                    )
                    warnings.append(warning_at(blob, "inputs", text))
    return tuple(warnings)


def _has_config(job: JobSpec, key: str) -> bool:
    return any(key in task.config for name in tasks_of(job) if (task := task_called(job, name)) is not None)


def _age_ms(reader: Bundle, producer: Bundle, now_ms: int) -> int:
    """Return the age of the oldest tick that a job reads: at its next ticks, and just before those of the producer."""
    own = reader.timeline
    above = producer.timeline
    ages = [0]
    key = producer.project, producer.job.name
    job = Reader(DataWindows.of(reader), {key: Link(above, DataWindows.of(producer))})
    before = (own.latest_ms(tick_ms - 1) or 0 for tick_ms in above.listed(now_ms, END_MS, SAMPLES))
    for at_ms in {*own.listed(now_ms, END_MS, SAMPLES), *(at_ms for at_ms in before if at_ms > now_ms)}:
        ticks = direct_read(job, key, at_ms, TICKS_MAX).of_window
        ages.append(at_ms - min(ticks, default=at_ms))
    return max(ages)
