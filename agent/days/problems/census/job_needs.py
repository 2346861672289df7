"""Which ticks each job needs. That is in its spec, so it is read once for each spec."""

from __future__ import annotations

import asyncio
from collections.abc import Container, Mapping
from typing import Final, NamedTuple

from agent.jobspec.bundle import find_preset, with_window_rules
from agent.jobspec.intervals import has_length, is_incremental
from agent.jobspec.jobspec import JobSpec, WindowSpec
from agent.jobspec.needed_ticks import PastKind, past_kind
from agent.lineage.job_keys import job_of
from agent.runtable.rows.catalog_rows import Job
from agent.runtable.rows.tick_rows import UNDER_WAY, WROTE, TickRecord, TickState
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.util.pacing import Steps, paced

ON_PURPOSE: Final = frozenset({TickState.DISABLED, TickState.OVERLAP_SKIPPED})  # open only with an incremental window
_WROTE_OR_UNDER_WAY: Final = WROTE | UNDER_WAY
_UNSUCCESSFUL_AFTER_TASK: Final = WROTE - {TickState.SUCCESS}
BATCH: Final = 100  # specs before other requests get their turn

Presets = Mapping[str, Mapping[str, str]]


class Needs(NamedTuple):
    """What a job needs. The default is for a job whose spec cannot be read now: it hides no failure.

    Attributes:
        kind: how it treats its past.
        incremental: no other run covers the time of a tick that is left out.
        takes_only_followed_value: it has no window, and its only input is the value of the job that it runs after.
        checks_rows: its doubtful ticks are shown.
    """

    kind: PastKind = PastKind.PRESUMED_BY_WINDOW
    incremental: bool = False
    takes_only_followed_value: bool = False
    checks_rows: bool = True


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
        """Return by `project/job` whether each job needs a success of all its ticks, or only of its latest.

        That is read from the job's spec, and cached. Without `every`, a spec is read only if the answer can change
        which of the job's ticks are a problem.
        """
        async with self._reading:
            changed_projects = self._update_presets()
            unread = await paced(self._jobs_to_read(changed_projects, every=every))
            for start in range(0, len(unread), BATCH):
                await self._read(unread[start : start + BATCH])
            return dict(self._known)

    def _update_presets(self) -> set[str]:
        """Copy the window presets of all projects, and return the projects in which they have changed."""
        projects = self._context.replica.table.rows.projects
        before = self._presets
        self._presets = {name: dict(project.presets) for name, project in projects.items()}
        return {name for name, presets in before.items() if self._presets.get(name) != presets}

    def _jobs_to_read(self, changed_projects: Container[str], *, every: bool) -> Steps[list[tuple[str, Job]]]:
        """Return the scheduled jobs whose specs must be read to know which of their ticks must succeed.

        First drop the cached answer for each job whose spec or window presets have changed. Without `every`, skip a job
        if the answer cannot change which of its ticks are a problem.
        """
        rows = self._context.replica.table.rows
        unread = []
        for path in list(rows.records.keys() | self._specs.keys()):
            yield
            project, name = job_of(path)
            job = rows.jobs.get(project, {}).get(name)
            if path in self._specs:
                has_same_spec = job is not None and job.spec == self._specs[path]
                if has_same_spec and project not in changed_projects:
                    continue
                del self._specs[path]
                del self._known[path]
            record = rows.records.get(path)
            if job is None or record is None:  # it is deleted, or has no ticks
                continue
            if every or _depends_on_needs(record):
                unread.append((path, job))
        return unread

    async def _read(self, jobs: list[tuple[str, Job]]) -> None:
        """Read from the specs of some jobs which ticks must succeed, and cache that. Unavailable specs are skipped."""
        blobs = await self._catalog.job_blobs([job for _path, job in jobs])
        for path, job in jobs:
            if job.spec in blobs:
                project, _name = job_of(path)
                self._known[path] = _needs(blobs[job.spec].job, self._presets.get(project, {}))
                self._specs[path] = job.spec


def _depends_on_needs(record: TickRecord) -> bool:
    """Return whether a job's spec must be read to know which ticks of its record are a problem.

    The spec says whether the job needs all ticks or only the latest. That matters if a tick comes before one that has
    data or is under way: a failure of 4 March may be closed by 5 March. The spec also matters if a tick is stale, has a
    doubtful row count, or was left out on purpose, as by a disabled schedule.
    """
    states = record.states.states  # one for each range of ticks, oldest first
    if not record.stale.is_empty or record.doubts or not ON_PURPOSE.isdisjoint(states):
        return True
    # Such ticks have data but no success, and one can follow another within a single range.
    if not _UNSUCCESSFUL_AFTER_TASK.isdisjoint(states):
        return True
    if states and states[0] is TickState.NONE:  # the time before the first tick
        states = states[1:]
    after_first_range = states[1:]
    return not _WROTE_OR_UNDER_WAY.isdisjoint(after_first_range)


def _needs(job: JobSpec, presets: Presets) -> Needs:
    """Return which ticks a job needs, by its spec and the preset that its window may name.

    `takes_only_followed_value` is set for a job such as `clean(orders)`: it runs after `orders`, takes only the value
    that this job returns, and has no window of its own.
    """
    window = job.task.window
    preset = None if window is None else find_preset(presets, window.preset)
    preset_window = None if preset is None else WindowSpec(**preset)
    with_rules = with_window_rules(job)
    _project, _, followed_job = job.schedule.after.rpartition("/")
    has_window = has_length(with_rules, preset_window or window)
    return Needs(
        kind=past_kind(job, preset_window),
        incremental=is_incremental(with_rules, preset_window or with_rules.task.window),
        takes_only_followed_value=job.inputs == (followed_job,) and not has_window,
        checks_rows=job.behavior.check_rows is not False,
    )
