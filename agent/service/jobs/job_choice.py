"""The jobs that a request chooses, by names, patterns and dependencies. Backfills, repairs and lists share it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial

from agent.errors import Refusal
from agent.jobspec.job_patterns import is_pattern, matching
from agent.lineage import job_links
from agent.lineage.job_keys import applied_job, job_of
from agent.runtable.indexes import families
from agent.runtable.indexes.dependencies import Edges, JobKey
from agent.runtable.table import Table
from agent.service import family_hints
from agent.service.auth.reach import Reach, namespace_of
from agent.service.context import not_found
from agent.util.graphs import breadth_first


@dataclass(frozen=True, slots=True, kw_only=True)
class JobChoice:
    """Some applied jobs. Its methods raise Refusal("unknown_project", "unknown_job", "ambiguous_job", ...).

    Attributes:
        project, namespace: where the named jobs are; None = anywhere.
        jobs, excepted: `job` or `project/job`, with `*` for any characters. No `jobs` = all of the place.
        upstream, downstream: also the jobs above or below these, directly or through others, in any place.
        partitions: keeps only the members with these keys, before `upstream` and `downstream` add jobs.
    """

    project: str | None = None
    namespace: str | None = None
    jobs: Sequence[str] = ()
    excepted: Sequence[str] = ()
    upstream: bool = False
    downstream: bool = False
    partitions: Sequence[str] = ()

    def with_excepted(self, table: Table, readable: Reach, preferred: Reach | None = None) -> list[JobKey]:
        """Return the jobs, before any is excepted.

        preferred: without names it returns only these jobs of the place, if there are any.
        """
        readable.require_namespace(table, self.project, self.namespace)
        named = self.called(table, readable, self.jobs) if self.jobs else _all(table, readable, self.project)
        found = [key for key in named if self.is_in_place(table, key)]
        if self.partitions:
            found = self._with_keys(table, readable, found)
        if preferred is not None and not self.jobs:
            found = [key for key in found if preferred.has_job(table, key)] or found
        directions = [job_links.upstreams] * self.upstream + [job_links.downstreams] * self.downstream
        beside = (key for edges in directions for key in _reached(table, readable, partial(edges, table), found))
        return list(dict.fromkeys((*found, *beside)))

    def _with_keys(self, table: Table, readable: Reach, jobs: Sequence[JobKey]) -> list[JobKey]:
        wanted = set(self.partitions)
        keys = {(project, name): table.rows.jobs[project][name].partition for project, name in jobs}
        known = {*keys.values()} - {""}
        for key in sorted(wanted - known):
            cure = "; ".join(self.empty_set_notes(table, readable)) or "`prime partition list` shows the keys"
            raise Refusal("unknown_partition", f"no selected job has the partition key {key!r}; {cure}", 404)
        return [job for job, key in keys.items() if key in wanted]

    def empty_set_notes(self, table: Table, readable: Reach) -> list[str]:
        """Return notes about the chosen families that have no keys, and so no jobs."""
        named = [key for text in self.jobs for key in _definitions_called(table, readable, self.project, text)]
        chosen = named or [job_of(path) for path in sorted(table.rows.families) if readable.has_job(table, path)]
        return family_hints.empty_set_notes(table.rows, [key for key in chosen if self._has_place(table, key)])

    def _has_place(self, table: Table, key: JobKey) -> bool:
        return self.project in {None, key[0]} and self.namespace in {None, namespace_of(table, key)}

    def keys(self, table: Table, readable: Reach) -> set[JobKey]:
        """Return the jobs."""
        return {*self.with_excepted(table, readable)} - {*self.called(table, readable, self.excepted)}

    def is_in_place(self, table: Table, key: JobKey) -> bool:
        """Return whether a job is applied in its project and namespace."""
        is_applied = key[1] in table.rows.jobs.get(key[0], ())
        return is_applied and self._has_place(table, key)

    def called(self, table: Table, readable: Reach, texts: Iterable[str]) -> list[JobKey]:
        """Return the jobs that some names and patterns mean."""
        return [key for text in texts for key in jobs_called(table, readable, self.project, text)]


def jobs_called(table: Table, readable: Reach, project: str | None, text: str) -> list[JobKey]:
    """Return the readable jobs that a name or a pattern means. Without a project they must all be of one."""
    found = _definitions_called(table, readable, project, text)
    return [(owner, job) for owner, name in found for job in families.expanded(table.rows, owner, [name])]


def job_called(table: Table, readable: Reach, project: str | None, name: str) -> JobKey:
    """Return the one readable job with a name. Raises Refusal("partition_needed") for a family."""
    key = _definitions_called(table, readable, project, name)[0]
    family_hints.refuse_family(table.rows, *key)
    return key


def _definitions_called(table: Table, readable: Reach, project: str | None, text: str) -> list[JobKey]:
    """Return `jobs_called` without expanding families. Patterns match the names of families, never their keys."""
    named, _, name = text.rpartition("/")
    projects = [each for each in sorted(table.rows.jobs) if (named or project) in {None, each}]
    found: list[JobKey] = []
    for each in (each for each in projects if not table.is_test(each)):
        if is_pattern(name):
            names = matching(name, families.definitions(table.rows, each))
        else:
            names = [name] if families.definition(table.rows, each, name) else []
        found += ((each, job) for job in names if readable.has_job(table, (each, job)))
    if not found and is_pattern(name):
        raise Refusal("unknown_job", f"no applied job matches {text!r}; see `prime job list`", 404)
    if not found:
        raise not_found("unknown_job", "job", name, (job for each in projects for job in readable.jobs_of(table, each)))
    if found[0][0] != found[-1][0]:
        text = f"several projects have a job named {name!r}; add the project, as in {found[0][0]}/{name}"
        raise Refusal("ambiguous_job", text, 409)
    return found


def _all(table: Table, readable: Reach, project: str | None) -> Iterator[JobKey]:
    projects = [project] if project is not None else [name for name in table.rows.jobs if not table.is_test(name)]
    for each in projects:
        yield from ((each, name) for name in readable.jobs_of(table, each))


def _reached(table: Table, readable: Reach, edges: Edges, starts: Sequence[JobKey]) -> list[JobKey]:
    """Return some jobs, and the readable applied ones that can be reached from them."""

    def is_visible(key: JobKey) -> bool:
        return applied_job(table, key) is not None and readable.has_job(table, key)

    return list(breadth_first(starts, lambda key: filter(is_visible, edges(key))))
