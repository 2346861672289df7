"""The jobs that a request is about, and the arguments of `prime repair` for their part of a group."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Final

from agent.runtable.table import Table
from agent.service.auth.reach import namespace_of
from agent.service.data_days import FIRST_DAY, LAST_DAY, DaySpan, JobWindows
from agent.service.problems.tick_ranges import Ticks, job_of
from agent.util.timestamps import timestamp

JOBS_MAX: Final = 10  # in a command


@dataclass(frozen=True, slots=True)
class Scope:
    """The jobs that a request is about, and the days of their data. None = any."""

    project: str | None = None
    namespace: str | None = None
    job: str | None = None
    keys: frozenset[tuple[str, str]] | None = None
    days: DaySpan | None = None

    def has(self, table: Table, key: str) -> bool:
        """Return whether a job is one of them."""
        project, name = job_of(key)
        named = self.project in (None, project) and self.job in (None, name)
        if self.keys is not None and (project, name) not in self.keys:
            return False
        return named and (self.namespace is None or self.namespace == namespace_of(table, (project, name)))


ALL_JOBS: Final = Scope()


def selection(
    table: Table, group_id: str, scope: Scope, starts: Sequence[Ticks], windows: JobWindows, *, whole: bool
) -> str:
    """Return the arguments with which a repair begins at some ticks of a group, and at few others.

    Args:
        scope: the jobs for which the repair is wanted. The ticks can be above them.
        windows: of their jobs, as far as they were read.
        whole: the group has no other ticks to begin at.
    """
    keys = {ticks.key for ticks in starts}
    in_days = scope.days and all(windows.has(each.key, each.first_ms, each.last_ms, scope.days) for each in starts)
    asked = _options(scope.days) if scope.days and in_days else ()
    if scope.job is None and scope.keys is None and all(scope.has(table, key) for key in keys):
        return " ".join((_of_group(group_id, scope), *asked))
    if whole:
        return " ".join((_of_group(group_id, ALL_JOBS), *asked))
    if len(keys) > JOBS_MAX:
        return " ".join((_of_group(group_id, _around(table, keys)), *asked))
    return shlex.join((*sorted(keys), *(asked or _period(starts, windows))))


def _period(starts: Sequence[Ticks], windows: JobWindows) -> Sequence[str]:
    """Return the options for the time of some ticks: their days, unless these have other ticks too."""
    first_ms = min(ticks.first_ms for ticks in starts)
    last_ms = max(ticks.last_ms for ticks in starts)
    days = windows.span({ticks.key for ticks in starts}, first_ms, last_ms)
    return _options(days) if days else ("--since", timestamp(first_ms), "--until", timestamp(last_ms))


def _options(days: DaySpan) -> Sequence[str]:
    first = ("--from", str(days.first)) if days.first > FIRST_DAY else ()
    return *first, *(("--to", str(days.last)) if days.last < LAST_DAY else ())


def _of_group(group_id: str, scope: Scope) -> str:
    options = {"--problem": group_id, "--project": scope.project, "--namespace": scope.namespace}
    return " ".join(f"{name} {shlex.quote(value)}" for name, value in options.items() if value)


def _around(table: Table, keys: Collection[str]) -> Scope:
    """Return the project and the namespace of some jobs, as far as they share them."""
    places = {job_of(key)[0] for key in keys}, {namespace_of(table, job_of(key)) for key in keys}
    project, namespace = (names.pop() if len(names) == 1 else None for names in places)
    return Scope(project, namespace)
