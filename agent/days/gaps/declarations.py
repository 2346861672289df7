"""What the spec of each job declares about its gaps. It is read once for each spec."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from agent.jobspec.bundle import timing_bundle
from agent.jobspec.coverage.gaps import has_window, says_all_ticks
from agent.jobspec.intervals import rule_of
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.needed_ticks import followed_input
from agent.jobspec.timeline import WindowRule
from agent.runtable.rows.catalog_rows import Job
from agent.service.jobs.catalog import Catalog
from agent.service.schedules.windows import Presets
from agent.util.pacing import in_slices

BATCH: Final = 100  # specs before other requests get their turn


class Declaration(NamedTuple):
    """What a job declares.

    Attributes:
        window: None = it has none.
        says_all: its author has declared that each of its ticks is needed.
        takes_followed: it takes the value of the job that it runs after.
    """

    window: WindowRule | None
    says_all: bool
    expects_gaps: bool
    takes_followed: bool


def declaration_of(project: str, job: JobSpec, presets: Presets) -> Declaration:
    """Return what a job declares. presets: those of its project."""
    bundle = timing_bundle(job, project, "", presets)
    return Declaration(
        window=rule_of(bundle) if has_window(bundle) else None,
        says_all=says_all_ticks(job),
        expects_gaps=bool(job.behavior.expect_gaps),
        takes_followed=bool(followed_input(project, job)),
    )


class _Known(NamedTuple):
    spec: str
    presets: Presets
    declaration: Declaration


class Declarations:
    """The declarations of the applied jobs."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        self._known: dict[str, _Known] = {}

    async def read(self, paths: Iterable[str]) -> dict[str, Declaration]:
        """Return the declarations of some jobs, without those that are not applied or cannot be read now."""
        found: dict[str, Declaration] = {}
        unread: list[tuple[str, Job, Presets]] = []
        async for path in in_slices(paths):
            project, _, name = path.partition("/")
            job = self._catalog.applied(project, name)
            if job is None:
                continue
            presets = self._catalog.project(project).presets
            known = self._known.get(path)
            if known is not None and (known.spec, known.presets) == (job.spec, presets):
                found[path] = known.declaration
            else:
                unread.append((path, job, presets))
        for first in range(0, len(unread), BATCH):
            found |= await self._read(unread[first : first + BATCH])
        return found

    def forget_deleted(self) -> None:
        """Drop what is known of the jobs that no longer have a tick record (P12)."""
        for path in self._known.keys() - self._catalog.table.rows.records.keys():
            del self._known[path]

    async def _read(self, jobs: list[tuple[str, Job, Presets]]) -> dict[str, Declaration]:
        blobs = await self._catalog.job_blobs([job for _path, job, _presets in jobs])
        found = {}
        for path, job, presets in jobs:
            if job.spec in blobs:
                project, _, _name = path.partition("/")
                found[path] = declaration_of(project, blobs[job.spec].job, presets)
                self._known[path] = _Known(job.spec, presets, found[path])
        return found
