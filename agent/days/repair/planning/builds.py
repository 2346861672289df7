"""Builds in the plan of a repair: one tick of a build serves all ticks that read it (docs/design/reads.md)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from agent.days.problems.census.open_ticks import OpenTickFinder
from agent.days.reconciler.goal_ticks import TickInputs
from agent.days.repair.planning.plan import PlannedJob, PlannedTick, RepairPlan
from agent.jobspec.reads import Read
from agent.lineage import job_links
from agent.lineage.job_keys import schedule_of
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.gate_rows import GatePlan
from agent.runtable.rows.tick_rows import UNDER_WAY, TickState
from agent.runtable.runs.tick_waits import is_to_come
from agent.runtable.ticks.tick_data import awaited
from agent.runtable.ticks.tick_record import state_of

HELD_UP: Final = UNDER_WAY | {TickState.BLOCKED, TickState.UPSTREAM_FAILED, TickState.FOLLOWED_FAILED, TickState.STALE}
"""The states of open ticks that have not failed by themselves."""


def tick_for_readers(finder: OpenTickFinder, key: JobKey, *, also_after_run: bool) -> int | None:
    """Return the newest due tick of a build, which a plan can run for the build's readers.

    The result is None if the job is no enabled build, or if its schedule is about to run that tick.
    also_after_run: return the tick even if it has had a run.
    """
    table = finder.table
    if not job_links.may_be_build(table, key):
        return None
    schedule = schedule_of(table, key)
    if schedule is None or not schedule.runs:
        return None
    tick_ms = finder.timelines.of_job(key).latest_ms(finder.now_ms)
    if tick_ms is None or is_to_come(table, *key, tick_ms):
        return None
    has_had_no_run = state_of(table, *key, tick_ms) in {TickState.NONE, TickState.DISABLED}
    if also_after_run or has_had_no_run:
        return tick_ms
    return None


def planned_builds(plan: RepairPlan, above: TickInputs) -> list[PlannedTick]:
    """Return for each build that a tick reads the last tick of the plan that writes it."""
    builds = []
    for read in above.reads:
        job = plan.jobs.get(read.job)
        if job is not None and job.writing_ticks and job.key in above.reader.builds:
            builds.append(job.writing_ticks[-1])
    return builds


def planned_inputs(
    plan: RepairPlan, above: TickInputs, own_past: Sequence[GatePlan], *, reads_all: bool
) -> list[PlannedTick]:
    """Return the ticks of a plan that a tick waits for or reads.

    Args:
        plan: it has the jobs above the tick already.
        above: what the tick takes from upstream jobs.
        own_past: the earlier ticks of its own job on which it builds.
        reads_all: it reads all earlier ticks of its upstream jobs. The last one that runs stands for them.
    """
    found = [plan.find(*tick) for tick in (*above.ticks(), *above.late_ticks(), *awaited(own_past))]
    for read in above.reads:
        job = plan.jobs.get(read.job)
        if job is None:
            continue
        if job.key in above.reader.builds:
            found.append(_input_from_build(job, read, reads_all=reads_all))
        elif reads_all:
            found.append(_last_written(job, read.until_ms))
    return [tick for tick in found if tick is not None]


def _input_from_build(build: PlannedJob, read: Read, *, reads_all: bool) -> PlannedTick | None:
    """Return the last planned tick of a build, if it counts as an input of one reader's tick.

    The failed build of March 5 is an input of the report of March 5, which waits for it. A successful build that runs
    again for a late load of March 3 is not: it outdates only readers of all earlier days (`reads_all`).
    """
    # Prefer the last tick whose task runs.
    last = build.writing_ticks[-1] if build.writing_ticks else build.ticks[max(build.ticks)]
    if reads_all:
        return last if last.tick_ms <= read.until_ms else None
    only_ends_staleness = last.state is TickState.STALE and not last.only_for_models
    is_awaited = last.tick_ms in read.ticks and not only_ends_staleness
    return last if is_awaited else None


def _last_written(job: PlannedJob, until_ms: int) -> PlannedTick | None:
    """Return the last planned tick of a job up to a time whose task runs."""
    for tick in reversed(job.writing_ticks):
        if tick.tick_ms <= until_ms:
            return tick
    return None
