"""What an apply would change about the inferred dependencies (docs/design/reads.md, "The plan")."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from datetime import datetime
from typing import Final

import msgspec

from agent.errors import Refusal
from agent.jobspec.checks.dry_run import trial_time
from agent.jobspec.errors import PluginError
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.render.resources import tried_resources
from agent.lineage.graph_warnings import CROWDED, ENTANGLED, circle_text, is_crowded, seen_resource
from agent.lineage.job_keys import relative_name
from agent.lineage.lost_writers import AbandonedTable, abandoned_tables, dropped_tables
from agent.lineage.readers import job_key
from agent.project.resource_rows import resource_row
from agent.runtable.indexes import families
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.indexes.job_graph import JobGraph
from agent.runtable.indexes.table_claims import Claims
from agent.runtable.rows.base_row import FrozenRow
from agent.runtable.rows.catalog_rows import Job, JobResources
from agent.runtable.rows.model import TableImage
from agent.runtable.rows.schedule_rows import ScheduleTerms
from agent.service.auth.reach import UNLIMITED, Reach
from agent.service.jobs.dependencies import dependency_rows
from agent.service.jobs.job_validation import Scope
from agent.service.schedules.terms import terms_of
from agent.service.unused_state import UnusedStateView
from agent.util.table_names import short_name
from agent.util.text import listed

ABANDONED_MAX: Final = 20  # P12: tables with a warning of their own, for one request


class _Draft(FrozenRow, frozen=True):
    """The rows that an apply would store, as far as the graph reads them. resources: None = they are not known."""

    name: str
    job: Job
    resources: JobResources | None
    terms: ScheduleTerms | None


_decoder: Final = msgspec.msgpack.Decoder(_Draft)


class PlannedDependencyView(msgspec.Struct, frozen=True):
    """An inferred or matched dependency of `job` on `on`, both as `project/job`.

    - `effect`: added or removed.
    - `resource`: what one writes and the other reads, or the pattern that matches `on`.
    """

    job: str
    on: str
    effect: str
    resource: str


class PlannedRevisionView(msgspec.Struct, frozen=True):
    """The ticks that the new revision of a job (`project/job`) would make stale, and the command that repairs them."""

    job: str
    ticks: int
    ticks_below: int
    jobs_below: int
    command: str


class RestatedView(msgspec.Struct, frozen=True):
    """How many ticks of a job (`project/job`) all new revisions together would make stale."""

    job: str
    ticks: int


class DependencyPlanView(msgspec.Struct, frozen=True):
    """The inferred dependencies that an apply would change, in all projects.

    `warnings` are about new circles, tables that lose their last writer, and jobs that get no runs because the job that
    they run after has no ticks.
    `revisions` and `restates` have the ticks that new revisions would make stale.
    `unused_state` has the stored state of the jobs that would be deleted.
    """

    dependencies: list[PlannedDependencyView]
    warnings: list[str]
    revisions: list[PlannedRevisionView] = []
    restates: list[RestatedView] = []
    unused_state: list[UnusedStateView] = []


def draft_of(scope: Scope, blob: JobBlob, assets: Mapping[str, bytes], now: datetime) -> bytes:
    """Return what `plan_dependencies` needs to know about a job. It renders the task, and blocks meanwhile."""
    spec = blob.job
    try:
        found = tried_resources(scope.bundle(blob), trial_time(spec, now), scope.secrets, assets)
    except Refusal, PluginError:  # its plugin is not applied yet
        found = None
    upstreams = dependency_rows(scope.project, spec)
    job = Job(
        scope.namespace, "", "", "", spec.schedule.text, "", 0, upstreams, has_entries=bool(spec.schedule.entries)
    )
    resources = resource_row(found) if found is not None else None
    return msgspec.msgpack.encode(_Draft(spec.name, job, resources, terms_of(scope.project, spec)))


async def plan_dependencies(
    rows: TableImage, project: str, drafts: Sequence[bytes], deleted: Collection[str], reach: Reach = UNLIMITED
) -> DependencyPlanView:
    """Return what applying and deleting jobs of a project would change. Raises Refusal("invalid") for a wrong draft.

    Jobs beyond the reach stay as they are, and appear only as the neighbours of other jobs.
    """
    jobs = {name: families.definitions(rows, name) for name in rows.jobs}  # copies, because the table changes meanwhile
    resources = {name: _defined_resources(rows, name, some) for name, some in jobs.items()}
    alone = {name for name, row in rows.projects.items() if row.for_tests}
    claims = Claims(rows.access)

    def compare() -> DependencyPlanView:
        own_jobs = dict(jobs.get(project, {}))
        own_resources = dict(resources.get(project, {}))
        others = {name for name, job in own_jobs.items() if not reach.has(project, job.namespace)}
        for name in set(deleted) - others:
            own_jobs.pop(name, None)
        for draft in map(_decode, drafts):
            if draft.name in others:
                continue
            own_jobs[draft.name] = draft.job
            if draft.resources is not None:
                own_resources[draft.name] = draft.resources
        if as_graph_reads(own_jobs, own_resources) == as_graph_reads(jobs.get(project, {}), resources.get(project, {})):
            return DependencyPlanView([], [])
        before = JobGraph(jobs, resources, alone, claims)
        planned = {**jobs, project: own_jobs}
        after = JobGraph(planned, {**resources, project: own_resources}, alone, claims)
        keys = sorted((owner, name) for owner, some in planned.items() for name in some)
        own = {
            (owner, name)
            for some in (jobs, planned)
            for owner in some
            for name, job in some[owner].items()
            if reach.has(owner, job.namespace)
        }
        changes = _changes(before, after, keys, own)
        warnings = list(_warnings(before, after, keys, own, project))
        remaining = {name: row for name, row in own_resources.items() if name in own_jobs}
        dropped = dropped_tables(resources.get(project, {}), remaining)
        abandoned = abandoned_tables(project, dropped, {**resources, project: remaining}, alone)
        warnings += (text for _table, text in abandoned_warnings(project, abandoned, own.__contains__))
        return DependencyPlanView(list(changes), warnings)

    return await asyncio.to_thread(compare)


def _defined_resources(rows: TableImage, project: str, defined: Mapping[str, Job]) -> dict[str, JobResources]:
    """Return what a project's jobs read and write. A plan shows each family once, with a sample key's tables."""
    plain = {name: row for name, row in rows.resources.get(project, {}).items() if name in defined}
    return plain | {name: family.resources for name, family in families.of_project(rows.families, project).items()}


def abandoned_warnings(
    project: str, tables: Sequence[AbandonedTable], may_see: Callable[[JobKey], bool]
) -> Iterator[tuple[AbandonedTable, str]]:
    """Yield the first tables that lose their last writer, each with its warning. The last one counts the others."""
    for number, one in enumerate(tables[:ABANDONED_MAX], 1):
        names = [relative_name(project, key) for key in one.readers if may_see(key)]
        if len(names) < len(one.readers):
            names.append("other teams' jobs")
        text = (
            f"{one.writer} no longer writes {short_name(one.table, project)}, and no other job does; "
            f"these jobs will keep reading its old rows: {listed(names)}. "
            "If the table was renamed, update them to use the new name"
        )
        if number == ABANDONED_MAX and len(tables) > number:
            text += f". The same applies to {len(tables) - number} more tables"
        yield one, text


def pattern_changes(project: str, applied: JobBlob | None, planned: JobBlob) -> list[PlannedDependencyView]:
    """Return the dependencies that patterns would add to a job or remove. One that it names on either side is none."""
    changes = []
    for effect, blob, other in (("added", planned, applied), ("removed", applied, planned)):
        patterns = (blob.by_pattern if blob is not None else None) or {}
        same = {job_key(project, one) for one in other.job.dependencies} if other is not None else set()
        changes += [
            PlannedDependencyView(f"{project}/{planned.job.name}", f"{project}/{name}", effect, pattern)
            for name, pattern in sorted(patterns.items())
            if (project, name) not in same
        ]
    return changes


def terms_in(drafts: Sequence[bytes]) -> dict[str, ScheduleTerms | None]:
    """Return the schedules in some drafts by job; None = it has none. Raises Refusal("invalid")."""
    return {draft.name: draft.terms for draft in map(_decode, drafts)}


def as_graph_reads(jobs: Mapping[str, Job], resources: Mapping[str, JobResources]) -> dict[str, object]:
    """Return the parts of these jobs from which the dependency graph is derived."""
    none = JobResources()
    return {
        name: (job.namespace, job.can_be_awaited, job.dependencies, resources.get(name, none))
        for name, job in jobs.items()
    }


def _decode(draft: bytes) -> _Draft:
    try:
        return _decoder.decode(draft)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Refusal("invalid", f"drafts: expected the `draft` of a planned job, unchanged: {error}", 422) from error


def _changes(
    before: JobGraph, after: JobGraph, keys: Sequence[JobKey], own: AbstractSet[JobKey]
) -> Iterator[PlannedDependencyView]:
    """Yield the changes at own jobs. A dependency that moves into the job's spec, or out of it, is none."""
    for key in keys:
        for effect, graph, other in (("added", after, before), ("removed", before, after)):
            for upstream in graph.inferred(key):
                if upstream not in other.upstreams(key) and (key in own or upstream in own):
                    yield PlannedDependencyView(
                        "/".join(key), "/".join(upstream), effect, seen_resource(graph, key, upstream, own.__contains__)
                    )


def _warnings(
    before: JobGraph, after: JobGraph, keys: Sequence[JobKey], own: AbstractSet[JobKey], project: str
) -> Iterator[str]:
    new = (circle for circle in after.circles if circle not in before.circles)
    yield from (
        circle_text(after, circle, project, own.__contains__) for circle in new if not own.isdisjoint(circle.jobs)
    )
    for key in filter(own.__contains__, keys):
        if key in after.entangled and key not in before.entangled:
            yield f"{relative_name(project, key)}: {ENTANGLED}"
        if is_crowded(after, key) and not is_crowded(before, key):
            yield f"{relative_name(project, key)}: {CROWDED}"
