"""The rules that give reported runs their ids and dates in Airflow (docs/design/dags.md, "Run ids").

Such a run has no bundle. An apply that would move its id therefore leaves the old rule in the row of the DAG.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace
from functools import lru_cache
from typing import NamedTuple

import msgspec

from agent.jobspec.bundle import Bundle
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.timing.schedules import is_anchored
from agent.runtable.rows.model import Origin, Run, TableImage
from agent.runtable.rows.schedule_rows import Dag
from agent.service.context import Context
from agent.service.jobs.dag_descriptions import description_of
from agent.service.queries import Queries
from agent.store.errors import BlobError
from agent.store.history.history import RunFilter
from prime._contract import DAG_ROLE
from prime._dag_contract import DAG_FILE

log = logging.getLogger(__name__)


class Dating(NamedTuple):
    """The windows of a DAG, and its version of Airflow."""

    timing: Bundle
    major: int


def former_dating(rows: TableImage, run: Run) -> Dating | None:
    """Return the rule for a reported run; None = that of the applied job."""
    datings = rows.dags.get(f"{run.project}/{run.job}", Dag()).datings
    return next((_decoded(one.rule) for one in datings if run.created_at_ms <= one.until_ms), None)


async def ending_datings(
    context: Context,
    project: str,
    changes: Mapping[str, tuple[JobBlob, JobBlob]],
    timing_of: Callable[[str, str], Awaitable[Bundle]],
) -> dict[str, bytes]:
    """Return the encoded rules that an apply ends, and that reported runs still need.

    Args:
        changes: the applied and the new version of DAGs, by name.
        timing_of: as `Catalog.timing`.
    """
    found = {}
    for name, (old, new) in changes.items():
        has_same_windows = _windows(old.job) == _windows(new.job)
        if has_same_windows and old.assets.get(DAG_FILE) == new.assets.get(DAG_FILE):
            continue
        try:
            major = await _major(context, old)
            if major is None or (has_same_windows and major == await _major(context, new)):
                continue
            if await _has_new_reports(context, project, name):
                found[name] = _encoded(await timing_of(project, name), major)
        except BlobError:  # an apply must be able to replace such a job
            log.warning("the content of a job is missing", extra={"job": name})
    return found


def _windows(job: JobSpec) -> tuple[object, ...]:
    """Return what decides the windows of a job. Many DAGs have another `start_date` each day."""
    schedule = job.schedule
    return job.task.window, schedule.interval, schedule.location, is_anchored(schedule.interval) and schedule.start_date


async def _major(context: Context, blob: JobBlob) -> int | None:
    description = await description_of(context, blob)
    return None if description is None else description["major"]


async def _has_new_reports(context: Context, project: str, name: str) -> bool:
    """Return whether a run was reported under the present rule of a DAG."""
    datings = context.replica.table.rows.dags.get(f"{project}/{name}", Dag()).datings
    since_ms = datings[-1].until_ms + 1 if datings else None
    like = RunFilter(project=project, job=name, origin=Origin.EXTERNAL.value, since_ms=since_ms)
    return bool(context.replica.history.missing or await Queries(context).summaries(like, 1))


def _encoded(timing: Bundle, major: int) -> bytes:
    """Return a rule with little more of its job than schedule and window. One step shows that it is a DAG."""
    job = timing.job
    steps = tuple(replace(step, config={DAG_ROLE: "task"}) for step in (job.steps or ())[:1])
    small = JobSpec(version=job.version, name=job.name, owner="", schedule=job.schedule, task=job.task, steps=steps)
    return msgspec.json.encode(Dating(replace(timing, job=small), major))


@lru_cache(maxsize=16)
def _decoded(rule: bytes) -> Dating:
    return msgspec.json.decode(rule, type=Dating)
