"""How much memory a job's recent runs have used."""

from __future__ import annotations

import asyncio
from typing import Final

from agent.replication.replica import Replica
from agent.store.history.listing import RunFilter
from agent.store.run_records import run_of

RUNS: Final = 20


async def recent_peak_bytes(replica: Replica, project: str, job: str) -> int | None:
    """Return the highest peak of any attempt in a job's latest finished runs, or None if none was measured."""
    runs = [run for run in replica.history_writer.runs.values() if (run.project, run.job) == (project, job)]
    rows, _cursor = await asyncio.to_thread(replica.history.list, RunFilter(project=project, job=job), RUNS)
    runs += await asyncio.to_thread(list, map(run_of, rows))
    usages = (attempt.usage for run in runs for instance in run.instances for attempt in instance.attempts)
    return max((usage.peak_memory_bytes for usage in usages if usage and usage.peak_memory_bytes), default=None)
