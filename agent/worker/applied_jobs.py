"""The applied jobs as a worker reads them: from its own blobs, or from those of other agents."""

from __future__ import annotations

import asyncio
from dataclasses import replace

from agent.jobspec.bundle import timing_bundle
from agent.jobspec.coverage.present_windows import with_past
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.job_blob import JobBlob, member_blob
from agent.jobspec.reads import JobKey
from agent.leader.schedules.timelines import timeline_of
from agent.migrations.blobs import load_job
from agent.replication.replica import Replica
from agent.store.blobs import BlobStore
from agent.store.errors import BlobDamaged, BlobMissing
from agent.worker.reporter import Network


class AppliedJobs:
    """The reader. Its methods raise BlobError."""

    def __init__(self, replica: Replica, blobs: BlobStore, network: Network | None) -> None:
        self._replica = replica
        self._blobs = blobs
        self._network = network

    async def job(self, key: JobKey) -> JobBlob | None:
        """Return a job, None if it is not applied."""
        project, name = key
        row = self._replica.table.rows.jobs.get(project, {}).get(name)
        if row is None:
            return None
        blob = load_job(await self.blob("job", row.spec))
        return member_blob(blob, row.partition) if row.partition else blob

    async def windows(self, key: JobKey) -> DataWindows | None:
        """Return the windows of a job, None if it has no ticks."""
        rows = self._replica.table.rows
        project, name = key
        timeline = timeline_of(self._replica.table, *key)
        row = rows.jobs.get(project, {}).get(name)
        blob = await self.job(key) if timeline.parts else None
        if row is None or blob is None:
            return None
        job = replace(blob.job, schedule=timeline.parts[-1].spec)  # a job with `after` has none of its own
        bundle = timing_bundle(job, project, row.namespace, rows.projects[project].presets)
        return DataWindows.of(with_past(bundle, timeline))

    async def blob(self, kind: str, digest: str) -> bytes:
        """Return the content of a blob."""
        try:
            return await asyncio.to_thread(self._blobs.get, digest)
        except BlobMissing, BlobDamaged:
            if self._network is None:
                raise
        await self._network.fetch_whole(kind, digest, read=True)
        return await asyncio.to_thread(self._blobs.get, digest)
