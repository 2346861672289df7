"""The retention period of each run's output: from its job, else its project, else the agent."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from dataclasses import replace

import msgspec

from agent.jobspec.files.project import KEEP_LOGS, seconds_of
from agent.migrations.blobs import load_job
from agent.replication.replica import Replica
from agent.runtable.rows.model import Run
from agent.store.blobs import BlobStore
from agent.store.errors import BlobError
from agent.store.history.rows import HistoryRow
from agent.store.logs import LogRef
from agent.util.pacing import in_batches

FOREVER_MS = 2**62


class LogKeep:
    """A look-up of the current settings of jobs and projects. A change also applies to earlier runs."""

    def __init__(self, replica: Replica, blobs: BlobStore) -> None:
        self._replica = replica
        self._blobs = blobs
        self._runs: dict[str, tuple[str, int]] = {}  # job and time of creation of the runs of the last look-up
        self._specs: dict[str, int | None] = {}  # the setting in each job's blob of the last look-up

    async def with_jobs(self, logs: Sequence[LogRef]) -> list[LogRef]:
        """Return the logs with their `job`, as far as their runs are known. Raises HistoryError.

        A log is no older than its run, whatever the host's clock showed then.
        """
        runs: dict[str, tuple[str, int]] = {}
        found: list[LogRef] = []
        async for some in in_batches(logs):
            ids = {log.run_id for log in some}
            runs |= {run_id: self._runs[run_id] for run_id in ids if run_id in self._runs}
            runs |= {run_id: _facts(run) for run_id in ids if (run := self._replica.run(run_id)) is not None}
            if others := [run_id for run_id in ids if run_id not in runs]:
                runs |= await asyncio.to_thread(self._of_history, others)
            for log in some:
                job, created_ms = runs.get(log.run_id, ("", 0))
                found.append(replace(log, job=job, written_ms=max(log.written_ms, created_ms)))
        self._runs = runs
        return found

    async def by_job(self, jobs: set[str]) -> dict[str, int]:
        """Return milliseconds by `project/job`, without jobs for which the agent's own setting applies."""
        keep: dict[str, int] = {}
        known: dict[str, int | None] = {}
        async for some in in_batches(jobs):
            rows = self._replica.table.rows
            names = {job: job.partition("/")[::2] for job in some}
            specs = {job: row.spec for job, key in names.items() if (row := rows.jobs.get(key[0], {}).get(key[1]))}
            known |= await asyncio.to_thread(self._of_jobs, list(specs.values()))
            for job, key in names.items():
                own = known.get(specs.get(job, ""))
                project = rows.projects.get(key[0])
                keep_ms = own if own is not None else _of_project(project.config) if project is not None else None
                if keep_ms is not None:
                    keep[job] = keep_ms
        self._specs = {digest: keep_ms for digest, keep_ms in known.items() if keep_ms != FOREVER_MS}
        return keep

    def _of_history(self, run_ids: Iterable[str]) -> dict[str, tuple[str, int]]:
        rows = (self._replica.history.get(run_id) for run_id in run_ids)
        return {row.run_id: _facts(row) for row in rows if row is not None}

    def _of_jobs(self, digests: Iterable[str]) -> dict[str, int | None]:
        return {digest: self._specs[digest] if digest in self._specs else self._of_job(digest) for digest in digests}

    def _of_job(self, digest: str) -> int | None:
        """Return the setting of the job. If it cannot be read, keep the output for now."""
        try:
            seconds = load_job(self._blobs.get(digest)).job.behavior.keep_logs_s
        except BlobError, msgspec.DecodeError:
            return FOREVER_MS
        return None if seconds is None else round(seconds * 1000)


def _facts(run: Run | HistoryRow) -> tuple[str, int]:
    return f"{run.project}/{run.job}", run.created_at_ms


def _of_project(config: dict[str, str]) -> int | None:
    try:
        seconds = seconds_of(config, KEEP_LOGS)
    except ValueError:  # accepted by a version that did not check it
        return None
    return None if seconds is None else round(seconds * 1000)
