"""What a plan advises if a tick cannot run because of one of its inputs."""

from __future__ import annotations

from typing import Final

from agent.runtable.rows.tick_rows import UNDER_WAY, TickState
from agent.runtable.ticks.tick_record import state_of
from agent.service.auth.reach import ask_owner
from agent.service.jobs.dependencies import relative_name
from agent.service.repair.plan import PlannedTick, RepairPlan
from agent.service.repair.planning import Planning, Tick
from agent.util.timestamps import timestamp

_WAITED_FOR_INPUT: Final = UNDER_WAY | {TickState.UPSTREAM_FAILED, TickState.BLOCKED}


def advice_on_input(planning: Planning, reader: PlannedTick, missing: Tick) -> str:
    """Return why the tick `missing`, which `reader` needs, gets no fresh data, and what the operator can do."""
    project, job, tick_ms = missing
    path = f"{project}/{job}"
    what = name_of_input(planning.plan, reader, missing)
    if not planning.caller_may_run((project, job)):
        return f"{what} is not repaired with it; {ask_owner(planning.table, (project, job))}"
    if planning.finder.is_superseded(path, tick_ms):
        return f"{what} is older than a success of its job; `prime problems` shows how to go on without it"
    planned = planning.plan.find(*missing)
    if planned is not None:
        return f"{what} will be stale" if planned.gets_result else f"{what} is left out"
    if planning.rules.is_backfill:
        has_job = (project, job) in planning.selection.times
        cure = "choose more days" if has_job else "add --upstream"
        return f"{what} is not loaded, and is outside the backfill; {cure}"
    if state_of(planning.table, *missing) in _WAITED_FOR_INPUT:
        return f"{what} is not selected; `prime problems --job {path}` shows what holds it up"
    option = tick_option(*missing)
    if planning.finder.is_dismissed(path, tick_ms):
        return f"{what} was dismissed; add {option}, or mark it as a success"
    return f"{what} is not selected; add {option}, or first repair what `prime problems --job {path}` shows"


def name_of_input(plan: RepairPlan, reader: PlannedTick, upstream: Tick) -> str:
    """Return the job and the day of an upstream tick. Its project is named only if the reader has another one."""
    project, job, tick_ms = upstream
    name = relative_name(reader.key[0], (project, job))
    return f"{name} {plan.words((project, job), tick_ms)}"


def tick_option(project: str, job: str, tick_ms: int) -> str:
    """Return the option of `prime repair` that names a tick."""
    return f"--tick {project}/{job}@{timestamp(tick_ms)}"
