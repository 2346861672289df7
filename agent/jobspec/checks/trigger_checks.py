"""The checks between the jobs of a project that involve `trigger.success` or `@continuous`."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import NamedTuple

from agent.jobspec.instances import Relation, named_jobs
from agent.jobspec.jobspec import CONTINUOUS, JobSpec
from agent.jobspec.yaml_document import nearest
from agent.util.graphs import circle

KEY = "trigger.success"


class Links(NamedTuple):
    """What these checks need to know about a job. `awaited` names its dependencies within the project."""

    namespace: str
    is_continuous: bool
    is_partitioned: bool
    success: tuple[str, ...]
    awaited: tuple[str, ...]

    @classmethod
    def of(cls, project: str, namespace: str, job: JobSpec) -> Links:
        """Return the links in a job's spec."""
        others = list(named_jobs(job))
        success = tuple(named.name for named in others if named.relation is Relation.TRIGGER)
        awaited = tuple(named.name_in(project) for named in others if named.relation is Relation.DEPENDENCY)
        return cls(namespace, bool(job.schedule.continuous), bool(job.partitions), success, awaited)


class Conflict(NamedTuple):
    """An error, with the job and the key at which to report it."""

    job: str
    key: str
    message: str


def conflicts(jobs: Mapping[str, Links], changed: Collection[str], *, is_complete: bool) -> Iterator[Conflict]:
    """Yield the errors that the `changed` jobs cause. If `jobs` is complete, an unknown upstream job is one too."""
    for name, job in jobs.items():
        for upstream in job.success:
            why = _why_no_trigger(job, upstream, jobs) if is_complete or upstream in jobs else ""
            if why and name in changed:
                yield Conflict(name, KEY, why)
            elif why and upstream in changed:
                yield Conflict(upstream, "", f"{name} has this job in its `{KEY}`, but {why}")
        for upstream in job.awaited:
            if upstream in jobs and jobs[upstream].is_continuous and (name in changed or upstream in changed):
                why = f"{name} cannot wait for {upstream}, because a {CONTINUOUS} job has no scheduled runs"
                at = (name, "dependencies") if name in changed else (upstream, "schedule.interval")
                yield Conflict(*at, f"{why}; remove the dependency, or give {upstream} a cron schedule")
    cycle = circle(lambda name: jobs[name].success if name in jobs else (), changed)
    if cycle is not None and (own := next((name for name in cycle if name in changed), None)):
        yield Conflict(own, KEY, f"the jobs would start each other forever: {' -> '.join(cycle)}; remove one trigger")


def _why_no_trigger(job: Links, name: str, jobs: Mapping[str, Links]) -> str:
    upstream = jobs.get(name)
    if upstream is None:
        known = [other for other, links in jobs.items() if links.namespace == job.namespace]
        return f"there is no job {name!r} in this namespace{nearest(name, known) or '; apply it first'}"
    if upstream.namespace != job.namespace:
        return f"{name} is in another namespace; to run after it, use `schedule.after`"
    if upstream.is_continuous:
        return f"{name} is {CONTINUOUS}, so it would start a run every few seconds; use a step of {name} instead"
    if upstream.is_partitioned:
        return f"{name} is partitioned; name an unpartitioned job that depends on it instead"
    return ""
