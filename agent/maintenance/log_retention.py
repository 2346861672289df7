"""The retention period of each run's output: from its job, else its project, else the agent."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable

import msgspec

from agent.jobspec.files.project import KEEP_LOGS, seconds_of
from agent.jobspec.job_blob import JobBlob
from agent.replication.replica import Replica
from agent.store.blobs import BlobStore
from agent.store.errors import BlobError

FOREVER_MS = 2**62


class LogKeep:
    """A look-up of the current settings of jobs and projects. A change also applies to earlier runs."""

    def __init__(self, replica: Replica, blobs: BlobStore) -> None:
        self._replica, self._blobs = replica, blobs
        self._jobs: dict[str, tuple[str, str]] = {}  # (project, job) of each run with output on this disk

    async def by_run(self, run_ids: Iterable[str]) -> dict[str, int]:
        """Return milliseconds by run, without runs for which the agent's own setting applies. Raises HistoryError."""
        ids, rows = set(run_ids), self._replica.table.rows
        jobs = {run_id: job for run_id, job in self._jobs.items() if run_id in ids}
        for run_id in ids - jobs.keys():
            run = self._replica.run(run_id)
            if run is not None:
                jobs[run_id] = (run.project, run.job)
        jobs |= await asyncio.to_thread(self._of_history, ids - jobs.keys())
        self._jobs = jobs
        specs = {key: found.spec for key in set(jobs.values()) if (found := rows.jobs.get(key[0], {}).get(key[1]))}
        settings = await asyncio.to_thread(lambda: {key: self._of_job(digest) for key, digest in specs.items()})
        keep: dict[str, int] = {}
        for run_id, key in jobs.items():
            own, project = settings.get(key), rows.projects.get(key[0])
            keep_ms = own if own is not None else _of_project(project.config) if project is not None else None
            if keep_ms is not None:
                keep[run_id] = keep_ms
        return keep

    def _of_history(self, run_ids: Iterable[str]) -> dict[str, tuple[str, str]]:
        rows = ((run_id, self._replica.history.get(run_id)) for run_id in run_ids)
        return {run_id: (row.project, row.job) for run_id, row in rows if row is not None}

    def _of_job(self, digest: str) -> int | None:
        """Return the setting of the job. If it cannot be read, keep the output for now."""
        try:
            seconds = msgspec.json.decode(self._blobs.get(digest), type=JobBlob).job.behavior.keep_logs_s
        except (BlobError, msgspec.DecodeError):
            return FOREVER_MS
        return None if seconds is None else round(seconds * 1000)


def _of_project(config: dict[str, str]) -> int | None:
    try:
        seconds = seconds_of(config, KEEP_LOGS)
    except ValueError:  # accepted by a version that did not check it
        return None
    return None if seconds is None else round(seconds * 1000)
