"""The ticks that hold up an unfinished run, one step up: at its gates, as its past, or in its job's only place."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from typing import Final

from agent.runtable.rows.gate_rows import GateKind, GatePlan, TriggerRule
from agent.runtable.rows.model import RUN_FINAL, RUN_SUCCESSFUL, RUN_UNSUCCESSFUL, Run, RunState
from agent.runtable.rows.tick_rows import TickRecord, TickState
from agent.runtable.runs.past import past_of
from agent.runtable.runs.trigger_rules import Decision, decide
from agent.runtable.table import Table
from agent.runtable.ticks.awaited_ticks import (
    NoRun,
    awaited_tick,
    awaited_tick_states,
    counted_ticks,
    is_met,
    stranded,
    supersedes,
)
from agent.runtable.ticks.tick_runs import ENDED_AS
from agent.service.problems.tick_ranges import UNFINISHED, Ticks, one_tick

_GOOD: Final = RUN_SUCCESSFUL | {NoRun.SUPERSEDED}
_ENDED: Final = RUN_FINAL | {NoRun.MISSED, NoRun.FORGOTTEN}
_STRANDED: Final[dict[str, TickState]] = {
    NoRun.EARLIER: TickState.EARLIER,
    NoRun.DISABLED: TickState.DISABLED,
    NoRun.MISSED: TickState.FAILURES,
}
_UNRECORDED: Final[dict[str, TickState]] = {
    NoRun.MISSING: TickState.NONE,
    NoRun.MISSED: TickState.FAILURES,
    NoRun.DISABLED: TickState.DISABLED,
    NoRun.FORGOTTEN: TickState.FORGOTTEN,
    **{state: state for state in _STRANDED.values()},
    **{state: TickState(state) for state in RUN_FINAL},
}
"""The state of an awaited tick that the record does not have, by what counts for the gate. Others are running."""


def is_stuck(ticks: Ticks) -> bool:
    """Return whether awaited ticks get no success without an operator."""
    return ticks.state not in UNFINISHED and ticks.state is not TickState.NONE


def holders_of(table: Table, run: Run) -> list[Ticks]:
    """Return the ticks that an unfinished run waits for. Each unfinished one is alone."""
    key = f"{run.project}/{run.job}"
    found: list[Ticks] = []
    for gate in run.gates:
        if gate.waits and gate.plan.kind is GateKind.TICKS and gate.plan.ticks_ms:
            found += _at_gate(table, gate.plan)
        elif gate.waits and gate.plan.kind is GateKind.PAST:
            before = past_of(table, run)
            found += [one_tick(key, before.tick_ms, before.state)] if before is not None and not before.done else []
    if run.held and run.max_active == 1 and not run.lends and run.previous_ms is not None:
        earlier = table.awaiting.runs_of(run.project, run.job, run.previous_ms)
        if any(run_id in table.rows.runs for run_id in earlier):
            found.append(one_tick(key, run.previous_ms, TickState.RUNNING))
    return found


def strict_gates(run: Run) -> Iterator[GatePlan]:
    """Yield the dependencies of a run that one failed tick keeps shut."""
    plans = (gate.plan for gate in run.gates if gate.plan.kind is GateKind.TICKS and gate.plan.ticks_ms)
    return (plan for plan in plans if decide(plan.rule, [RunState.FAILED]) is Decision.UPSTREAM_FAILED)


def _at_gate(table: Table, plan: GatePlan) -> Iterator[Ticks]:
    key = f"{plan.project}/{plan.job}"
    ticks = counted_ticks(table, plan)
    if not ticks:
        return
    record = table.rows.records.get(key)
    row = table.rows.schedules.get(key)
    lenient = plan.rule not in (TriggerRule.ALL_SUCCESS, TriggerRule.NONE_FAILED)
    may_open = lenient and decide(plan.rule, awaited_tick_states(table, plan)) is Decision.WAIT
    as_recorded = not lenient and row is not None and not supersedes(table, plan)
    for after_ms, through_ms, recorded in (record or TickRecord()).states.within(ticks[0] - 1, ticks[-1]):
        within = ticks[bisect_right(ticks, after_ms) : bisect_right(ticks, through_ms)]
        if not within or recorded is TickState.SUCCESS:
            continue
        if as_recorded and recorded is TickState.RUNNING:  # the usual cases need no look-ups
            yield from (one_tick(key, tick_ms, recorded) for tick_ms in within)
        elif as_recorded and ENDED_AS.get(recorded) in RUN_UNSUCCESSFUL:
            yield Ticks(key, within[0], within[-1], len(within), recorded)
        else:
            for alike, counts_as in _alike(table, plan, within, alone=recorded in UNFINISHED or record is None):
                if not (counts_as in _GOOD or is_met(plan, counts_as) or (may_open and counts_as in _ENDED)):
                    state = _UNRECORDED.get(counts_as, TickState.RUNNING) if recorded is TickState.NONE else recorded
                    yield Ticks(key, alike[0], alike[-1], len(alike), state)


def _counts_as(table: Table, plan: GatePlan, tick_ms: int) -> str:
    """Return the state of a tick for a gate. The gate of a replay needs a run, so it gets the reason for none."""
    found = awaited_tick(table, plan, tick_ms)[1]
    reason = stranded(table, plan, tick_ms) if found is NoRun.MISSING and plan.disabled is None else None
    return _STRANDED.get(reason or "", found)


def _alike(table: Table, plan: GatePlan, ticks: Sequence[int], *, alone: bool) -> Iterator[tuple[Sequence[int], str]]:
    """Yield the ticks of one range in parts that count alike for a gate, with few look-ups. alone: one by one."""
    counts_as = _counts_as(table, plan, ticks[0])
    if len(ticks) == 1 or (not alone and _counts_as(table, plan, ticks[-1]) == counts_as):
        yield ticks, counts_as
    else:
        yield from _alike(table, plan, ticks[: len(ticks) // 2], alone=alone)
        yield from _alike(table, plan, ticks[len(ticks) // 2 :], alone=alone)
