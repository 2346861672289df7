"""The filter of everything that spans namespaces (docs/design/access.md#filters)."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Final

from agent.runtable.indexes import families
from agent.runtable.indexes.dependencies import Edges, JobKey
from agent.runtable.rows.catalog_rows import Job, Role, tested_project
from agent.runtable.rows.grant_rows import Grant
from agent.runtable.table import Table
from agent.service import family_hints
from agent.service.auth.rights import Rights
from agent.service.context import not_found
from agent.store.history.history import Namespaces
from agent.util.phrases import Phrase, Sentence
from agent.util.text import listed

NAMED_MAX: Final = 10  # jobs in a note


@dataclass(frozen=True, slots=True)
class Reach:
    """The namespaces in which a caller has a role. Callers with the same namespaces share caches by it.

    Attributes:
        everywhere: all namespaces of all projects. The other fields are empty then.
        projects: those with all their namespaces.
        namespaces: (project, namespace) in other projects.
    """

    everywhere: bool = False
    projects: frozenset[str] = frozenset()
    namespaces: frozenset[tuple[str, str]] = frozenset()

    @classmethod
    def of(cls, rights: Rights, role: Role = Role.VIEWER) -> Reach:
        """Return where some rights include a role."""
        if rights.everywhere(role):
            return UNLIMITED
        scopes = {(each.project, each.namespace) for each in rights.grants if each.project}
        projects = frozenset(project for project, _namespace in scopes if rights.allows_project(role, project))
        namespaces = (scope for scope in scopes if scope[0] not in projects and rights.allows(role, *scope))
        return cls(False, projects, frozenset(namespaces))

    def has(self, project: str, namespace: str) -> bool:
        """Return whether it has a namespace; "" = the whole project. The project of a test counts as the tested one."""
        if self.everywhere or project in self.projects or (project, namespace) in self.namespaces:
            return True
        return ".t-" in project and bool(tested := tested_project(project)) and self.has(tested, namespace)

    def has_job(self, table: Table, job: JobKey | str) -> bool:
        """Return whether it has a job, by its key or as `project/job`. A job that is not applied is its project's."""
        if self.everywhere:
            return True
        project, name = job.partition("/")[::2] if isinstance(job, str) else job
        return self.has(project, namespace_of(table, (project, name)))

    def edges(self, table: Table, edges: Edges) -> Edges:
        """Return dependencies that end at the first job beyond it."""
        return edges if self.everywhere else lambda job: edges(job) if self.has_job(table, job) else ()

    def within(self, project: str | None = None) -> Namespaces | None:
        """Return it as a filter for the runs of a project, or of all. None = no run is left out."""
        if self.everywhere or (project is not None and self.has(project, "")):
            return None
        if project is None:
            return tuple(sorted([*((name, "") for name in self.projects), *self.namespaces]))
        return tuple(sorted({(project, name) for _project, name in self.namespaces if self.has(project, name)}))

    # -- the names that a caller knows of ------------------------------------------------------------------------------

    def projects_of(self, table: Table) -> list[str]:
        """Return the projects of which it has a part. A test's name is secret, so that takes its whole project."""
        projects = table.rows.projects.items()
        return [name for name, row in projects if (self.has(name, "") if row.for_tests else self.within(name) != ())]

    def require_project(self, table: Table, project: str | None) -> None:
        """Raise Refusal("unknown_project") unless it has a part of this project. None = any."""
        if project is not None and (project not in table.rows.projects or self.within(project) == ()):
            raise not_found("unknown_project", "project", project, self.projects_of(table))

    def require_namespace(self, table: Table, project: str | None, namespace: str | None) -> None:
        """Raise Refusal("unknown_project", "unknown_namespace") unless it has these. None = any."""
        self.require_project(table, project)
        rows = table.rows.projects
        projects = rows if project is None else [project]
        names = {name for owner in projects for name in rows[owner].namespaces if self.has(owner, name)}
        if namespace is not None and namespace not in names:
            raise not_found("unknown_namespace", "namespace", namespace, sorted(names))

    def jobs_of(self, table: Table, project: str) -> Mapping[str, Job]:
        """Return its jobs in a project, by name."""
        jobs = table.rows.jobs.get(project, {})
        within = self.within(project)
        if within is None:
            return jobs
        namespaces = {namespace for _project, namespace in within}
        return {name: job for name, job in jobs.items() if job.namespace in namespaces}

    def definitions_of(self, table: Table, project: str) -> dict[str, Job]:
        """Return `jobs_of` with each family in place of its members."""
        defined = families.definitions(table.rows, project)
        return {name: job for name, job in defined.items() if self.has(project, job.namespace)}

    def job(self, table: Table, project: str, name: str) -> Job:
        """Return one of its jobs. Raises Refusal("unknown_project", "unknown_job")."""
        self.require_project(table, project)
        job = table.rows.jobs.get(project, {}).get(name)
        if self.has_job(table, (project, name)):
            family_hints.refuse_family(table.rows, project, name)
        if job is None or not self.has(project, job.namespace):
            raise not_found(
                "unknown_job", f"job in project {project} called", name, self.jobs_of(table, project), project
            )
        return job


UNLIMITED: Final = Reach(everywhere=True)


def namespace_of(table: Table, job: JobKey) -> str:
    """Return the namespace of a job; "" if it is not applied."""
    row = families.definition(table.rows, *job)
    return "" if row is None else row.namespace


def place_of(table: Table, key: JobKey) -> tuple[str, str]:
    """Return the project and the namespace of a job."""
    project, _name = key
    return project, namespace_of(table, key)


class Hidden(Phrase):
    """What a caller is told about a job that it may not read. Problem IDs are derived from the values."""

    NOT_APPLIED = "{project}/{job} is not applied"
    ASK_TEAM = "{job} belongs to {project}/{namespace}; ask its owner"
    ASK_OWNER = "{job} belongs to {project}/{namespace}; ask its owner, {owner}"


def hidden_cause(table: Table, job: JobKey) -> Sentence:
    """Return the sentence that takes the place of all messages about a job which the caller may not read."""
    project, name = job
    row = table.rows.jobs.get(project, {}).get(name)
    if row is None:
        return Hidden.NOT_APPLIED.fill(project=project, job=name)
    phrase = Hidden.ASK_OWNER if row.owner else Hidden.ASK_TEAM
    return phrase.fill(project=project, job=name, namespace=row.namespace, owner=row.owner)


def ask_owner(table: Table, job: JobKey) -> str:
    """Return the text of `hidden_cause`."""
    return hidden_cause(table, job).text


def stopped_at(table: Table, jobs: Iterable[JobKey]) -> tuple[str, ...]:
    """Return a note about the jobs that a request does not run, because the caller is not their operator."""
    names = [f"{'/'.join(job)} ({Grant(Role.OPERATOR, job[0], namespace_of(table, job))})" for job in jobs]
    text = f"these jobs are left to their owners, because you lack the required grant: {listed(names, NAMED_MAX)}"
    return (text,) if names else ()
