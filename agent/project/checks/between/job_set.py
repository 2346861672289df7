"""The input of the checks between jobs: the jobs to check, and those that they are linked to."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import cached_property
from typing import NamedTuple

from agent.jobspec.bundle import Bundle
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.errors import Problem, Severity
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.timeline import FOLLOWED_MAX
from agent.lineage.job_keys import relative_name
from agent.runtable.indexes.dependencies import JobKey


class Finding(NamedTuple):
    """A problem with one job of the project. The caller knows the job's file, and looks up the key's place."""

    job: str
    problem: Problem


def warning(job: JobKey, key: str, text: str, hint: str = "") -> Finding:
    """Return a warning about one key of a job."""
    return Finding(job[1], Problem("", 1, 1, key, text, Severity.WARNING, hint=hint))


@dataclass(frozen=True, slots=True)
class LinkedJob:
    """A job with its links to others. A family counts as one job.

    Attributes:
        bundle: its `timing_bundle`.
        followed: the job in its `schedule.after`.
        upstreams: the jobs that it waits for, declared or inferred.
        unscheduled: the jobs without a schedule that write a table which it reads, each with that table.
        writes: the tables that it writes.
        models: the list of its dbt models, or b"".
        is_visible: whether a message may describe it to the caller (P8).
    """

    bundle: Bundle
    followed: JobKey | None
    upstreams: Sequence[JobKey] = ()
    unscheduled: Mapping[JobKey, str] = field(default_factory=dict)
    writes: Sequence[str] = ()
    models: bytes = b""
    is_visible: bool = True

    @property
    def spec(self) -> JobSpec:
        """The job's spec."""
        return self.bundle.job


@dataclass(frozen=True)
class JobSet:
    """A folder's jobs, or some jobs of an apply with the applied ones around them.

    Attributes:
        checked: the jobs of `project` to report on.
        jobs: these and their neighbours. A link can name a job that is missing here.
        pools: the slots of the project's pools.
        renamed: the jobs with entries in their `cron`, by their former names.
    """

    project: str
    checked: Collection[JobKey]
    jobs: Mapping[JobKey, LinkedJob]
    now: datetime
    pools: Mapping[str, int] = field(default_factory=dict)
    renamed: Mapping[JobKey, JobKey] = field(default_factory=dict)
    _timings: dict[JobKey, Bundle] = field(default_factory=dict, init=False)

    def name_of(self, key: JobKey) -> str:
        """Return what the project calls a job."""
        return relative_name(self.project, key)

    def checked_specs(self) -> Iterator[tuple[JobKey, JobSpec]]:
        """Yield the jobs to report on."""
        return ((key, self.jobs[key].spec) for key in self.checked)

    def upstreams(self, key: JobKey) -> list[JobKey]:
        """Return the jobs of the set that a job waits for."""
        return [upstream for upstream in self.jobs[key].upstreams if upstream in self.jobs]

    def downstreams(self, key: JobKey) -> list[JobKey]:
        """Return the jobs of the set that wait for a job."""
        return list(self._downstreams.get(key, ()))

    @cached_property
    def _downstreams(self) -> dict[JobKey, list[JobKey]]:
        found: dict[JobKey, list[JobKey]] = {}
        for key, job in self.jobs.items():
            for upstream in job.upstreams:
                found.setdefault(upstream, []).append(key)
        return found

    def visible(self, keys: Iterable[JobKey]) -> list[JobKey]:
        """Return those of some jobs that are in the set, and that the caller may see."""
        return [key for key in keys if key in self.jobs and self.jobs[key].is_visible]

    def leaders(self, key: JobKey) -> list[JobKey]:
        """Return the jobs before one in its chain of `after`, nearest first. The list ends just above the limit."""
        found: list[JobKey] = []
        while len(found) <= FOLLOWED_MAX and (leader := self.jobs[key].followed) and leader in self.jobs:
            found.append(key := leader)
        return found

    def timing(self, key: JobKey) -> Bundle:
        """Return a job's bundle with the schedule that gives it its ticks."""
        if key not in self._timings:
            bundle = self.jobs[key].bundle
            if leaders := self.leaders(key):
                bundle = replace(bundle, job=replace(bundle.job, schedule=self.jobs[leaders[-1]].spec.schedule))
            self._timings[key] = bundle
        return self._timings[key]

    def windows(self, key: JobKey) -> DataWindows:
        """Return a job's ticks and windows. Raises ValueError if they are invalid."""
        return DataWindows.of(self.timing(key))


Check = Callable[[JobSet], Iterable[Finding]]
