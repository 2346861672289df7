"""The rules of gates: what a run waits for before its first instance starts (docs/design/reads.md#waiting).

`settle` is the one place that opens or closes gates by what they wait for. It is called whenever that has changed, and
is pure like everything that `apply.py` calls.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from functools import lru_cache
from typing import Final

from agent.runtable import commands as c
from agent.runtable.indexes.gate_index import TICK_ORIGINS
from agent.runtable.rows.gate_rows import FIRST_GATES, Gate, GateKind, GatePlan, GateState, OnFailure, TriggerRule
from agent.runtable.rows.model import RUN_FINAL, RUN_UNSUCCESSFUL, InstanceState, Reason, Run, RunState
from agent.runtable.runs.lifecycle import give_up, set_state
from agent.runtable.runs.trigger_rules import Decision, decide
from agent.runtable.table import Table
from agent.runtable.ticks import fan_in
from agent.runtable.ticks.awaited_ticks import awaited_tick_states, may_be_superseded
from agent.runtable.ticks.claims import is_claimed
from agent.runtable.ticks.tick_runs import replayed_state, run_state

GATES_MAX: Final = 100  # per run (P12)
TICKS_MAX: Final = 10_000  # that one run waits for: a bit more than a year of hours (P12)
FAN_IN_GATES_MAX: Final = 2000  # the same limits for a run that waits for a family
FAN_IN_TICKS_MAX: Final = 50_000
MESSAGE_CHARACTERS_MAX: Final = 500
MISSING: Final = "missing"  # the state of a tick without a run; not final, so the gate waits


# -- awaited states ----------------------------------------------------------------------------------------------------


def awaited_states(table: Table, gate: Gate) -> list[str]:
    """Return the states of everything that a gate waits for."""
    plan = gate.plan
    if plan.kind is GateKind.RUN:
        state = run_state(table, plan.run_id) or RunState.FAILED  # a forgotten run cannot succeed any more
        return [] if plan.fan_in and state is RunState.SKIPPED else [state]
    if plan.kind is GateKind.TICKS:
        return awaited_tick_states(table, plan)
    return [MISSING]  # a 2xx response opens the gate at once


@lru_cache(maxsize=1024)
def _decide(rule: str, states: frozenset[str]) -> Decision:
    """Return `decide`, which depends only on which states occur. One command can need it for thousands of gates."""
    return decide(rule, states)


def verdict(table: Table, gate: Gate) -> GateState:
    """Return the new state of a waiting gate, by the states of what it waits for."""
    plan = gate.plan
    decision = _decide(plan.rule, frozenset(awaited_states(table, gate)))
    if decision is Decision.RUN and not fan_in.lacks_first_rebuild(table, plan):
        return GateState.OPEN
    if fan_in.awaits_history(table, plan):
        return GateState.SKIPPED
    if decision is not Decision.WAIT and may_be_superseded(table, plan):
        return GateState.WAITING
    if decision is Decision.SKIPPED:
        return GateState.SKIPPED
    if decision is Decision.WAIT or (plan.on_failure is OnFailure.WAIT and _may_still_open(table, plan)):
        return GateState.WAITING
    if plan.disabled is not None and is_claimed(table, plan.project, plan.job, plan.ticks_ms):
        return GateState.WAITING
    return GateState.SKIPPED if plan.on_failure is OnFailure.SKIP else GateState.FAILED


def _may_still_open(table: Table, plan: GatePlan) -> bool:
    """Return whether a newer run may still open the gate.

    Not if it waits for one run, or if the runs of its replay have decided it.
    """
    if plan.kind is GateKind.RUN:
        return False
    if not plan.replay:
        return True
    states = [replayed_state(table, plan, tick_ms) for tick_ms in plan.ticks_ms]
    return decide(plan.rule, [state or MISSING for state in states]) is Decision.WAIT


def await_repair(table: Table, run: Run) -> bool:
    """Return whether a run waits for something that has failed. Only a retry or a replay of that lets it begin."""
    return any(
        gate.waits and decide(gate.plan.rule, awaited_states(table, gate)) is Decision.UPSTREAM_FAILED
        for gate in run.gates
    )


# -- gates of a run ----------------------------------------------------------------------------------------------------


def limits(*, is_fan_in: bool) -> tuple[int, int]:
    """Return how many gates a run may have, and for how many ticks they may wait together."""
    return (FAN_IN_GATES_MAX, FAN_IN_TICKS_MAX) if is_fan_in else (GATES_MAX, TICKS_MAX)


def refuse(table: Table, plans: Sequence[GatePlan], beside: Collection[str] = ()) -> str | None:
    """Return why a run with these gates must be refused, or None. beside: ids of earlier runs of the same command."""
    gates_max, ticks_max = limits(is_fan_in=any(plan.fan_in for plan in plans))
    if len(plans) > gates_max or sum(len(plan.ticks_ms) for plan in plans) > ticks_max:
        return "too_many_gates"
    if not all(map(_well_formed, plans)):
        return "invalid"
    named = [plan.run_id for plan in plans if plan.kind is GateKind.RUN]
    missing = any(run_id not in beside and run_state(table, run_id) is None for run_id in named)
    return "unknown_run" if missing else None


def _well_formed(plan: GatePlan) -> bool:
    has_stray_ticks = bool(plan.ticks_ms or plan.replay) and plan.kind is not GateKind.TICKS
    if plan.kind in FIRST_GATES or has_stray_ticks or plan.at_ms is not None:
        return False
    if plan.timeout_ms is None:
        return plan.kind is GateKind.RUN
    return plan.timeout_ms > 0 and plan.every_ms > 0


def put(run: Run, plans: Sequence[GatePlan], now_ms: int) -> None:
    """Add the gates to a run that is being accepted. The run's time begins once they are open."""
    run.gates = [_waiting(plan, now_ms) for plan in plans]
    if run.gates:
        run.deadline_ms = 0
    _put_off(run)


def restart(run: Run, now_ms: int) -> None:
    """Start the time of all gates that wait."""
    run.gates = [_waiting(gate.plan, now_ms) if gate.waits else gate for gate in run.gates]


def _put_off(run: Run) -> None:
    """Stop the time of the other gates of a run that waits for its past."""
    if run.behind:
        for gate in run.gates[1:]:
            gate.due_ms = None


def _waiting(plan: GatePlan, now_ms: int) -> Gate:
    due_ms = plan.at_ms if plan.timeout_ms is None else now_ms + plan.timeout_ms
    return Gate(plan, since_ms=now_ms, due_ms=due_ms, next_ms=now_ms)


def wait_again(run: Run, now_ms: int, beside: Collection[str] = ()) -> None:
    """Reset the gates of a finished run that is brought back, if they were not open or wait for a run in `beside`.

    Args:
        beside: ids of the runs that are brought back with it.
    """
    for number, gate in enumerate(run.gates):
        if gate.state is not GateState.OPEN or gate.plan.run_id in beside:
            run.gates[number] = _waiting(gate.plan, now_ms)
    _put_off(run)
    start_time(run, now_ms)


def close_again(table: Table, returned: Sequence[Run]) -> list[str]:
    """Close the open gates of runs that have not begun, if they wait for a run that is brought back.

    Returns the ids of these runs.
    """
    waiting = []
    awaited = {each for run in returned for each in (run.id, (run.project, run.job))}
    readers = {run_id for each in awaited for run_id, _number in table.awaiting.passed.get(each, ())}
    for run in map(table.rows.runs.__getitem__, sorted(readers)):
        reopened = [] if run.begun or run.ending else [*_open_for(run, returned)]
        for number in reopened:
            close(run, number, table.rows.time_ms)
            table.index_gate(run, number)
        if reopened:
            waiting.append(run.id)
    return waiting


def close(run: Run, number: int, now_ms: int) -> None:
    """Let a run wait at a gate again."""
    run.gates[number] = _waiting(run.gates[number].plan, now_ms)
    _put_off(run)


def _open_for(run: Run, returned: Sequence[Run]) -> Iterator[int]:
    """Yield the open gates of a run that wait for any of these runs, by id or by tick."""
    for number, gate in enumerate(run.gates):
        if gate.state is GateState.OPEN and any(_awaits(gate.plan, other) for other in returned):
            yield number


def _awaits(plan: GatePlan, run: Run) -> bool:
    if plan.kind is GateKind.RUN:
        return plan.run_id == run.id
    same_job = (plan.project, plan.job) == (run.project, run.job)
    return same_job and run.origin in TICK_ORIGINS and run.scheduled_at_ms in plan.ticks_ms


def start_time(run: Run, now_ms: int) -> None:
    """Start the time of an active run, unless one of its gates waits or a repair has claimed it."""
    run.deadline_ms = 0 if run.claimed or any(gate.waits for gate in run.gates) else now_ms + run.timeout_ms


def settle(table: Table, run: Run) -> None:
    """Decide the waiting gates of a run by what they wait for now. Then begin or end the run if that is decided.

    A held run (`concurrency.py`) can be ended here too, but begins only when it becomes active. A run that waits for
    its past (`past.py`) is not judged yet.
    """
    if run.begun or run.ending or run.behind:
        return
    touched = table.awaiting.touched
    for number, gate in enumerate(run.gates):
        plan = gate.plan
        is_unchanged = plan.fan_in and plan.ticks_ms and (plan.project, plan.job) not in touched
        if not is_unchanged and gate.waits:
            set_gate_state(table, run, number, verdict(table, gate))
    _skip_without_keys(table, run)
    shut_by = run.shut_by
    if shut_by is not None:
        skips = shut_by.state is GateState.SKIPPED
        if skips:
            fan_in.note_skip(table, run, shut_by.plan)
        _end(table, run, InstanceState.SKIPPED if skips else InstanceState.UPSTREAM_FAILED)
    elif not run.held and all(gate.state is GateState.OPEN for gate in run.gates):
        start_time(run, table.rows.time_ms)
        table.deadlines.add_run(run)


def _skip_without_keys(table: Table, run: Run) -> None:
    """Skip a run whose gates have all opened, if it has omitted every key or its own key has no data yet."""
    if any(gate.state is not GateState.OPEN for gate in reversed(run.gates)):
        return
    for number in (_gate_without_keys(table, run.gates), fan_in.gate_before_key(table, run)):
        if number is not None:
            set_gate_state(table, run, number, GateState.SKIPPED)


def would_open(table: Table, plans: Sequence[GatePlan]) -> bool:
    """Return whether a new run with these gates would pass them all at once."""
    gates = [Gate(plan) for plan in plans]
    return all(verdict(table, gate) is GateState.OPEN for gate in gates) and _gate_without_keys(table, gates) is None


def _gate_without_keys(table: Table, gates: Sequence[Gate]) -> int | None:
    """Return the position of a fan-in's first gate if it omits every key, or else None."""
    direct = {number: gate for number, gate in enumerate(gates) if gate.plan.fan_in and not gate.plan.on_source}
    if any(_includes_key(gate.plan, awaited_states(table, gate)) for gate in direct.values()):
        return None
    return min(direct, default=None)


def _includes_key(plan: GatePlan, states: Sequence[str]) -> bool:
    """Return whether a fan-in gets data from a member whose awaited ticks have these states."""
    return bool(set(states) - RUN_UNSUCCESSFUL if plan.rule is TriggerRule.ALL_DONE else states)


def skipping_gate(plans: Sequence[GatePlan], states_of: Callable[[GatePlan], Sequence[str]]) -> GatePlan | None:
    """Return a gate that would skip a new run, or None. `states_of` gives the states of a gate's ticks."""
    on_jobs = [plan for plan in plans if plan.kind is GateKind.TICKS]
    for plan in on_jobs:
        if decide(plan.rule, states_of(plan)) is Decision.SKIPPED:
            return plan
    direct = [plan for plan in on_jobs if plan.fan_in and not plan.on_source]
    if any(_includes_key(plan, states_of(plan)) for plan in direct):
        return None
    return next(iter(direct), None)


def set_gate_state(table: Table, run: Run, number: int, state: GateState) -> None:
    """Set the state of a gate."""
    gate = run.gates[number]
    if state is not gate.state:
        gate.state = state
        gate.since_ms = table.rows.time_ms
        gate.due_ms = None
        table.index_gate(run, number)


def _end(table: Table, run: Run, state: InstanceState) -> None:
    """End every instance without starting any. Fail hooks do not run either, because nothing of this run has failed."""
    for instance in run.instances:
        if not instance.final:
            set_state(table, run, instance, state)


def time_out(table: Table, run: Run, number: int, *, repaired: bool) -> None:
    """Close a gate at its deadline. If an awaited run of its replay is unfinished, extend the deadline instead.

    That run has a deadline of its own. repaired: extend it too, as the run waits for a repair that is at work.
    """
    gate = run.gates[number]
    states = {replayed_state(table, gate.plan, tick_ms) for tick_ms in gate.plan.ticks_ms}
    if states - RUN_FINAL - {None} or (repaired and gate.plan.kind is not GateKind.HTTP):
        assert gate.plan.timeout_ms is not None
        gate.due_ms = table.rows.time_ms + gate.plan.timeout_ms
        table.index_gate(run, number)
        return
    gate.timed_out = True
    set_gate_state(table, run, number, GateState.FAILED)
    if gate.plan.kind is GateKind.ENABLED:
        give_up(table, run, Reason.QUEUE_TIMEOUT, "it waited too long for `prime job enable`: its DAG was paused")


def record_response(table: Table, cmd: c.GateAnswered) -> str:
    """Record the response to a request of an http gate."""
    run = table.rows.runs.get(cmd.run_id)
    if run is None:
        return "run_final" if cmd.run_id in table.rows.finished else "unknown_run"
    gate = run.gates[cmd.gate] if cmd.gate < len(run.gates) else None
    if gate is None or gate.plan.kind is not GateKind.HTTP:
        return "unknown_gate"
    if not gate.waits or gate.asked != cmd.asked:
        return "stale"
    gate.asked += 1
    gate.message = cmd.message[:MESSAGE_CHARACTERS_MAX]
    gate.next_ms = table.rows.time_ms + gate.plan.every_ms
    if cmd.met:
        set_gate_state(table, run, cmd.gate, GateState.OPEN)
    else:
        table.awaiting.index(run, cmd.gate)
    return "ok"
