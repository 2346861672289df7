"""The warning that a backfill's batches left a job without a baseline for the check of row counts."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from typing import Final

from agent.days.tables.doubts import Doubts
from agent.errors import Refusal
from agent.runtable.rows.replay_rows import Replay, ReplayJob
from agent.runtable.table import Table
from agent.service.job_groups import by_family, listed_jobs
from agent.store.errors import StoreError

log: Final = logging.getLogger("agent.service.tables.baseline_warnings")

FAMILIES_MAX: Final = 20  # jobs or families that are examined (P12)
KEYS_MAX: Final = 20  # of each family


async def baseline_warnings(table: Table, doubts: Doubts, parts: Sequence[Replay]) -> list[str]:
    """Return a warning that names the jobs without a baseline, among those that a finished repair ran in batches."""
    batched = [
        job
        for part in parts
        for job, progress in zip(part.plan.jobs, part.progress, strict=True)
        if 0 < progress.executions < progress.made
    ]
    families = list(by_family(table, batched, _key_of).values())[:FAMILIES_MAX]
    lacking = [_key_of(job) for jobs in families for job in jobs[:KEYS_MAX] if await _lacks_baseline(doubts, job)]
    if not lacking:
        return []
    return [
        f"{listed_jobs(table, lacking)}: no row-count baseline yet, so an empty load would go unnoticed. A baseline "
        "takes a week of counts per tick: report them with `prime.wrote(table, rows={day: count})`, or reload the "
        "last week with `--again --batch-size 1`"
    ]


def _key_of(job: ReplayJob) -> tuple[str, str]:
    return job.project, job.job


async def _lacks_baseline(doubts: Doubts, job: ReplayJob) -> bool:
    path = f"{job.project}/{job.job}"
    try:
        return await doubts.lacks_baseline(path)
    except (Refusal, StoreError, OSError, ValueError) as error:  # such as a job that was deleted since
        log.warning("the baseline of a job cannot be read", extra={"job": path, "error": str(error)})
        return False
