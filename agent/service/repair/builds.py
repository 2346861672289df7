"""Builds in the plan of a repair: one tick of a build serves all ticks that read it (docs/design/reads.md)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from agent.leader.repairs.goal_ticks import TickInputs
from agent.lineage import job_links
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.gate_rows import GatePlan
from agent.runtable.rows.tick_rows import UNDER_WAY, TickState
from agent.runtable.runs.tick_waits import is_to_come
from agent.runtable.ticks.tick_data import awaited
from agent.runtable.ticks.tick_record import state_of
from agent.service.problems.open_ticks import OpenTickFinder
from agent.service.repair.plan import PlannedTick, RepairPlan

HELD_UP: Final = UNDER_WAY | {TickState.BLOCKED, TickState.UPSTREAM_FAILED, TickState.FOLLOWED_FAILED, TickState.STALE}
"""The states of open ticks that have not failed by themselves."""


def tick_for_readers(finder: OpenTickFinder, key: JobKey, *, repeats: bool) -> int | None:
    """Return the newest due tick of an enabled build, if no schedule runs it. repeats: also if it has had a run."""
    table = finder.table
    text = "/".join(key)
    if not (job_links.may_be_build(table, key) and table.rows.schedules[text].runs):
        return None
    tick_ms = finder.timelines.of(text).latest_ms(finder.now_ms)
    if tick_ms is None or is_to_come(table, *key, tick_ms):
        return None
    return tick_ms if repeats or state_of(table, *key, tick_ms) in {TickState.NONE, TickState.DISABLED} else None


def planned_inputs(
    plan: RepairPlan, above: TickInputs, own: Sequence[GatePlan], *, reads_all: bool
) -> tuple[list[PlannedTick], list[PlannedTick]]:
    """Return `PlannedTick.inputs` and `builds` of a tick.

    Args:
        own: the earlier ticks of its job on which it builds.
        reads_all: it reads all earlier ticks. The last one that runs stands for them.
    """
    inputs = [found for each in (*above.ticks(), *awaited(own)) if (found := plan.find(*each))]
    builds: list[PlannedTick] = []
    for read in above.reads:
        job = plan.jobs.get(read.job)
        if job is None:
            continue
        if read.job in above.reader.builds:
            builds += job.writing[-1:]
            last = job.writing[-1] if job.writing else job.ticks[max(job.ticks)]
            if last.tick_ms <= read.until_ms if reads_all else _is_awaited(last, read.ticks):
                inputs.append(last)
        elif reads_all:
            inputs += [tick for tick in job.writing if tick.tick_ms <= read.until_ms][-1:]
    return inputs, builds


def _is_awaited(build: PlannedTick, ticks: Sequence[int]) -> bool:
    """Return whether a build's tick is among these. A success that runs again for its sources concerns no reader."""
    return build.state is not TickState.STALE and build.tick_ms in ticks
