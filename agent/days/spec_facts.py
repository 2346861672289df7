"""A cache of what data tracking reads from the specs of the applied jobs."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

from agent.jobspec.jobspec import JobSpec
from agent.lineage.job_keys import job_of
from agent.runtable.rows.catalog_rows import Job
from agent.service.jobs.catalog import Catalog
from agent.service.schedules.windows import Presets
from agent.util.pacing import in_slices

BATCH: Final = 100  # specs before other requests get their turn


class SpecFacts[T]:
    """The result of `derive` for each job, cached until the job's spec or its project's window presets change."""

    def __init__(self, catalog: Catalog, derive: Callable[[str, JobSpec, Presets], T]) -> None:
        self._catalog = catalog
        self._derive = derive  # its first argument is the project
        self._known: dict[str, tuple[tuple[str, Presets], T]] = {}  # by `project/job`, with its spec and presets

    def __contains__(self, path: str) -> bool:
        """Return whether a job has been read before."""
        return path in self._known

    async def read(self, paths: Iterable[str]) -> dict[str, T]:
        """Return the facts of some jobs, without those that are not applied or cannot be read now."""
        found: dict[str, T] = {}
        unread: list[tuple[str, Job, Presets]] = []
        async for path in in_slices(paths):
            project, name = job_of(path)
            job = self._catalog.applied(project, name)
            if job is None:
                continue
            presets = self._catalog.project(project).presets
            known = self._known.get(path)
            if known is not None and known[0] == (job.spec, presets):
                found[path] = known[1]
            else:
                unread.append((path, job, presets))
        for first in range(0, len(unread), BATCH):
            found |= await self._read(unread[first : first + BATCH])
        return found

    def forget_deleted(self) -> None:
        """Drop what is known of the jobs that no longer have a tick record (P12)."""
        for path in self._known.keys() - self._catalog.table.rows.records.keys():
            del self._known[path]

    async def _read(self, jobs: list[tuple[str, Job, Presets]]) -> dict[str, T]:
        blobs = await self._catalog.job_blobs([job for _path, job, _presets in jobs])
        found = {}
        for path, job, presets in jobs:
            if job.spec in blobs:
                project, _name = job_of(path)
                found[path] = self._derive(project, blobs[job.spec].job, presets)
                self._known[path] = (job.spec, presets), found[path]
        return found
