"""Which ticks each job needs. That is in its spec, so it is read once for each spec."""

from __future__ import annotations

import asyncio
from collections.abc import Container, Mapping
from typing import Final, NamedTuple

from agent.jobspec.bundle import find_preset
from agent.jobspec.jobspec import JobSpec, WindowSpec
from agent.jobspec.needed_ticks import needed_ticks
from agent.lineage import job_links
from agent.runtable.rows.catalog_rows import Job
from agent.runtable.rows.tick_rows import WROTE, TickRecord, TickState
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.service.problems.tick_ranges import job_of
from agent.util.pacing import Steps, paced

ON_PURPOSE: Final = frozenset({TickState.DISABLED, TickState.OVERLAP_SKIPPED})  # open only with an incremental window
_WITH_DATA: Final = WROTE | {TickState.RUNNING}
_OPEN_WITH_DATA: Final = WROTE - {TickState.SUCCESS}
BATCH: Final = 100  # specs before other requests get their turn

Presets = Mapping[str, Mapping[str, str]]


class Needs(NamedTuple):
    """What a job needs. The default is for a job whose spec cannot be read now: it hides no failure.

    Attributes:
        all: every tick must succeed. If not, a later success closes earlier ticks.
        by_window: only the window implies `all`.
        incremental: no other run covers the time of a tick that is left out.
        dated: as in `NeededTicks`.
    """

    all: bool = True
    by_window: bool = True
    incremental: bool = False
    dated: bool = False


class JobNeeds:
    """The needs of all jobs with a schedule."""

    def __init__(self, context: Context, catalog: Catalog) -> None:
        self._context = context
        self._catalog = catalog
        self._known: dict[str, Needs] = {}
        self._specs: dict[str, str] = {}  # from which they were read
        self._presets: Mapping[str, Presets] = {}  # by project
        self._reading = asyncio.Lock()

    async def read(self, *, every: bool) -> Mapping[str, Needs]:
        """Return the needs by `project/job`. every: also of jobs whose open ticks do not depend on them."""
        async with self._reading:
            rows = self._context.replica.table.rows
            presets = {name: dict(project.presets) for name, project in rows.projects.items()}
            changed = {name for name, windows in self._presets.items() if presets.get(name) != windows}
            self._presets = presets
            missing = await paced(self._missing(changed, every=every))
            for at in range(0, len(missing), BATCH):
                await self._read(missing[at : at + BATCH])
            if job_links.knows_builds(self._context.replica.table):
                return dict(self._known)
            return {key: needs._replace(all=False) if needs.dated else needs for key, needs in self._known.items()}

    def _missing(self, changed: Container[str], *, every: bool) -> Steps[list[tuple[str, Job]]]:
        """Forget what is outdated, and return the jobs to read. changed: the projects that have other presets now."""
        rows = self._context.replica.table.rows
        missing = []
        for key in list(rows.records.keys() | self._specs.keys()):
            project, name = job_of(key)
            job = rows.jobs.get(project, {}).get(name)
            record = rows.records.get(key)
            if key in self._specs and (job is None or job.spec != self._specs[key] or project in changed):
                del self._specs[key], self._known[key]
            if job is not None and record is not None and key not in self._specs and (every or _matter(record)):
                missing.append((key, job))
            yield
        return missing

    async def _read(self, jobs: list[tuple[str, Job]]) -> None:
        blobs = await self._catalog.job_blobs([job for _key, job in jobs])
        for key, job in jobs:
            if job.spec in blobs:
                presets = self._presets.get(key.partition("/")[0], {})
                self._known[key] = _needs(blobs[job.spec].job, presets)
                self._specs[key] = job.spec


def _matter(record: TickRecord) -> bool:
    """Return whether needs decide about any tick: one before a later write or run, or one left out on purpose."""
    states = record.states.states
    if not _OPEN_WITH_DATA.isdisjoint(states):  # one range can have several such ticks
        return True
    after_first = states[2:] if states[:1] == (TickState.NONE,) else states[1:]
    return not _WITH_DATA.isdisjoint(after_first) or not ON_PURPOSE.isdisjoint(states) or bool(record.stale.ends)


def _needs(job: JobSpec, presets: Presets) -> Needs:
    preset = find_preset(presets, job.task.window.preset) if job.task.window is not None else None
    found = needed_ticks(job, None if preset is None else WindowSpec(**preset))
    return Needs(not found.latest, found.by_window, found.incremental, found.dated)
