"""Runs the checks between jobs on a project folder."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from functools import cached_property

from agent.jobspec.bundle import Bundle, find_preset
from agent.jobspec.checks.job_checks import (
    dependency_key,
    relocate,
)
from agent.jobspec.checks.partition_sql import shared_read_problems
from agent.jobspec.checks.trigger_checks import Links
from agent.jobspec.errors import (
    PluginError,
    Position,
    Problem,
    Severity,
    SpecError,
)
from agent.jobspec.files.job import ParsedJob
from agent.jobspec.files.pools import pools_of
from agent.jobspec.partitions import split_member
from agent.jobspec.render.resources import Resources
from agent.jobspec.window_lengths import with_window_rules
from agent.jobspec.yaml_document import nearest_to_few
from agent.lineage.graph_warnings import graph_warnings, seen_resource
from agent.lineage.job_keys import job_named
from agent.project.checks.between.all_checks import errors_between, warnings_between
from agent.project.checks.between.job_set import Finding, JobSet, LinkedJob, warning
from agent.project.checks.families import family_problems
from agent.project.folder import Folder, FolderJob
from agent.project.folder_graph import graph_of
from agent.project.job_bundles import bundle_of
from agent.project.resource_rows import resource_row
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.indexes.job_graph import JobGraph
from agent.util.graphs import circle
from prime._dbt_contract import LISTING


class FolderLinks:
    """The links between some jobs of a folder. Each job comes as it is sent, with what it reads and writes."""

    def __init__(self, folder: Folder, jobs: Collection[tuple[FolderJob, Resources]]) -> None:
        self._folder = folder
        self._project = folder.valid_project.name
        self._files = [job for job, _resources in jobs]
        valid = [(spec, job, resources) for job, resources in jobs if (spec := job.file.parsed.job) is not None]
        self._specs = {spec.name: spec for spec, _job, _resources in valid}
        self._jobs = {spec.name: job for spec, job, _resources in valid}
        self._resources = {spec.name: resources for spec, _job, resources in valid}
        self._families = {name for name, spec in self._specs.items() if spec.partitions}

    def errors(self, *, is_complete: bool) -> list[Problem]:
        """Return the reasons why an apply would reject these jobs together. is_complete: the project has no others."""
        drafts = ((job, job.file.parsed.draft) for job in self._files if job.file.parsed.job is None)
        invalid = {draft.name: Links.of(self._project, job.namespace, draft) for job, draft in drafts if draft}
        found = errors_between(self._job_set, invalid, is_complete=is_complete)
        return [*family_problems([job.file.parsed for job in self._files]), *self._placed(found)]

    def warnings(self) -> list[Problem]:
        """Return the warnings that need the whole project, whose jobs must be valid."""
        project, graph = self._project, self._graph
        rows = {project: {name: resource_row(found) for name, found in self._resources.items()}}
        scheduled = {name: name for name, spec in self._specs.items() if spec.schedule.text}
        of_graph = graph_warnings(project, graph, rows, self._specs, scheduled, _is_visible)
        found = [warning((project, name), key, text) for name, key, text in of_graph]
        return self._placed([*found, *warnings_between(self._job_set)])

    @cached_property
    def _graph(self) -> JobGraph:
        return graph_of(self._project, self._specs, self._resources)

    @cached_property
    def _job_set(self) -> JobSet:
        jobs = {(self._project, name): self._linked(name) for name in self._specs}
        return JobSet(
            self._project, jobs.keys(), jobs, datetime.now(UTC), pools_of(self._folder.valid_project.config)[0]
        )

    def _linked(self, name: str) -> LinkedJob:
        project, graph = self._project, self._graph
        key, spec, job, resources = (project, name), self._specs[name], self._jobs[name], self._resources[name]
        preset = find_preset(self._folder.presets, spec.task.window.preset) if spec.task.window else None
        window = preset.window if preset else None
        return LinkedJob(
            Bundle(job=with_window_rules(spec), project=project, namespace=job.namespace, plugins={}, preset=window),
            followed=self._defining(job_named(project, spec.schedule.after)) if spec.schedule.after else None,
            upstreams=tuple(dict.fromkeys(map(self._defining, graph.upstreams(key)))),
            unscheduled={writer: seen_resource(graph, key, writer, _is_visible) for writer in graph.unscheduled(key)},
            writes=tuple(filter(None, resources.destinations or (resources.destination,))),
            models=job.file.assets.get(LISTING, b""),
        )

    def _defining(self, key: JobKey) -> JobKey:
        """Return the family of a member, or any other job itself."""
        member = split_member(key[1], self._families) if key[0] == self._project else None
        return (self._project, member[0]) if member else key

    def _placed(self, findings: Iterable[Finding]) -> list[Problem]:
        files = ((self._jobs[name].file, problem) for name, problem in findings)
        return [relocate(problem, file.path, file.parsed.positions) for file, problem in files]

    def shared_table_errors(self, names: Collection[str]) -> Iterator[Problem]:
        """Yield the errors about these families' SQL that reads all keys' rows from another family's table."""
        written = (self._resources[name] for name in names)
        shared = {table.lower() for one in written for table in (one.destination, *one.destinations)}
        for name in names:
            job, file = self._jobs[name], self._jobs[name].file
            with suppress(PluginError, SpecError):  # the trial reports what fails for a real key
                found = shared_read_problems(bundle_of(self._folder, job, self._specs[name]), file.assets, shared)
                yield from (relocate(problem, file.path, file.parsed.positions, file.assets) for problem in found)


def _is_visible(_job: JobKey) -> bool:
    return True


def dependency_problems(
    project: str, jobs: Collection[tuple[str, ParsedJob]], unreadable: Collection[str]
) -> Iterator[Problem]:
    """Yield the problems between the jobs of a project folder: dependencies on unknown jobs, and a circle.

    jobs: with the paths of their files. unreadable: the likely names of jobs whose files are not valid YAML.
    """
    awaited: dict[str, dict[str, Problem]] = {}  # job -> job it depends on -> problem at that key, not reported yet
    families = {parsed.draft.name for _path, parsed in jobs if parsed.draft and parsed.draft.partitions}
    for path, parsed in jobs:
        if parsed.draft is None:
            continue
        found = awaited.setdefault(parsed.draft.name, {})
        for index, dependency in enumerate(parsed.draft.dependencies):
            name = dependency.job.removeprefix(f"{project}/")
            name = member[0] if (member := split_member(name, families)) else name
            key = dependency_key(parsed.draft, index, parsed.positions)
            if name and "/" not in name and name != parsed.draft.name:  # a dependency on itself is already reported
                found.setdefault(name, Problem(*parsed.positions.get(key, Position(path, 1, 1)), key, ""))
    known = {*awaited, *unreadable} - {""}  # a draft's name is empty if it is invalid
    hints = nearest_to_few({name for dependencies in awaited.values() for name in dependencies} - known, known)
    for dependencies in awaited.values():
        for name, hint in ((name, hints[name]) for name in dependencies if name in hints):
            message = f"there is no job {name!r} in this folder{hint}"
            # No error: it may be applied from elsewhere.
            yield replace(dependencies[name], message=message, severity=Severity.WARNING)
    if any(awaited.values()):
        cycle = circle(
            lambda key: [(project, name) for name in awaited.get(key[1], ())], [(project, k) for k in awaited]
        )
        if cycle is not None:
            names = [name for _project, name in cycle]
            message = f"the jobs would form a dependency cycle: {' -> '.join(names)}"
            yield replace(awaited[names[0]][names[1]], message=message)
