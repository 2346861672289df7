"""The jobs that a plan examines: the selected ones and all downstream of them, as far as the caller's rights go."""

from __future__ import annotations

from functools import partial

from agent.days.repair.planning.plan import PlannedJob
from agent.days.repair.planning.planning import Planning
from agent.lineage import job_links
from agent.runtable.indexes.dependencies import JobKey, in_order
from agent.service.auth.reach import stopped_at
from agent.util.graphs import breadth_first
from agent.util.pacing import in_slices


class JobGraph:
    """The dependencies of the jobs that one plan examines.

    Attributes:
        upstreams: for each selected job and each job downstream of one, the jobs on which it depends directly.
    """

    def __init__(self, planning: Planning) -> None:
        self._planning = planning
        self._table = planning.table
        self.upstreams: dict[JobKey, list[JobKey]] = {}

    async def explore(self) -> list[JobKey]:
        """Walk downstream from the selected jobs. Return the jobs to plan, each after those that it depends on."""
        table = self._table
        changes_before = table.job_changes
        starts = sorted(self._planning.selection.jobs | self._planning.plan.jobs.keys())
        async for key in in_slices(breadth_first(starts, partial(job_links.downstreams, table))):
            self.upstreams[key] = job_links.upstreams(table, key)
        if table.job_changes == changes_before:
            ordered = in_order(self.upstreams.__getitem__, self.upstreams)
        else:  # a job was applied during the walk, and its old and new dependencies could form a circle
            ordered = in_order(partial(job_links.upstreams, table), self.upstreams)
        return self._relevant_to_caller(ordered)

    def planned_upstreams(self, key: JobKey) -> list[PlannedJob]:
        """Return the jobs of the plan that a job reads, directly or through builds."""
        upstreams = self.upstreams[key]
        if any(job_links.may_be_build(self._table, upstream) for upstream in upstreams):
            upstreams = job_links.across_builds(self._table, key, job_links.upstreams)
        planned = self._planning.plan.jobs
        return [planned[upstream] for upstream in upstreams if upstream in planned]

    def remove_jobs_of_others(self) -> None:
        """Remove from the finished plan the jobs that the caller may not run, and note at which of them it stops.

        It stops at those with left-out ticks that are selected, or depend directly on a job of the caller.
        """
        plan = self._planning.plan
        may_run = self._planning.caller_may_run
        of_others = {tick.key for tick in plan.left_out if not may_run(tick.key)}
        plan.jobs_of_other_teams = [key for key in plan.jobs if key in of_others and self._is_at_border(key)]
        plan.jobs = {key: job for key, job in plan.jobs.items() if may_run(key)}
        plan.notes += stopped_at(self._table, plan.jobs_of_other_teams)

    def _relevant_to_caller(self, ordered: list[JobKey]) -> list[JobKey]:
        """Return the caller's jobs, and those of other teams that lie above or directly below them.

        The jobs above decide whether the caller's ticks can start. The plan names the jobs directly below.
        """
        if self._planning.selection.reach.everywhere:  # the caller may run all jobs
            return ordered
        needed: set[JobKey] = set()
        for key in reversed(ordered):
            if key in needed or self._planning.caller_may_run(key):
                needed.add(key)
                needed.update(self.upstreams[key])
        return [key for key in ordered if key in needed or self._is_at_border(key)]

    def _is_at_border(self, key: JobKey) -> bool:
        """Return whether a job is selected, or depends directly on a job of this graph that the caller may run."""
        if self._planning.selection.has_job(key):
            return True
        in_graph = (upstream for upstream in self.upstreams[key] if upstream in self.upstreams)
        return any(self._planning.caller_may_run(upstream) for upstream in in_graph)
