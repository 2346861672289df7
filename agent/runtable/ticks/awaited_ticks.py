"""The effect of an upstream's tick without a run on a gate: the gate waits, ignores the tick, or fails.

For scheduled runs this depends on the schedule of the upstream. Ticks that count as met are ignored, and the trigger
rule is applied to the others. Replays and manual runs need a run of every tick, because a replay of the upstream may
be about to create it.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum
from typing import Final

from agent.runtable import commands as c
from agent.runtable.rows.gate_rows import GatePlan, WhenDisabled
from agent.runtable.rows.model import RunState
from agent.runtable.rows.schedule_rows import Missed, MissedReason, OffReason
from agent.runtable.table import Table
from agent.runtable.ticks import schedule_ticks
from agent.runtable.ticks.tick_runs import tick_run


class NoRun(StrEnum):
    """What it means for a gate that a tick has no run."""

    MISSING = "missing"  # it may still get one, so the gate waits
    EARLIER = "earlier"  # it is from before the schedule began here, so it counts as met
    DISABLED = "disabled"  # the schedule is disabled or was; it counts as met, unless the dependency says `wait`
    MISSED = "missed"  # it was due, and only a replay gives it a run now; it counts as failed


_MISSED: Final = {
    MissedReason.DISABLED: NoRun.DISABLED,
    MissedReason.REPLAYED: NoRun.MISSING,  # its run was forgotten
    MissedReason.IMPORTED: NoRun.MISSING,
}  # for all other reasons it is MISSED


def awaited_tick_states(table: Table, plan: GatePlan) -> list[str]:
    """Return the states of the ticks that a gate waits for, without those that count as met."""
    states: list[str] = []
    for tick_ms in plan.ticks_ms:
        run = tick_run(table, plan.project, plan.job, tick_ms)
        state = run[1] if run is not None else no_run(table, plan, tick_ms)
        if not is_met(plan, state):
            states.append(RunState.FAILED if state is NoRun.MISSED else state)
    return states


def is_met(plan: GatePlan, state: str) -> bool:
    """Return whether a gate does without a tick that has no run."""
    return state is NoRun.EARLIER or (state is NoRun.DISABLED and plan.disabled is WhenDisabled.MET)


def no_run(table: Table, plan: GatePlan, tick_ms: int) -> NoRun:
    """Return what it means that an awaited tick has no run."""
    rows = table.rows
    row = rows.schedules.get(f"{plan.project}/{plan.job}") if plan.disabled is not None else None
    if row is None or (row.off is not None and row.off.reason is OffReason.NOT_TAKEN_OVER):
        return NoRun.MISSING  # another scheduler runs the job, and its run can be imported
    if tick_ms <= row.since_ms:
        return NoRun.EARLIER
    missed = missed_range(row.missed, tick_ms)
    if missed is None:
        undecided = tick_ms > schedule_ticks.mark_ms(rows, plan.project, plan.job)
        if undecided and row.off is not None and row.off.reason is OffReason.FAILURES:
            return NoRun.MISSED  # the schedule disabled itself, so the tick is still needed
        return NoRun.DISABLED if undecided and (row.off or row.terms.obstacle) else NoRun.MISSING
    return _MISSED.get(missed.reason, NoRun.MISSED)


def missed_range(missed: Iterable[Missed], tick_ms: int) -> Missed | None:
    """Return the range of missed ticks that has this one, or None."""
    return next((ticks for ticks in missed if ticks.first_ms <= tick_ms <= ticks.last_ms), None)


def waiting_runs(table: Table, command: object) -> list[str]:
    """Return the runs whose gates a command about schedules may have decided.

    Cost: proportional to the gates that wait for these jobs.
    """
    match command:
        case c.ScheduleTicks():
            jobs: Iterable[str] = (command.job,) if command.missed else ()
        case c.PutScheduledJobs() | c.EnableSchedules() | c.DisableSchedules():
            jobs = command.jobs
        case c.RenameJob():
            jobs = (command.name,)
        case _:
            return []
    return table.awaiting.waiters_of_jobs((command.project, job) for job in jobs)
