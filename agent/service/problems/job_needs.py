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
        checks_rows: its doubtful ticks are shown.
    """

    all: bool = True
    by_window: bool = True
    incremental: bool = False
    dated: bool = False
    checks_rows: bool = True

    @property
    def may_replace_all(self) -> bool:
        """Whether each run may replace all data, so that the run of an old tick could overwrite newer data."""
        return self.by_window or not self.all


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
        """Return the needs by `project/job`. Without `every`, skip jobs whose open ticks do not depend on them."""
        async with self._reading:
            changed_projects = self._update_presets()
            unread = await paced(self._jobs_to_read(changed_projects, every=every))
            for start in range(0, len(unread), BATCH):
                await self._read(unread[start : start + BATCH])

            by_job = dict(self._known)
            if not job_links.knows_builds(self._context.replica.table):
                for key, needs in self._known.items():
                    if needs.dated:  # before feature level 20, a DAG needs only its latest tick
                        by_job[key] = needs._replace(all=False)
            return by_job

    def _update_presets(self) -> set[str]:
        """Copy the window presets of all projects, and return the projects in which they have changed."""
        projects = self._context.replica.table.rows.projects
        before = self._presets
        self._presets = {name: dict(project.presets) for name, project in projects.items()}
        return {name for name, presets in before.items() if self._presets.get(name) != presets}

    def _jobs_to_read(self, changed_projects: Container[str], *, every: bool) -> Steps[list[tuple[str, Job]]]:
        """Forget the needs of jobs whose spec or presets have changed, and return the jobs whose needs are lacking."""
        rows = self._context.replica.table.rows
        unread = []
        for key in list(rows.records.keys() | self._specs.keys()):
            yield
            project, name = job_of(key)
            job = rows.jobs.get(project, {}).get(name)
            if key in self._specs:
                has_same_spec = job is not None and job.spec == self._specs[key]
                if has_same_spec and project not in changed_projects:
                    continue
                del self._specs[key]
                del self._known[key]
            record = rows.records.get(key)
            if job is None or record is None:
                continue
            if every or _depends_on_needs(record):
                unread.append((key, job))
        return unread

    async def _read(self, jobs: list[tuple[str, Job]]) -> None:
        """Read the specs of some jobs, and keep their needs. A spec that is unavailable now is tried next time."""
        blobs = await self._catalog.job_blobs([job for _key, job in jobs])
        for key, job in jobs:
            if job.spec in blobs:
                project, _name = job_of(key)
                self._known[key] = _needs(blobs[job.spec].job, self._presets.get(project, {}))
                self._specs[key] = job.spec


def _depends_on_needs(record: TickRecord) -> bool:
    """Return whether the needs of a job can decide about one of its ticks.

    They can if a tick is stale or doubtful, was left out on purpose, or comes before one that has data or is running.
    """
    states = record.states.states
    if record.stale.ends or record.doubts or not ON_PURPOSE.isdisjoint(states):
        return True
    if not _OPEN_WITH_DATA.isdisjoint(states):  # one range can have several such ticks
        return True
    if states and states[0] is TickState.NONE:  # the time before the first tick
        states = states[1:]
    return not _WITH_DATA.isdisjoint(states[1:])


def _needs(job: JobSpec, presets: Presets) -> Needs:
    """Return which ticks a job needs, by its spec and the preset that its window may name."""
    window = job.task.window
    preset = None if window is None else find_preset(presets, window.preset)
    needed = needed_ticks(job, None if preset is None else WindowSpec(**preset))
    return Needs(
        all=not needed.latest,
        by_window=needed.by_window,
        incremental=needed.incremental,
        dated=needed.dated,
        checks_rows=job.behavior.check_rows is not False,
    )
