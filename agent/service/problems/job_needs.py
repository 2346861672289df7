"""Which ticks each job needs. That is in its spec, so it is read once for each spec."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Final, NamedTuple

from agent.jobspec.bundle import find_preset
from agent.jobspec.jobspec import JobSpec, WindowSpec
from agent.jobspec.needed_ticks import needed_ticks
from agent.runtable.rows.catalog_rows import Job
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog

BATCH: Final = 100  # specs before other requests get their turn

Presets = Mapping[str, Mapping[str, str]]


class Needs(NamedTuple):
    """What a job needs. The default is for a job whose spec cannot be read now: it hides no failure.

    Attributes:
        all: every tick must succeed. If not, a later success closes earlier ticks.
        by_window: only the window implies `all`.
        incremental: no other run covers the time of a tick that is left out.
    """

    all: bool = True
    by_window: bool = True
    incremental: bool = False


class JobNeeds:
    """The needs of all jobs with a schedule."""

    def __init__(self, context: Context, catalog: Catalog) -> None:
        self._context, self._catalog = context, catalog
        self._known: dict[str, Needs] = {}
        self._specs: dict[str, str] = {}  # from which they were read
        self._presets: dict[str, Presets] = {}  # by project
        self._reading = asyncio.Lock()

    async def read(self) -> Mapping[str, Needs]:
        """Return the needs by `project/job`."""
        async with self._reading:
            rows = self._context.replica.table.rows
            presets = {name: project.presets for name, project in rows.projects.items()}
            changed = {name for name, windows in presets.items() if self._presets.get(name) != windows}
            jobs = {f"{project}/{name}": job for project, named in rows.jobs.items() for name, job in named.items()}
            for key in [key for key in self._specs if key not in jobs or key.partition("/")[0] in changed]:
                del self._specs[key], self._known[key]
            self._presets = {name: dict(windows) for name, windows in presets.items()}
            missing = [
                (key, job) for key, job in jobs.items() if self._specs.get(key) != job.spec and key in rows.records
            ]
            for at in range(0, len(missing), BATCH):
                await self._read(missing[at : at + BATCH])
            return dict(self._known)

    async def _read(self, jobs: list[tuple[str, Job]]) -> None:
        blobs = await self._catalog.job_blobs([job for _key, job in jobs])
        for key, job in jobs:
            if job.spec in blobs:
                presets = self._presets.get(key.partition("/")[0], {})
                self._known[key], self._specs[key] = _needs(blobs[job.spec].job, presets), job.spec


def _needs(job: JobSpec, presets: Presets) -> Needs:
    preset = find_preset(presets, job.task.window.preset) if job.task.window is not None else None
    found = needed_ticks(job, None if preset is None else WindowSpec(**preset))
    return Needs(not found.latest, found.by_window, found.incremental)
