"""The gaps in a report: one entry for each job and cause, with its readers and its commands."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import aclosing
from dataclasses import replace as replace_fields
from functools import partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from agent.days.gaps.commands import dismiss_command, load_command, schedule_advice
from agent.days.gaps.finder import GapFinder
from agent.days.gaps.readers import GapReaders
from agent.days.problems.family_groups import family_of, names_in_command, shared_by
from agent.days.problems.problem_views import GapView, UncoveredView
from agent.days.problems.report.repair_options import RISKS
from agent.days.problems.scopes import Scope
from agent.jobspec.coverage.gaps import GapCause, Gaps, data_days, days_of
from agent.jobspec.data_windows import period_of_days
from agent.lineage import job_links
from agent.lineage.job_keys import job_of, path_of
from agent.runtable.table import Table
from agent.service.auth.reach import Reach, ask_owner, namespace_of
from agent.service.data_days import DaySpan
from agent.service.jobs.catalog import Catalog
from agent.util.graphs import breadth_first
from agent.util.pacing import in_slices
from agent.util.time_sets import Periods, common, touching
from agent.util.timestamps import moment

GAPS_MAX: Final = 100  # P12: in one entry
READERS_MAX: Final = 100  # P12: of one entry


class GapList(NamedTuple):
    """The first of `total` entries, and the number of jobs that all of them are about.

    `grouped` has one entry for the members of a family with the same gaps, and is empty if nothing merges.
    """

    shown: list[UncoveredView]
    total: int
    jobs: int
    grouped: list[UncoveredView]


class _Entry(NamedTuple):
    """The gaps of the job `path` that have one cause."""

    path: str
    gaps: Gaps


class GapEntries:
    """Selects and describes the gaps that concern a request."""

    def __init__(self, catalog: Catalog, finder: GapFinder) -> None:
        self._catalog = catalog
        self._finder = finder
        self._readers = GapReaders(catalog, finder)

    async def of(self, scope: Scope, limit: int, reach: Reach) -> GapList:
        """Return the gaps that the caller's jobs in a scope have, or whose data they lack."""
        table = self._catalog.table

        def is_selected(path: str) -> bool:
            return scope.has(table, path) and reach.has_job(table, path)

        entries = []
        gaps_by_job = await self._finder.find()
        async for path, of_job in in_slices(gaps_by_job.items()):
            for gaps in within_days(of_job, scope.days):
                entry = _Entry(path, gaps)
                if is_selected(path) or await self._affects(entry, is_selected, reach):
                    entries.append(entry)
        entries.sort(key=_urgency)
        shown = [await self._view(entry, reach, [entry.path]) for entry in entries[:limit]]
        grouped = await self._grouped(entries, limit, reach)
        return GapList(shown, total=len(entries), jobs=len({entry.path for entry in entries}), grouped=grouped)

    async def _grouped(self, entries: Sequence[_Entry], limit: int, reach: Reach) -> list[UncoveredView]:
        groups = dict[tuple[str, GapCause, Periods], list[_Entry]]()
        async for entry in in_slices(entries):
            name = family_of(self._catalog.table, entry.path) or entry.path
            groups.setdefault((name, entry.gaps.cause, entry.gaps.periods), []).append(entry)
        shown = list(groups.values())[:limit] if len(groups) < len(entries) else []
        return [await self._view(group[0], reach, [entry.path for entry in group]) for group in shown]

    async def _affects(self, entry: _Entry, is_selected: Callable[[str], bool], reach: Reach) -> bool:
        """Return whether a selected job lacks data because of the gaps of another job, which the caller may know."""
        table = self._catalog.table
        if not _may_know(table, entry.path, reach):
            return False
        if not await _has_job_below(table, entry.path, is_selected):  # this needs no windows, so it is cheap
            return False
        async with aclosing(self._readers.below(entry.path, entry.gaps)) as jobs_below:
            async for affected in jobs_below:
                if is_selected(affected.path):
                    return True
        return False

    async def _view(self, entry: _Entry, reach: Reach, members: Sequence[str]) -> UncoveredView:
        """Return an entry as clients see it. That of another team's job names its owner, and has no commands."""
        table = self._catalog.table
        path, gaps = entry
        project, job = job_of(path)
        newest = gaps.periods[-GAPS_MAX:]
        names = names_in_command(table, members)
        remedy = await load_command(table, self._finder, path, gaps, names)
        advice = [schedule_advice(path, gaps)] if gaps.note else []
        if remedy is not None and "older" in remedy.option_names:
            advice.append(RISKS["older"])
        view = UncoveredView(
            project=project,
            namespace=namespace_of(table, (project, job)),
            job=job,
            cause=gaps.cause.value,
            why=gaps.why,
            gaps=[GapView(start=moment(start_ms), end=moment(end_ms)) for start_ms, end_ms in newest],
            gap_count=len(gaps.periods),
            zone=str(gaps.zone),
            data=gaps.data,
            readers=await self._readers_of(entry, reach),
            command=str(remedy or ""),
            remedy=remedy,
            advice=advice,
            dismiss_command=dismiss_command(" ".join(names), gaps),
        )
        view = shared_by(table, view, members)
        if reach.has_job(table, path):
            return view
        why = ask_owner(table, (project, job))
        return replace(view, why=why, command="", remedy=None, advice=[], dismiss_command="")

    async def _readers_of(self, entry: _Entry, reach: Reach) -> list[str]:
        """Return the nearest of the caller's jobs that have succeeded without the data of some gaps, sorted."""
        readers = []
        async with aclosing(self._readers.below(entry.path, entry.gaps)) as jobs_below:
            async for affected in jobs_below:
                if affected.has_read and reach.has_job(self._catalog.table, affected.path):
                    readers.append(affected.path)
                if len(readers) == READERS_MAX:
                    break
        return sorted(readers)


def within_days(of_job: Iterable[Gaps], days: DaySpan | None) -> Iterable[Gaps]:
    """Return the parts of a job's gaps that lie in some days, so that their commands load no other day. None = all."""
    if days is None:
        return of_job
    parts = []
    for gaps in of_job:
        start_ms, end_ms = period_of_days(days.first, days.last, gaps.zone)
        if gaps.by_tick:
            # These periods lack their start and have their end. The day of a tick counts, not that of its whole span.
            periods = touching(gaps.periods, start_ms - 1, end_ms - 1)
            first = max(days.first, gaps.data.first)
            last = min(days.last, gaps.data.last)
        else:
            periods = common(gaps.periods, ((start_ms, end_ms),))
            if not periods:
                continue
            first, _last = days_of(periods[0], gaps.zone)
            _first, last = days_of(periods[-1], gaps.zone)
        if periods and first <= last:
            parts.append(replace_fields(gaps, periods=periods, data=data_days(first, last)))
    return parts


def _urgency(entry: _Entry) -> tuple[bool, int, str]:
    """Return the key that sorts entries: those that a backfill can load first, and then the newest gap first."""
    _start_ms, last_end_ms = entry.gaps.periods[-1]
    return entry.gaps.cause is GapCause.SCHEDULE, -last_end_ms, entry.path


def _may_know(table: Table, path: str, reach: Reach) -> bool:
    """Return whether a caller may know that a job exists: it is its own, or directly above one of its own (P8)."""
    if reach.has_job(table, path):
        return True
    return any(reach.has_job(table, reader) for reader in job_links.downstreams(table, job_of(path)))


async def _has_job_below(table: Table, path: str, is_wanted: Callable[[str], bool]) -> bool:
    """Return whether a wanted job depends on a job, at any distance."""
    downstreams = partial(job_links.downstreams, table)
    async for reader in in_slices(breadth_first(downstreams(job_of(path)), downstreams)):
        if is_wanted(path_of(reader)):
            return True
    return False
