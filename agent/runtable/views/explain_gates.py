"""Explanations of gates: the runs and ticks that each one waits for, since when and until when (P11, R22)."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from types import MappingProxyType
from typing import Final

from agent.runtable.rows.gate_rows import FIRST_GATES, Gate, GateKind, GateState, OnFailure, TriggerRule
from agent.runtable.rows.model import RUN_UNSUCCESSFUL, Run, RunState
from agent.runtable.rows.schedule_rows import OffReason
from agent.runtable.runs.past import past_of
from agent.runtable.table import Table
from agent.runtable.ticks import paused_dags
from agent.runtable.ticks.awaited_ticks import NoRun, awaited_tick, counted_ticks, is_met
from agent.runtable.ticks.tick_runs import ENDED_AS, run_state
from agent.runtable.views.explain_past import TICK_BEFORE, describe_past, why_behind
from agent.runtable.views.run_progress import ASKING
from agent.runtable.views.tick_names import BY_TIME, TickName, TickWords, by_time
from agent.util.phrases import Phrase, Sentence
from agent.util.timestamps import timestamp

AWAITED_MAX: Final = 1000  # shown per gate, those that keep it closed first (P12)
FORGOTTEN: Final = "forgotten"
_NONE: Final[Mapping[str, str]] = MappingProxyType({})
_GOOD: Final = frozenset({RunState.SUCCESS.value, NoRun.SUPERSEDED.value})
_BAD: Final = RUN_UNSUCCESSFUL | {NoRun.MISSED, NoRun.FORGOTTEN}
_NO_RUN: Final = {
    NoRun.MISSING: "no run yet",
    NoRun.EARLIER: "no run, because it predates the schedule on this cluster",
    NoRun.DISABLED: "no run, because the schedule was disabled",
    NoRun.MISSED: "no run, because it was missed",
    NoRun.FORGOTTEN: "no known result, because the job's tick record reached its size limit",
    NoRun.SUPERSEDED: "a later success that replaces it (behavior.needs_ticks: latest)",
}

_NEVER_GIVEN: Final = frozenset({NoRun.DISABLED, NoRun.MISSED, NoRun.FORGOTTEN})


@dataclass(frozen=True, slots=True)
class Awaited:
    """A run or tick that a gate waits for.

    Attributes:
        run_id: "" = there is no run yet.
        scheduled_at_ms: of a tick.
        state: that of the run, or what its absence means (`NoRun`).
        asking: the run is waiting for approval.
    """

    job: str
    run_id: str
    scheduled_at_ms: int | None
    state: str
    asking: bool = False


@dataclass(frozen=True, slots=True)
class GateExplanation:
    """The explanation of one gate. Times are milliseconds since the epoch.

    Attributes:
        until_ms: None = it no longer waits, or waits as long as the awaited run takes.
        count: how many runs or ticks it waits for. `awaited` holds the first of them.
        command: runs the ticks that it waits for and that have no run yet; "" = there are none.
    """

    kind: str
    what: str
    state: str
    why: str
    since_ms: int
    until_ms: int | None
    count: int
    awaited: tuple[Awaited, ...]
    command: str = ""


def explain_gates(
    table: Table, run: Run, final_states: Mapping[str, str] = _NONE, words: TickWords = BY_TIME
) -> list[GateExplanation]:
    """Explain each gate of the run, in order, with the current state of what it waits for.

    Args:
        final_states: the final states of runs that the table has forgotten, by id.
    """
    return [_explanation(table, run, gate, final_states, words) for gate in run.gates]


def _explanation(
    table: Table, run: Run, gate: Gate, final_states: Mapping[str, str], words: TickWords
) -> GateExplanation:
    if gate.plan.kind is GateKind.PAST:
        return _past(table, run, gate, words)
    if gate.plan.kind in FIRST_GATES:
        why = why_at_first_gate(table, run, words) if gate.waits else _ended(gate)
        return GateExplanation(
            gate.plan.kind, what_of(gate, words.day), gate.state, why, gate.since_ms, gate.due_ms, 0, ()
        )
    if run.behind:
        why = f"not checked yet: the run must first wait for {what_of(run.gates[0])}"
        return GateExplanation(gate.plan.kind, what_of(gate, words.day), gate.state, why, gate.since_ms, None, 0, ())
    awaited = _awaited(table, gate, final_states)
    awaited.sort(key=lambda run: run.state in _GOOD or is_met(gate.plan, run.state))
    return GateExplanation(
        gate.plan.kind,
        what_of(gate, words.day),
        gate.state,
        _why(gate, awaited, words),
        gate.since_ms,
        gate.due_ms,
        len(awaited),
        tuple(awaited[:AWAITED_MAX]),
        _command_for_missing(gate, awaited, words),
    )


def _command_for_missing(gate: Gate, awaited: list[Awaited], words: TickWords) -> str:
    """Return the command that runs the awaited ticks which have no run yet, or "" if the gate waits for none."""
    missing = [run.scheduled_at_ms or 0 for run in awaited if run.state is NoRun.MISSING]
    if not gate.waits or not missing:
        return ""
    return words.command(awaited[0].job, min(missing), max(missing))


def why_at_first_gate(table: Table, run: Run, words: TickWords) -> str:
    """Return why a run has no place among the runs of its job yet."""
    gate = run.gates[0]
    if gate.plan.kind is GateKind.TIME:
        return f"waiting for {what_of(gate)}"
    if gate.plan.kind is GateKind.ENABLED:
        return f"waiting: {why_dag_paused(table, run.project, run.job)}"
    return why_behind(table, run, words)


def why_dag_paused(table: Table, project: str, job: str) -> str:
    """Return why the runs that are requested for a DAG wait, and what ends that."""
    off = paused_dags.off_of(table.rows, f"{project}/{job}")
    if off is None:
        return f"DAG {job} was paused, and its job has been deleted"
    why = "another scheduler runs it" if off.reason is OffReason.NOT_TAKEN_OVER else off.text
    return f"DAG {job} is paused ({why}); unpause it with `prime job enable {job} --project {project}`"


def _past(table: Table, run: Run, gate: Gate, words: TickWords) -> GateExplanation:
    """Explain the gate of a run that depends on its past."""
    before = past_of(table, run)
    if gate.waits:
        why = why_behind(table, run, words)
    else:
        past = describe_past(table, run, before, words)
        why = f"{_ended(gate)}; {past}"
    awaited: tuple[Awaited, ...] = ()
    if before is not None:
        state = before.row.state if before.row is not None else ENDED_AS.get(before.state, before.state)
        awaited = (
            Awaited(f"{run.project}/{run.job}", before.run_id, before.tick_ms, state, before.run_id in table.asking),
        )
    return GateExplanation(
        gate.plan.kind, what_of(gate, words.day), gate.state, why, gate.since_ms, gate.due_ms, len(awaited), awaited
    )


def _awaited(table: Table, gate: Gate, final_states: Mapping[str, str]) -> list[Awaited]:
    plan = gate.plan
    job = f"{plan.project}/{plan.job}"
    if plan.kind is GateKind.RUN:
        state = run_state(table, plan.run_id) or final_states.get(plan.run_id, FORGOTTEN)
        return [Awaited(job, plan.run_id, None, state, plan.run_id in table.asking)]
    found = []
    for tick_ms in counted_ticks(table, plan):
        run_id, state = awaited_tick(table, plan, tick_ms)
        if state is NoRun.MISSING and gate.state is GateState.OPEN:  # so the run existed
            state = FORGOTTEN
        found.append(Awaited(job, run_id, tick_ms, state, run_id in table.asking))
    return found


def what_of(gate: Gate, day_of: TickName = by_time) -> str:
    """Return what a gate waits for, as text."""
    plan = gate.plan
    if plan.kind is GateKind.PAST:
        return TICK_BEFORE
    if plan.kind is GateKind.ENABLED:
        return "the end of the pause"
    if plan.at_ms is not None:
        return f"its start time, {timestamp(plan.at_ms)}"
    if plan.kind is GateKind.RUN:
        return f"run {plan.run_id} of {plan.project}/{plan.job}"
    if plan.kind is GateKind.HTTP:
        return f"http {plan.name}"
    job = f"{plan.project}/{plan.job}"
    if len(plan.ticks_ms) != 1:
        return f"{job}: {len(plan.ticks_ms)} ticks"
    tick = day_of(job, plan.ticks_ms[0]) or f"tick {timestamp(plan.ticks_ms[0])}"
    return f"{job}: {tick}"


class GateEnd(Phrase):
    """How a gate ended its run. Problem IDs are derived from the values."""

    TIMED_OUT = "the wait for {what} has timed out"
    SKIPPED = "skipped because of {what}"
    SOME_FAILED = "{project}/{job}: at least one of {count} ticks failed"
    FAILED = "{what} failed"


def gate_sentence(gate: Gate, day_of: TickName = by_time) -> Sentence:
    """Describe how a gate ended its run."""
    if gate.timed_out:
        return GateEnd.TIMED_OUT.fill(what=what_of(gate, day_of))
    if gate.state is GateState.SKIPPED:
        return GateEnd.SKIPPED.fill(what=what_of(gate, day_of))
    if len(gate.plan.ticks_ms) > 1:
        return GateEnd.SOME_FAILED.fill(project=gate.plan.project, job=gate.plan.job, count=len(gate.plan.ticks_ms))
    return GateEnd.FAILED.fill(what=what_of(gate, day_of))


def _why(gate: Gate, awaited: list[Awaited], words: TickWords) -> str:
    rule = "" if gate.plan.rule is TriggerRule.ALL_SUCCESS else f" (trigger rule {gate.plan.rule})"
    if gate.plan.kind is GateKind.HTTP:
        return _why_http(gate) + rule
    progress = "its ticks are dismissed" if gate.plan.on_source and not awaited else _progress(gate, awaited, words)
    if not gate.waits:
        return f"{_ended(gate)}; {progress}{rule}"
    repeatable = gate.plan.on_failure is OnFailure.WAIT and (
        gate.plan.replay or any(run.state in _BAD for run in awaited)
    )
    after = "; a failed run can still be rerun with `prime repair`" if repeatable else ""
    if after and gate.plan.replay:
        after += f", unless replay {gate.plan.replay} created it"
    return f"waiting: {progress}{rule}" + (after if gate.plan.kind is GateKind.TICKS else "")


def _progress(gate: Gate, awaited: list[Awaited], words: TickWords) -> str:
    """Return how far the awaited runs are, and the command that creates those which the schedule does not."""
    if len(awaited) == 1:
        state = ASKING if awaited[0].asking else awaited[0].state
        progress = f"it has {_NO_RUN[state]}" if isinstance(state, NoRun) else f"its state is {state}"
    else:
        counts = Counter(run.state for run in awaited)
        progress = f"{sum(counts[state] for state in _GOOD)} of {len(awaited)} succeeded"
        lost = sum(run.state is FORGOTTEN for run in awaited)  # equal to NoRun.FORGOTTEN, but their gate is open
        progress += f", {lost} no longer on record" if lost > 1 else ""
        counts[FORGOTTEN] -= lost
        progress += "".join(
            f", {counts[state]} with {text}"
            for state, text in _NO_RUN.items()
            if state is not NoRun.MISSING and counts[state]
        )
    lacking = (run for run in awaited if _is_lacking(gate, run))
    missed = [run.scheduled_at_ms or 0 for run in lacking]
    if missed:
        progress += f"; `{words.command(awaited[0].job, min(missed), max(missed))}` runs what was missed"
    return progress


def _is_lacking(gate: Gate, run: Awaited) -> bool:
    return isinstance(run.state, NoRun) and run.state in _NEVER_GIVEN and not is_met(gate.plan, run.state)


def _why_http(gate: Gate) -> str:
    if gate.state is GateState.OPEN:
        return f"met: {gate.message}"
    last = f"{gate.asked} requests, last response: {gate.message}" if gate.asked else "no request yet"
    if not gate.waits:
        return f"{_ended(gate)}; {last}"
    return f"waiting for a 2xx response: {last}; next request at {timestamp(gate.next_ms)}"


def _ended(gate: Gate) -> str:
    if gate.timed_out:
        return "timed out"
    return {GateState.OPEN: "met", GateState.SKIPPED: "this run was skipped"}.get(gate.state, "this run cannot start")
