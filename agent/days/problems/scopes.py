"""The jobs that a request is about, and the arguments of `prime repair` for their part of a group."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from agent.days.problems.tick_ranges import Ticks
from agent.lineage.job_keys import job_of
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.table import Table
from agent.service.auth.reach import namespace_of
from agent.service.data_days import FIRST_DAY, LAST_DAY, DaySpan, JobWindows
from agent.util.suggested_commands import Argument, positional
from agent.util.timestamps import timestamp

JOBS_MAX: Final = 10  # in a command


@dataclass(frozen=True, slots=True)
class Scope:
    """The jobs that a request is about, and the days of their data. None = any."""

    project: str | None = None
    namespace: str | None = None
    job: str | None = None
    keys: frozenset[JobKey] | None = None
    days: DaySpan | None = None

    def has(self, table: Table, path: str) -> bool:
        """Return whether a job is in the scope, by the namespace that it has now."""
        project, job = job_of(path)
        if not self._has_name(project, job):
            return False
        return self.namespace is None or self.namespace == namespace_of(table, (project, job))

    def has_run(self, project: str, namespace: str, job: str) -> bool:
        """Return whether a run is in the scope. It stays in its namespace when its job is moved or deleted."""
        return self._has_name(project, job) and self.namespace in (None, namespace)

    def _has_name(self, project: str, job: str) -> bool:
        """Return whether a job is in the scope, whatever its namespace."""
        if self.keys is not None and (project, job) not in self.keys:
            return False
        return self.project in (None, project) and self.job in (None, job)


ALL_JOBS: Final = Scope()


class Selected(NamedTuple):
    """The arguments of a repair. project: the one to which they limit a group, if any."""

    arguments: tuple[Argument, ...]
    project: str | None = None


def selection(
    table: Table, group_id: str, scope: Scope, starts: Sequence[Ticks], windows: JobWindows, *, whole: bool
) -> Selected:
    """Return the arguments with which a repair begins at some ticks of a group, and at few others.

    They name the group where that is exact or where the jobs are too many. Otherwise they name jobs and a period.

    Args:
        scope: the jobs for which the repair is wanted.
        starts: the ticks to begin at. They can belong to jobs above the scope.
        windows: of their jobs, as far as they were read.
        whole: the group has no other ticks to begin at.
    """
    paths = {ticks.path for ticks in starts}
    asked_days = _asked_days(scope, starts, windows)
    names_jobs = scope.job is not None or scope.keys is not None
    if not names_jobs and all(scope.has(table, path) for path in paths):
        place = scope  # the request's project and namespace have all these ticks
    elif whole:
        place = ALL_JOBS
    elif len(paths) > JOBS_MAX:
        place = _common_place(table, {ticks.key for ticks in starts})
    else:
        period = asked_days or _period_options(starts, windows)
        return Selected((*positional(*sorted(paths)), *period))
    return Selected((Argument("problem", group_id), *_place_options(place), *asked_days), place.project)


def selection_by_name(table: Table, starts: Sequence[Ticks], windows: JobWindows) -> Selected:
    """Return the jobs and the period of some ticks. If the jobs are too many, their namespace stands for them."""
    period = _period_options(starts, windows)
    paths = {ticks.path for ticks in starts}
    if len(paths) <= JOBS_MAX:
        return Selected((*positional(*sorted(paths)), *period))
    place = _common_place(table, {ticks.key for ticks in starts})
    return Selected((*_place_options(place), *period), place.project)


def _asked_days(scope: Scope, starts: Sequence[Ticks], windows: JobWindows) -> list[Argument]:
    """Return the options for the days of a scope, unless they would leave out a range that the repair needs."""
    if not scope.days:  # the request is about all days
        return []
    for ticks in starts:
        if not windows.has(ticks.path, ticks.first_ms, ticks.last_ms, scope.days):
            return []
    return _day_options(scope.days)


def _period_options(starts: Sequence[Ticks], windows: JobWindows) -> list[Argument]:
    """Return the options for the time of some ticks: their days, or exact times if these days have other ticks too."""
    first_ms = min(ticks.first_ms for ticks in starts)
    last_ms = max(ticks.last_ms for ticks in starts)
    days = windows.span({ticks.path for ticks in starts}, first_ms, last_ms)
    if days:
        return _day_options(days)
    return [Argument("since", timestamp(first_ms)), Argument("until", timestamp(last_ms))]


def _day_options(days: DaySpan) -> list[Argument]:
    """Return `--day` for one day, else `--from` and `--to`. An open end needs no option."""
    if days.first == days.last:
        return [Argument("day", str(days.first))]
    options = []
    if days.first > FIRST_DAY:
        options.append(Argument("from", str(days.first)))
    if days.last < LAST_DAY:
        options.append(Argument("to", str(days.last)))
    return options


def _place_options(place: Scope) -> list[Argument]:
    """Return the options that select a project and a namespace."""
    options = []
    if place.project:
        options.append(Argument("project", place.project))
    if place.namespace:
        options.append(Argument("namespace", place.namespace))
    return options


def _common_place(table: Table, keys: Collection[JobKey]) -> Scope:
    """Return the project and the namespace of some jobs, as far as they share them."""
    projects = {project for project, _name in keys}
    namespaces = {namespace_of(table, key) for key in keys}
    return Scope(
        project=projects.pop() if len(projects) == 1 else None,
        namespace=namespaces.pop() if len(namespaces) == 1 else None,
    )
