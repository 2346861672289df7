"""The finder of gaps. They are derived from the tick records, and never stored. Jobs are named as `project/job`."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Collection, Iterable, Mapping
from typing import Final, NamedTuple
from weakref import ref

from agent.days.gaps.declarations import Declaration, cursor_of, declaration_of
from agent.days.gaps.entries import JudgedJob, entries_of
from agent.days.gaps.recorded_cover import coverage_of, idle_ticks, judged_after_ms, judged_ticks, lost_batches, marked
from agent.days.spec_facts import SpecFacts
from agent.jobspec.coverage.gaps import Gaps
from agent.jobspec.coverage.seams import DAY_MS, SEARCHED_MS
from agent.leader.schedules.timelines import timeline_of
from agent.lineage.job_keys import applied_job, job_of
from agent.runtable.rows.tick_rows import TickRecord, TickState
from agent.runtable.table import Table
from agent.runtable.ticks import job_names
from agent.runtable.ticks.schedules import is_elsewhere
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.util.pacing import in_slices

log: Final = logging.getLogger("agent.service.gaps.finder")


class _Known(NamedTuple):
    """The gaps of a job, for as long as its record is the same object.

    surroundings: the other rows that they depend on; None = there are none.
    """

    record: TickRecord
    surroundings: object
    gaps: tuple[Gaps, ...]


class GapFinder:
    """The gaps of all judged jobs. A job whose rows have not changed since the last call costs one look-up."""

    def __init__(self, context: Context, catalog: Catalog) -> None:
        self._context = context
        self.declarations = SpecFacts(catalog, declaration_of)
        self._known: dict[str, _Known] = {}
        self._known_for: object = None
        self._finding = asyncio.Lock()

    async def find(self, paths: Collection[str] | None = None) -> dict[str, tuple[Gaps, ...]]:
        """Return the gaps of some jobs, or of all, in the order of their causes. Jobs without gaps are left out.

        So are dismissed and expected gaps, and those that a job shares with the job that it runs after.
        """
        async with self._finding:
            table = self._context.replica.table
            seams_from_ms = (self._context.now_ms() - SEARCHED_MS) // DAY_MS * DAY_MS
            self._forget_if_outdated(table, seams_from_ms)
            found, changed = self._look_up(table, paths)
            if changed:
                found |= await self._judge(table, changed, seams_from_ms)
            return found

    def _forget_if_outdated(self, table: Table, seams_from_ms: int) -> None:
        """Drop all results after an apply, and once a day."""
        presets = [project.presets for project in table.rows.projects.values()]
        made_of = (ref(table), table.job_changes, presets, seams_from_ms)
        if made_of != self._known_for:
            self._known_for = made_of
            self._known = {}
            self.declarations.forget_deleted()

    def _look_up(self, table: Table, paths: Collection[str] | None) -> tuple[dict[str, tuple[Gaps, ...]], list[str]]:
        """Return the known gaps of some jobs, and the jobs that must be judged anew."""
        records = table.rows.records
        wanted = records.items() if paths is None else [(path, records[path]) for path in paths if path in records]
        found = {}
        changed = []
        for path, record in wanted:
            known = self._known.get(path)
            if known is None or known.record is not record:
                changed.append(path)
                continue
            if known.surroundings is not None and known.surroundings != _surroundings(table, path):
                changed.append(path)
            elif known.gaps:
                found[path] = known.gaps
        return found, changed

    async def _judge(self, table: Table, paths: list[str], seams_from_ms: int) -> dict[str, tuple[Gaps, ...]]:
        """Find and remember the gaps of some jobs. The jobs that they run after are judged too."""
        chains = []
        async for path in in_slices(paths):
            if _may_have_gaps(table, path):
                chains.append((path, *job_names.followed_jobs(table, path)))
            elif path in table.rows.records:
                self._known[path] = _Known(table.rows.records[path], None, ())
        declarations = await self.declarations.read({path for chain in chains for path in chain})
        judged: dict[str, JudgedJob] = {}
        rows: dict[str, _Known] = {}
        async for path in in_slices(declarations):
            if path not in table.rows.records:
                continue
            job = _judged(table, path, declarations)
            if job is not None:
                judged[path] = job
            surroundings = _surroundings(table, path) if _may_change_with_others(table, path, job) else None
            rows[path] = _Known(table.rows.records[path], surroundings, ())
        entries = await asyncio.to_thread(entries_of, judged, seams_from_ms) if judged else {}
        for path, known in rows.items():
            self._known[path] = known._replace(gaps=entries.get(path, ()))
        self._remember_deleted(table, paths)
        return {path: entries[path] for path in paths if entries.get(path)}

    def _remember_deleted(self, table: Table, paths: Iterable[str]) -> None:
        """Note that deleted jobs have no gaps. A job whose spec cannot be read now is tried again instead."""
        for path in paths:
            if not applied_job(table, job_of(path)) and path in table.rows.records:
                self._known[path] = _Known(table.rows.records[path], None, ())


def _may_have_gaps(table: Table, path: str) -> bool:
    """Return False if the rows of a job show that it has no gaps. Its spec need not be read then."""
    record = table.rows.records.get(path)
    schedule = table.rows.schedules.get(path)
    if record is None or schedule is None:
        return False
    if schedule.terms.after:  # it can lose the batches of a cursor, even without a window or a success
        return True
    if schedule.terms.can_build or schedule.terms.has_state:
        return False
    return TickState.SUCCESS in record.states.states


def _judged(table: Table, path: str, declarations: Mapping[str, Declaration]) -> JudgedJob | None:
    """Return what decides about the gaps of a job, or None if it can have none."""
    declared = declarations[path]
    record = table.rows.records[path]
    schedule = table.rows.schedules[path]
    if not declared.says_all or not record.filled or is_elsewhere(schedule.off):
        return None
    followed = job_names.meant(table, schedule.terms.after) if schedule.terms.after else ""
    dismissed = marked(record.dismissed_gaps)
    try:
        timeline = timeline_of(table, *path.split("/", 1))
        if declared.window is None:
            cursor = cursor_of(table, path, declarations)
            lost = lost_batches(table, path, timeline, cursor) if cursor else ()
            return JudgedJob(timeline, None, (0, 0), lost, dismissed, declared.expects_gaps, followed) if lost else None
        ticks = judged_ticks(table, path, timeline)
        if ticks is None or not timeline.parts:
            return None
        first_ms, newest_ms = ticks
        # A replaced window can reach back into the time of ticks before the first success.
        after_ms = judged_after_ms(table, path) if record.replaced_windows and record.revised_index else first_ms
        idle = idle_ticks(table, path, after_ms, newest_ms, is_incremental=declared.window.is_incremental)
        coverage = coverage_of(table, path, timeline, declared.window, idle)
    except ValueError as error:  # such as a former time zone that this host does not know
        log.warning("the gaps of a job cannot be computed", extra={"job": path, "error": str(error)})
        return None
    return JudgedJob(timeline, coverage, ticks, (), dismissed, declared.expects_gaps, followed)


def _may_change_with_others(table: Table, path: str, job: JudgedJob | None) -> bool:
    """Return whether the gaps of a job can change while its record stays the same."""
    schedule = table.rows.schedules[path]
    has_idle_ticks = job is not None and job.coverage is not None and bool(job.coverage.idle)
    is_replayed = job_of(path) in table.replaying.of_jobs
    return any((has_idle_ticks, is_replayed, schedule.terms.after, schedule.off, schedule.earlier))


def _surroundings(table: Table, path: str) -> object:
    """Return the rows besides its own record on which the gaps of a job can depend."""
    rows = table.rows
    followed = [(rows.records.get(job), rows.schedules.get(job)) for job in job_names.followed_jobs(table, path)]
    return rows.schedules[path], tuple(table.replaying.of_jobs.get(job_of(path), ())), followed
