"""The last step of a plan: it spares the needless runs of jobs that need only their latest tick."""

from __future__ import annotations

from collections import defaultdict
from typing import Final

from agent.days.repair.planning.plan import Exclusion, Hold, Including, LeftOut, PlannedJob, WithoutReaders
from agent.days.repair.planning.planning import Planning
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.tick_rows import TickState

_UNREAD: Final = Exclusion(
    LeftOut.STALE, "it has new input, but no planned run needs its result", "add --stale to run it", (Including.STALE,)
)


def spare_needless_ticks(planning: Planning) -> None:
    """Reduce each job that needs only its latest tick to that tick and to those that other planned ticks wait for.

    The jobs are visited from the bottom, so that the readers of a job are final before the job is decided.
    """
    plan = planning.plan
    awaited_ms = defaultdict[JobKey, set[int]](set)
    builds_with_readers: set[JobKey] = set()
    for job in reversed(list(plan.jobs.values())):
        if job.needs_only_latest:
            if job.key not in builds_with_readers:
                _spare_unread_build(job)
            _spare_older_ticks(planning, job, awaited_ms[job.key])
            if not job.ticks:
                del plan.jobs[job.key]
        for tick in job.ticks.values():
            if tick.gets_result:
                for upstream in tick.inputs:
                    awaited_ms[upstream.key].add(upstream.tick_ms)
            if tick.runs:
                builds_with_readers.update(build.key for build in tick.builds)


def _spare_unread_build(job: PlannedJob) -> None:
    """Take back the runs of a build that were allowed only for the sake of its readers, none of which runs."""
    for tick in job.ticks_to_run:
        if tick.if_no_reader_runs is WithoutReaders.DROPPED:  # the plan had added it only for them
            del job.ticks[tick.tick_ms]
        elif tick.if_no_reader_runs is WithoutReaders.NEEDS_STALE:  # it would repeat a success without `--stale`
            tick.exclusion = _UNREAD


def _spare_older_ticks(planning: Planning, job: PlannedJob, awaited_ms: set[int]) -> None:
    """Leave out the ticks of a job before its last planned one. If March 3, 4 and 5 have failed, only March 5 runs.

    March 3 still runs if another planned tick waits for it (`awaited_ms`). It also runs if it has a waiting run, unless
    the job is a build: the repair then ends that run.
    """
    ticks = job.ticks_to_run
    may_end_runs = job.is_build and not planning.rules.is_retry
    for tick in ticks[:-1]:
        if tick.tick_ms in awaited_ms:
            continue
        has_waiting_run = tick.state is TickState.RUNNING
        if has_waiting_run and not may_end_runs:
            continue
        tick.exclusion = Exclusion(LeftOut.SUPERSEDED, "a later run in this plan covers it")
        if has_waiting_run:
            tick.hold = Hold.END_RUN
        elif planning.starts_as_follower(tick):
            tick.hold = Hold.WITHHOLD  # keeps `schedule.after` from starting it

    missing_ms = {tick.tick_ms for tick in ticks if tick.state is not TickState.STALE}
    # Planned ticks wait for a missing tick of this job. Unless it has a written `needs_ticks: latest`, its new
    # scheduled runs must let the repair go first.
    if missing_ms & awaited_ms:
        later_success_suffices = planning.table.rows.schedules[job.path].terms.supersedes
        job.delays_schedule = not later_success_suffices
