"""The work that may bring a job up to date without an operator. The `stale` event waits for it."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final

from agent.days.problems.census.open_ticks import OpenTickFinder
from agent.days.repair.automatic_ticks import AutomaticJobs
from agent.lineage import job_links
from agent.lineage.job_keys import job_of, path_of, record_of, schedule_of
from agent.util.pacing import in_slices

PATIENCE_MS: Final = 6 * 3_600_000  # the longest that an alert waits for work outside a repair of its own job


class PendingWork:
    """The repairs, reruns and builds at one moment. Jobs are named as `project/job`."""

    def __init__(self, finder: OpenTickFinder) -> None:
        self._finder = finder
        self._table = finder.table
        self._automatic = AutomaticJobs(finder.table)

    def is_in_repair(self, path: str) -> bool:
        """Return whether a repair, backfill or replay is running a job, or has ticks of it left to start."""
        table = self._table
        key = job_of(path)
        shares = table.replaying.of_jobs.get(key, {}).items()
        has_more = any(not table.rows.replays[replay].progress[position].exhausted for replay, position in shares)
        return has_more or key in table.replaying.jobs_with_runs

    def repairs_itself(self, path: str) -> bool:
        """Return whether automatic repairs run a job."""
        return self._automatic.runs_by_itself(job_of(path))

    async def with_inputs(self, paths: Iterable[str]) -> set[str]:
        """Return some jobs and the jobs that they read, directly or through builds."""
        found = set(paths)
        async for path in in_slices(list(found)):
            found.update(map(path_of, job_links.across_builds(self._table, job_of(path), job_links.upstreams)))
        return found

    async def is_changing(self, paths: Collection[str]) -> bool:
        """Return whether any of these jobs is rewriting past data, or waits for a build before it reloads."""
        async for path in in_slices(paths):
            key = job_of(path)
            if self.is_in_repair(path) or self._automatic.is_building(key):
                return True
            stale = record_of(self._table, key).stale
            if stale.is_empty:
                continue
            if self.repairs_itself(path) and self._automatic.would_overlap_build(key):
                return True
            if any(stale.covers(tick.last_ms) for tick in self._finder.unfinished_ticks(path)):
                return True
        return False

    def is_rebuilt_soon(self, path: str) -> bool:
        """Return whether a job replaces all its data in each run, and its next run is due within PATIENCE_MS."""
        finder = self._finder
        schedule = schedule_of(self._table, job_of(path))
        if schedule is None or not schedule.runs:
            return False
        if not (schedule.terms.supersedes or finder.needs(path).kind.closes_earlier):
            return False
        next_ms = finder.timelines.of(path).next_ms(max(finder.succeeded_ms(path), finder.now_ms - PATIENCE_MS))
        return next_ms is not None and next_ms <= finder.now_ms + PATIENCE_MS
