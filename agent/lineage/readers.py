"""The applied jobs in the form of `jobspec/reads.py`: each with its upstream jobs, and those behind its builds."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace
from functools import lru_cache
from typing import Final

from agent.jobspec.bundle import Bundle
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.jobspec import DependencySpec
from agent.jobspec.reads import STRICT, Link, Reader, has_same_windows, takes_whole
from agent.jobspec.timeline import Timeline
from agent.lineage import job_links, partitions
from agent.lineage.job_keys import job_named, path_of, record_of, schedule_of
from agent.migrations.old_schedules import has_tracked_reloads
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.base_row import NEVER
from agent.runtable.rows.tick_rows import Ranges, TickState
from agent.runtable.table import Table
from agent.util.time_sets import Periods, union

_LEFT_OUT: Final = frozenset({TickState.DISABLED, TickState.OVERLAP_SKIPPED, TickState.FOLLOWED_SKIPPED})

WindowsOf = Callable[[JobKey], Awaitable[DataWindows | None]]
"""Returns the windows of a job with all its ticks, or None if it is not applied."""


class Readers:
    """A factory of `Reader` objects. Its methods raise what `windows_of` raises.

    It caches each job at its first use and misses later applies, so make a new one for each request or pass.
    """

    def __init__(self, table: Table, windows_of: WindowsOf) -> None:
        self._table = table
        self._windows_of = windows_of
        self._windows: dict[JobKey, DataWindows | None] = {}
        self._without_builds: dict[JobKey, Reader] = {}
        self._reloading: dict[JobKey, bool] = {}

    async def of_job(self, key: JobKey) -> Reader | None:
        """Return an applied job with its dependencies and the builds above it, or None if it is not applied."""
        reader = await self._applied_with_links(key)
        if reader is None:
            return None
        return await self._with_builds(reader)

    async def of_bundle(self, bundle: Bundle, keys: Mapping[str, JobKey]) -> Reader:
        """Return the job of a run's bundle with its dependencies and the builds above it.

        `keys` maps the job name in each dependency to the job that it refers to now, as `upstream_keys` returns. A
        dependency that it lacks does not count: a replay, for example, omits the jobs that it runs itself.
        """
        reader = await self._with_links(DataWindows.of(bundle), bundle, keys)
        return await self._with_builds(reader)

    async def _cached_windows(self, key: JobKey) -> DataWindows | None:
        """Return the ticks and windows of a job, or None if it is not applied."""
        if key not in self._windows:
            self._windows[key] = await self._windows_of(key)
        return self._windows[key]

    async def _applied_with_links(self, key: JobKey) -> Reader | None:
        """Return an applied job with its direct dependencies, also those inferred from tables. None if not applied."""
        if key in self._without_builds:
            return self._without_builds[key]
        own = await self._cached_windows(key)
        if own is None:
            return None
        inferred = tuple(map(path_of, self._table.graph.inferred(key)))
        bundle = partitions.resolved(self._table, replace(own.bundle, upstreams=inferred))
        if bundle.job is not own.bundle.job:
            own = replace(own, bundle=bundle)
        reader = await self._with_links(own, bundle, upstream_keys(self._table, bundle))
        self._without_builds[key] = reader
        return reader

    async def _with_links(self, own: DataWindows, bundle: Bundle, keys: Mapping[str, JobKey]) -> Reader:
        """Return a job with a link for each of the bundle's dependencies that `keys` names. It has no builds yet.

        A link is `strict` if a failure of the upstream job prevents the run.
        """
        links = {}
        for dependency in bundle.dependencies:
            key = keys.get(dependency.job)
            if key is None:
                continue
            windows = await self._cached_windows(key)
            timeline = Timeline() if windows is None else windows.timeline  # no ticks if it is not applied
            is_strict = dependency.trigger_rule in STRICT
            schedule = schedule_of(self._table, key)
            idle = _idle_spans(record_of(self._table, key).states, NEVER if schedule is None else schedule.since_ms)
            reloads = await self._reloads(key) and not self._passes_only_values(key, bundle)
            links[key] = Link(timeline, windows, is_strict, idle, dependency.disabled or None, reloads)
        return Reader(own, links)

    async def _reloads(self, key: JobKey) -> bool:
        """Return whether a job's rolling window can bring new rows for past days, of which prime knows nothing else.

        A job that computes a weekly sum from a daily load does not, because a change to that load makes it stale. A
        job that copies the last three days from a source does, and so do the jobs that repeat its windows.
        """
        if key not in self._reloading:
            windows = await self._cached_windows(key)
            try:
                job = await self.of_job(key) if windows is not None and has_tracked_reloads(windows) else None
                self._reloading[key] = job is not None and await self._gets_late_rows(job)
            except ValueError:  # a run with this window fails with the reason
                self._reloading[key] = False
        return self._reloading[key]

    async def _gets_late_rows(self, job: Reader) -> bool:
        """Return whether the past days of a job's input can change without making the job stale."""
        dated = [key for key, link in (job.behind_builds | dict(job.links)).items() if link.has_periods]
        for key in dated:
            if await self._reloads(key) and has_same_windows(job, key):
                return True
        return not dated

    def _passes_only_values(self, key: JobKey, dependent: Bundle) -> bool:
        """Return whether a job takes the values of an upstream job without tables. No later tick changes a value."""
        _project, name = key
        return name in (dependent.job.inputs or ()) and not job_links.written_by(self._table, key)

    async def _with_builds(self, reader: Reader) -> Reader:
        """Return a reader with its `builds`: those among its dependencies, those among theirs, and so on."""
        builds: dict[JobKey, Reader] = {}
        queue = [reader]
        for dependent in queue:  # grows in the loop
            for key in dependent.links:
                if key in builds or not self._is_build(key, dependent, reader):
                    continue
                build = await self._applied_with_links(key)
                if build is not None:
                    build = self._for_own_key(reader, build)
                    builds[key] = build
                    queue.append(build)
        return replace(reader, builds=builds) if builds else reader

    def _for_own_key(self, reader: Reader, build: Reader) -> Reader:
        """Return a build as a member reads it: without the other keys of the families behind it."""
        bundle = reader.own.bundle
        if not bundle.job.partition:
            return build
        member = (bundle.project, bundle.job.name)
        sources = partitions.without_other_keys(self._table, member, list(build.links), are_upstream=True)
        return replace(build, links={key: build.links[key] for key in sources})

    def _is_build(self, key: JobKey, dependent: Reader, reader: Reader) -> bool:
        """Return whether a reader treats the job `key` as a build, whose newest run has all data.

        `dependent` depends directly on that job. It is the reader itself, or a build between the two.
        """
        if not job_links.may_be_build(self._table, key):
            return False
        if job_links.is_written_build(self._table, key):  # its user has written `needs_ticks: latest`
            return True
        # It has no window. That is a build for a reader with a window, unless its values are taken tick by tick.
        _project, name = key
        return takes_whole(reader.own, dependent.own, name)


@lru_cache(maxsize=2048)
def _idle_spans(states: Ranges, since_ms: int) -> Periods:
    """Return the spans of a job's ticks that were left out on purpose, or are from before its schedule began."""
    spans = [span for span in states.within(through_ms=since_ms) if span.state is TickState.NONE]
    if not _LEFT_OUT.isdisjoint(states.states):
        spans += (span for span in states.within() if span.state in _LEFT_OUT)
    return union((span.after_ms, span.through_ms) for span in spans)


def upstream_keys(table: Table, bundle: Bundle, read_ms: int | None = None) -> dict[str, JobKey]:
    """Map each job name in a bundle's dependencies to the job that it refers to now, after renames.

    `read_ms` is the time at which the bundle was made, or None for now.
    """
    own_key = (bundle.project, bundle.job.name)
    found = {}
    for dependency in bundle.dependencies:
        if dependency.job:  # an HTTP dependency names no job
            named = job_key(bundle.project, dependency)
            found[dependency.job] = job_links.meant(table, own_key, named, read_ms)
    return found


def job_key(project: str, dependency: DependencySpec) -> JobKey:
    """Return the job that a dependency names. `project` is that of the dependent job."""
    return job_named(project, dependency.job)
