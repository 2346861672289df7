"""The ticks that hold up an unfinished run, one step up: at its gates, as its past, or in its job's only place."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from typing import Final

from agent.days.problems.tick_ranges import UNFINISHED, Ticks, one_tick
from agent.lineage.job_keys import path_in
from agent.runtable.rows.gate_rows import GateKind, GatePlan, TriggerRule
from agent.runtable.rows.model import RUN_FINAL, RUN_SUCCESSFUL, RUN_UNSUCCESSFUL, Overlap, Run, RunState
from agent.runtable.rows.tick_rows import TickRecord, TickState
from agent.runtable.runs.batches import lead_of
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

_SUCCESSFUL_OR_SUPERSEDED: Final = RUN_SUCCESSFUL | {NoRun.SUPERSEDED}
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


def ended_without_success(ticks: Ticks) -> bool:
    """Return whether ticks that lack a success will get none without an operator, as after a failure or a miss.

    The others still run or wait, or have the state NONE because their schedule has yet to come to them.
    """
    return ticks.state not in UNFINISHED and ticks.state is not TickState.NONE


def awaited_by(table: Table, run: Run) -> list[Ticks]:
    """Return the ticks that an unfinished run waits for: ended ones as ranges, and unfinished ones one by one."""
    run = lead_of(table, run)
    path = path_in(run)
    awaited_ticks: list[Ticks] = []
    for gate in run.gates:
        if not gate.waits:
            continue
        if gate.plan.kind is GateKind.TICKS and gate.plan.ticks_ms:
            awaited_ticks += _unmet_ticks(table, gate.plan)
        elif gate.plan.kind is GateKind.PAST:  # `depends_on_past`
            previous = past_of(table, run)
            if previous is not None and not previous.done:
                awaited_ticks.append(one_tick(path, previous.tick_ms, previous.state))

    # With `max_active_runs: 1`, a queued (`held`) run waits for the run of the previous tick. That is not so if it has
    # lent its place to another run while it awaited its dependencies (`lends`), and now waits to get it back.
    waits_for_only_place = run.held and run.max_active == 1 and not run.lends
    if waits_for_only_place and not run.batch and run.previous_ms is not None:
        previous_runs = map(table.rows.runs.get, table.awaiting.runs_of(run.project, run.job, run.previous_ms))
        passes_lenders = run.overlap is Overlap.LATEST
        if any(previous and not (previous.lends and passes_lenders) for previous in previous_runs):
            awaited_ticks.append(one_tick(path, run.previous_ms, TickState.RUNNING))
    return awaited_ticks


def strict_gates(run: Run) -> Iterator[GatePlan]:
    """Yield the dependencies of a run whose trigger rule tolerates no failed tick."""
    for gate in run.gates:
        plan = gate.plan
        awaits_ticks = plan.kind is GateKind.TICKS and plan.ticks_ms
        if awaits_ticks and decide(plan.rule, [RunState.FAILED]) is Decision.UPSTREAM_FAILED:
            yield plan


def _unmet_ticks(table: Table, plan: GatePlan) -> Iterator[Ticks]:
    """Yield the upstream ticks that keep the gate of one dependency shut.

    A weekly report awaits the loads of 2 to 8 March. Those of 3 and 4 March have failed, and that of 8 March is
    running. The result is one range for 3 and 4 March, and a single tick for 8 March.
    """
    awaited = counted_ticks(table, plan)
    if not awaited:
        return
    path = path_in(plan)
    record = table.rows.records.get(path)
    is_strict = plan.rule in (TriggerRule.ALL_SUCCESS, TriggerRule.NONE_FAILED)
    # A rule that accepts failures and is still undecided waits only for the unfinished ticks.
    tolerates_ended = not is_strict and decide(plan.rule, awaited_tick_states(table, plan)) is Decision.WAIT
    # The recorded state is all that counts, unless a later success of the job can stand for a tick (`supersedes`).
    record_decides = is_strict and path in table.rows.schedules and not supersedes(table, plan)

    states = (record or TickRecord()).states
    for after_ms, through_ms, recorded in states.within(awaited[0] - 1, awaited[-1]):
        times = awaited[bisect_right(awaited, after_ms) : bisect_right(awaited, through_ms)]
        if not times or recorded is TickState.SUCCESS:
            continue
        if record_decides and recorded is TickState.RUNNING:  # the two usual cases need no look-ups
            for tick_ms in times:
                yield one_tick(path, tick_ms, recorded)
        elif record_decides and ENDED_AS.get(recorded) in RUN_UNSUCCESSFUL:
            yield Ticks(path, times[0], times[-1], len(times), recorded)
        else:
            one_by_one = recorded in UNFINISHED or record is None
            for part, at_gate in _parts_by_state(table, plan, times, one_by_one=one_by_one):
                # It has succeeded, was skipped or superseded, or the gate does without it.
                if at_gate in _SUCCESSFUL_OR_SUPERSEDED or is_met(plan, at_gate):
                    continue
                if tolerates_ended and at_gate in _ENDED:
                    continue
                yield Ticks(path, part[0], part[-1], len(part), _tick_state(recorded, at_gate))


def _tick_state(recorded: TickState, at_gate: str) -> TickState:
    """Return the recorded state of an awaited tick. Without one, derive it from what the gate sees."""
    if recorded is not TickState.NONE:
        return recorded
    return _UNRECORDED.get(at_gate, TickState.RUNNING)  # all other states at a gate are those of unfinished runs


def _state_at_gate(table: Table, plan: GatePlan, tick_ms: int) -> str:
    """Return the state of an awaited tick as a gate sees it.

    The gate of a replay insists on a run. If the tick will never get one, the result is the reason for that.
    """
    _run_id, state = awaited_tick(table, plan, tick_ms)
    is_gate_of_replay = plan.disabled is None
    if state is NoRun.MISSING and is_gate_of_replay:
        reason = stranded(table, plan, tick_ms)
        return _STRANDED.get(reason or "", state)
    return state


def _parts_by_state(
    table: Table, plan: GatePlan, times: Sequence[int], *, one_by_one: bool
) -> Iterator[tuple[Sequence[int], str]]:
    """Yield the ticks of one recorded range in parts, each with the state that a gate sees.

    To save look-ups, the range is halved only until the first and the last tick of a part agree.

    With `one_by_one`, each tick is a part of its own.
    """
    state = _state_at_gate(table, plan, times[0])
    if len(times) == 1 or (not one_by_one and _state_at_gate(table, plan, times[-1]) == state):
        yield times, state
        return
    middle = len(times) // 2
    yield from _parts_by_state(table, plan, times[:middle], one_by_one=one_by_one)
    yield from _parts_by_state(table, plan, times[middle:], one_by_one=one_by_one)
