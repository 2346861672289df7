"""Which jobs and ticks an automatic repair runs (docs/design/repairs.md). Nothing here changes the table."""

from __future__ import annotations

from collections.abc import Iterable
from functools import cached_property, partial
from typing import Final

from agent.days.problems.census.open_kinds import ONLY_NAMED
from agent.days.problems.tick_ranges import Timelines
from agent.days.reconciler.watermarks import MovingWork
from agent.days.repair.failed_reloads import FailedReloads
from agent.days.repair.selection.request import TickRange
from agent.days.stale import lookback
from agent.days.stale.tick_links import parts
from agent.jobspec.lookback import AGE_MAX_MS
from agent.lineage import job_links
from agent.lineage.changes import finished_run
from agent.lineage.compared_jobs import compares_data
from agent.lineage.corrections import corrected_at
from agent.lineage.job_keys import applied_job, job_of, key_meant, record_of, schedule_of
from agent.lineage.stale_causes import causes_at
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.replay_rows import RepairTerms
from agent.runtable.rows.schedule_rows import OnStale, Schedule
from agent.runtable.rows.tick_rows import FOR_EVER, UNDER_WAY, Span, StaleCause, TickState
from agent.runtable.runs.automatic_repairs import has_part_ended
from agent.runtable.table import Table
from agent.runtable.ticks.tick_data import ended_at
from agent.service.auth.reach import place_of
from agent.util.graphs import breadth_first
from agent.util.pacing import in_slices

_UNFINISHED_OR_FOR_OPERATOR: Final = UNDER_WAY | ONLY_NAMED.keys()
_ENDED_WELL: Final = frozenset({TickState.SUCCESS, TickState.SKIPPED})


class AutomaticJobs:
    """The jobs that an automatic repair may run. It caches what it finds, so make a new one for each repair."""

    def __init__(self, table: Table) -> None:
        self._table = table
        self._moving = MovingWork(table, table.rows.results_count)
        self._runs_by_itself: dict[JobKey, bool] = {}

    def stale_jobs(self) -> list[JobKey]:
        """Return the jobs with stale ticks, without those that only wait for the end of their part in a repair.

        In a night, most stale jobs do that, so they must cost little. A job above a running build stays in the list,
        because its wait for that build begins now.
        """
        rows = self._table.rows
        in_repair = set(self._in_repair)
        builds = [path for path, schedule in rows.schedules.items() if schedule.terms.can_build] if in_repair else []
        for build in filter(self.is_building, map(job_of, builds)):
            in_repair.difference_update(job_links.upstreams(self._table, build))
        left_out = set(map("/".join, in_repair))
        others = (path for path in rows.records if path not in left_out)
        return [job_of(path) for path in others if not rows.records[path].stale.is_empty]

    def may_run(self, key: JobKey) -> bool:
        """Return whether a job's stale ticks run by themselves, and nothing makes the job wait now.

        It waits while it is in another repair or backfill, and while it or a job that it reads is a build with a run in
        progress.
        """
        if not self.runs_by_itself(key) or key in self._in_repair:
            return False
        inputs = job_links.across_builds(self._table, key, job_links.upstreams)
        return not any(map(self.is_building, (key, *inputs)))

    def would_overlap_build(self, key: JobKey) -> bool:
        """Return whether a job has `compare_data`, and a build below it runs. Each reload would outdate that build."""
        if not compares_data(self._table, key):
            return False
        return any(map(self.is_building, job_links.downstreams(self._table, key)))

    def awaits_root(self, key: JobKey) -> bool:
        """Return whether a job waits for a repair or backfill of a job that has made its ticks stale.

        It waits for only one automatic repair of that root. A load that is repaired at every look would else keep a
        reader in another namespace waiting for ever.
        """
        last_turn = record_of(self._table, key).refreshed_index
        for root in _roots(self._table, key):
            if root not in self._in_repair:
                continue
            has_waited_once = record_of(self._table, root).refreshed_index > last_turn
            if not (has_waited_once and self._in_repair[root].automatic):
                return True
        return False

    def runs_by_itself(self, key: JobKey) -> bool:
        """Return whether an enabled job has `on_stale: run`, or is a written build between two jobs that have it.

        A written build is a job whose user has written `needs_ticks: latest`.
        """
        if key not in self._runs_by_itself:
            self._runs_by_itself[key] = self._has_on_stale_run(key) or self._is_build_between(key)
        return self._runs_by_itself[key]

    async def excepted_below(self, selected: Iterable[JobKey]) -> list[JobKey]:
        """Return the jobs downstream of the selected ones that the repair must not run."""
        jobs = breadth_first(selected, partial(job_links.downstreams, self._table))
        return [key async for key in in_slices(jobs) if not self.may_run(key)]

    def _enabled_schedule(self, key: JobKey) -> Schedule | None:
        """Return the schedule of an applied job if its ticks get runs now, and its project allows repairs."""
        if applied_job(self._table, key) is None or key[0] in self._table.rows.quiet:
            return None
        schedule = schedule_of(self._table, key)
        return schedule if schedule is not None and schedule.runs else None

    def _has_on_stale_run(self, key: JobKey) -> bool:
        """Return whether a job is enabled, and has `on_stale: run` or a `lookback`."""
        schedule = self._enabled_schedule(key)
        return schedule is not None and schedule.terms.on_stale is OnStale.RUN

    def _is_build_between(self, key: JobKey) -> bool:
        """Return whether a build with `needs_ticks: latest` has a job with `on_stale: run` above it, and one below it.

        One of them must be in its namespace, so that other teams alone cannot make it run.
        """
        schedule = self._enabled_schedule(key)
        if schedule is None or schedule.terms.on_stale is OnStale.IGNORE:
            return False
        if not job_links.is_written_build(self._table, key):
            return False
        above = list(filter(self._has_on_stale_run, job_links.across_builds(self._table, key, job_links.upstreams)))
        below = list(filter(self._has_on_stale_run, job_links.across_builds(self._table, key, job_links.downstreams)))
        if not above or not below:
            return False
        return any(place_of(self._table, job) == place_of(self._table, key) for job in above + below)

    def is_building(self, key: JobKey) -> bool:
        """Return whether a job is a build with a run in progress.

        That run may have begun before the reloads, and a repair could not repeat it. So the build and its readers wait
        for the next repair.
        """
        return job_links.may_be_build(self._table, key) and self._moving.earliest_ms(key) != FOR_EVER

    @cached_property
    def _in_repair(self) -> dict[JobKey, RepairTerms]:
        """The jobs for which a repair or backfill has ticks left to start or unfinished runs, each with its terms."""
        found = {}
        for replay in self._table.rows.replays.values():
            if replay.final or replay.plan.repair is None:
                continue
            for position, job in enumerate(replay.plan.jobs):
                if not has_part_ended(replay, position):
                    found[job.project, job.job] = replay.plan.repair
        return found


class DueTicks:
    """The stale ticks of one job that get an automatic run now. Its methods raise ValueError for an unknown zone."""

    def __init__(self, table: Table, timelines: Timelines, key: JobKey) -> None:
        self._table = table
        self._key = key
        self._record = record_of(table, key)
        self._timeline = timelines.of_job(key)
        self._roots = _roots(table, key)

    async def ranges(self, now_ms: int) -> list[TickRange]:
        """Return the stale ticks of the last 31 days that have had no try since the last change, oldest first.

        A stale tick whose last run has failed gets another try only if data has changed since the last automatic repair
        ended. A stale success or skip is also due if data has changed since that repair was planned.
        """
        has_new_data = self._has_changed_since_last_try()
        if not has_new_data and not self._has_changed_since_last_plan():
            return []
        ended_well: list[int] = []
        failed: list[int] = []
        for after_ms, through_ms in parts(self._record.stale, now_ms - AGE_MAX_MS, now_ms):
            for span in self._record.states.within(after_ms, through_ms):
                if span.state in _ENDED_WELL:
                    ended_well += await self._without_operator(span)
                elif span.state not in _UNFINISHED_OR_FOR_OPERATOR:
                    failed += await self._without_operator(span)
        retried = self._to_retry(failed, now_ms, has_new_data=has_new_data)
        return await self._as_ranges(sorted(ended_well + retried))

    async def _without_operator(self, span: Span) -> list[int]:
        """Return the ticks in a span that need no operator."""
        ticks = self._timeline.within(span.after_ms, span.through_ms)
        return [tick_ms async for tick_ms in in_slices(ticks) if not self._needs_operator(tick_ms)]

    def _to_retry(self, failed: list[int], now_ms: int, *, has_new_data: bool) -> list[int]:
        """Return those of some failed ticks that get another try."""
        if failed and lookback.length_ms(self._table, self._key):
            reloads = FailedReloads(self._table, self._key, self._record.covered_index, now_ms)
            return reloads.to_try(failed, has_new_data=has_new_data)
        return failed if has_new_data else []

    async def _as_ranges(self, ticks: list[int]) -> list[TickRange]:
        """Return sorted ticks as ranges. Successive ticks form one."""
        found: list[TickRange] = []
        async for tick_ms in in_slices(ticks):
            if found and self._timeline.next_ms(found[-1].last_ms) == tick_ms:
                found[-1] = TickRange(*self._key, found[-1].first_ms, tick_ms)
            else:
                found.append(TickRange(*self._key, tick_ms, tick_ms))
        return found

    def _has_changed_since_last_try(self) -> bool:
        """Return whether the job or a root has got other data since the job's last automatic repair ended.

        A reload that fails on 6 March thus gets its next try when the tick of 7 March has succeeded.
        """
        return _last_change(self._table, (self._key, *self._roots)) > self._record.refreshed_index

    def _has_changed_since_last_plan(self) -> bool:
        """Return whether a root or an input has got other data since the job's last automatic repair was planned.

        A second load that ends during the repair of a report makes ticks stale which that repair does not have.
        """
        inputs = job_links.across_builds(self._table, self._key, job_links.upstreams)
        return _last_change(self._table, (*self._roots, *inputs)) > self._record.covered_index

    def _needs_operator(self, tick_ms: int) -> bool:
        """Return whether a stale tick is left alone, because it was dismissed or a revision has outdated it.

        After a revision on 6 March, the lookback of 7 March still loads its three days, and their readers follow.
        """
        if self._record.dismissed.covers(tick_ms):
            return True
        causes = causes_at(self._table, self._key, self._timeline, tick_ms)
        if StaleCause.LOOKBACK in causes.values():
            return False
        revised = [root for root, cause in causes.items() if cause is StaleCause.REVISION]
        ran_index = ended_at(finished_run(self._table, self._key, tick_ms))
        return any(record_of(self._table, root).revised_index > ran_index for root in revised)


def _roots(table: Table, key: JobKey) -> list[JobKey]:
    """Return the jobs whose changes have made ticks of a job stale, by their present names."""
    stored = dict.fromkeys(entry.root for entry in record_of(table, key).stale_by)
    return [key_meant(table, root) for root in stored]


def _last_change(table: Table, jobs: Iterable[JobKey]) -> int:
    """Return the log index at which one of some jobs last got other data, also by a refresh of dbt models, or 0."""
    index = 0
    for key in jobs:
        index = max(index, table.changed.get(key, 0), corrected_at(table, key), _last_skip(table, key))
    return index


def _last_skip(table: Table, key: JobKey) -> int:
    """Return the log index at which a job with `lookback` last skipped a tick of the last 31 days, or 0.

    That counts as a change. If the tick of 6 March finds no rows and skips, those of 3 to 5 March are still due.
    """
    if not lookback.length_ms(table, key):
        return 0
    index = 0
    for after_ms, through_ms, state in record_of(table, key).states.within(table.rows.time_ms - AGE_MAX_MS):
        if state is not TickState.SKIPPED:
            continue
        for tick_ms in table.past.within(key, after_ms, through_ms):
            index = max(index, ended_at(finished_run(table, key, tick_ms)))
    return index
