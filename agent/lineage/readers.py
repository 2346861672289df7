"""The applied jobs in the form of `jobspec/reads.py`: each with its upstream jobs, and those behind its builds."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace

from agent.jobspec.bundle import Bundle
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.jobspec import DependencySpec
from agent.jobspec.reads import STRICT, Link, Reader, takes_whole
from agent.jobspec.timeline import Timeline
from agent.lineage import job_links
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.catalog_rows import tested_project
from agent.runtable.table import Table

WindowsOf = Callable[[JobKey], Awaitable[DataWindows | None]]
"""Returns the windows of a job with all its ticks, or None if it is not applied."""


class Readers:
    """Reads each job at its first use, so make one for each task. Its methods raise what `windows_of` does."""

    def __init__(self, table: Table, windows_of: WindowsOf) -> None:
        self._table = table
        self._windows_of = windows_of
        self._windows: dict[JobKey, DataWindows | None] = {}
        self._direct: dict[JobKey, Reader] = {}

    async def of_job(self, key: JobKey) -> Reader | None:
        """Return a job as it is applied, or None."""
        reader = await self._of_applied(key)
        return reader and await self._with_builds(reader)

    async def of_bundle(self, bundle: Bundle, keys: Mapping[str, JobKey]) -> Reader:
        """Return the job of a bundle. keys: the dependencies that count, as `upstream_keys` gives them."""
        return await self._with_builds(await self._with_links(DataWindows.of(bundle), bundle, keys))

    async def _read(self, key: JobKey) -> DataWindows | None:
        if key not in self._windows:
            self._windows[key] = await self._windows_of(key)
        return self._windows[key]

    async def _of_applied(self, key: JobKey) -> Reader | None:
        if key not in self._direct and (own := await self._read(key)) is not None:
            bundle = replace(own.bundle, upstreams=tuple(map("/".join, self._table.graph.inferred(key))))
            self._direct[key] = await self._with_links(own, bundle, upstream_keys(self._table, bundle))
        return self._direct.get(key)

    async def _with_links(self, own: DataWindows, bundle: Bundle, keys: Mapping[str, JobKey]) -> Reader:
        links = {}
        for dependency in bundle.dependencies:
            if (key := keys.get(dependency.job)) is not None:
                windows = await self._read(key)
                timeline = Timeline() if windows is None else windows.timeline
                links[key] = Link(timeline, windows, dependency.trigger_rule in STRICT)
        return Reader(own, links, all_rules=job_links.knows_builds(self._table))

    async def _with_builds(self, reader: Reader) -> Reader:
        builds = dict[JobKey, Reader]()
        line = [reader]
        for below in line:  # grows in the loop
            for key in below.links:
                if key not in builds and self._is_build(key, below, reader) and (build := await self._of_applied(key)):
                    builds[key] = build
                    line.append(build)
        return replace(reader, builds=builds) if builds else reader

    def _is_build(self, key: JobKey, below: Reader, reader: Reader) -> bool:
        """Return whether a job is a build for a reader. below: the job on the way that depends on it."""
        if not job_links.may_be_build(self._table, key):
            return False
        return job_links.is_written_build(self._table, key) or takes_whole(reader.own, below.own, key[1])


def upstream_keys(table: Table, bundle: Bundle, read_ms: int | None = None) -> dict[str, JobKey]:
    """Return the jobs that a job depends on, by the names in its dependencies.

    read_ms: when the bundle was made, if that was not now.
    """
    own = (bundle.project, bundle.job.name)
    named = (dependency for dependency in bundle.dependencies if dependency.job)
    return {each.job: job_links.meant(table, own, job_key(bundle.project, each), read_ms) for each in named}


def job_key(project: str, dependency: DependencySpec) -> JobKey:
    """Return the key of the job that a dependency names. project: the project of the dependent job.

    In the project of a test, the name of the tested project stands for the project of the test.
    """
    named, slash, name = dependency.job.partition("/")
    if slash and named == tested_project(project):
        return project, name
    return (named, name) if slash else (project, named)
