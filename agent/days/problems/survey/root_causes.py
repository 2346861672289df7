"""Why the root of a problem has no success, in words."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from msgspec.structs import replace

from agent.days.problems.census.open_kinds import OpenKind
from agent.days.problems.survey.endings import MOVED, Ending
from agent.days.problems.survey.run_causes import cause
from agent.days.problems.survey.wait_graph import WaitGraph
from agent.days.problems.survey.wait_nodes import ENDED_BY_RUN, Node
from agent.days.problems.tick_ranges import UNFINISHED, Ticks
from agent.lineage.job_keys import job_of
from agent.runtable.rows.gate_rows import GateKind
from agent.runtable.rows.model import Run
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.table import Table
from agent.runtable.ticks.job_names import followed_jobs
from agent.runtable.ticks.tick_record import state_of
from agent.runtable.views.explain import explain
from agent.runtable.views.run_progress import ASKING, Progress, progress_of
from agent.runtable.views.tick_names import TickName, by_time
from agent.service.auth.reach import ask_owner

UNREAD: Final = "the cause is still being read"
FREED: Final = "it did not run because its input was missing; a repair can run it now"
GAVE_UP: Final = "gave up waiting for an input that is still unfinished"
NOT_FOLLOWED: Final = "a repair or backfill of the job before it left it out, or prime was not running then"
RUNS_AGAIN: Final = "runs again"
_GONE: Final = "its run is no longer kept"
_WHY_BY_STATE: Final = {
    TickState.EARLIER: "never loaded, because its schedule began later",
    TickState.NONE: "no run yet",
    TickState.FORGOTTEN: "it is so old that its result is no longer known",
    TickState.FAILED_ELSEWHERE: "another scheduler has reported a failure",
    TickState.STARTED_LATE: "could not start within behavior.start_within",
    TickState.LATE: "could not start within behavior.start_within",
    TickState.OVERLAP_SKIPPED: "skipped by behavior.overlap",
    TickState.OVERLAP_CANCELLED: "cancelled by behavior.overlap",
    TickState.INPUT_SKIPPED: "skipped, because a part of its input was skipped",
    TickState.BLOCKED: "its backfill ended before it could run",
    TickState.OUTAGE: "prime was not running then, or could not keep up",
    TickState.DISABLED: "the schedule was disabled at that time",
    TickState.FAILURES: "the schedule had disabled itself after failures",
    TickState.RESTORED: "prime was restored from a backup, and does not know whether it ran",
    TickState.INVALID: "the job was invalid, so it could not run",
}


def general_cause(graph: WaitGraph, number: int, day_of: TickName = by_time) -> Ending:
    """Return why a root has no success, without details that change while its run goes on. Roots are grouped by it."""
    node = graph.nodes[number]
    table = graph.finder.table
    state = node.ticks.state
    if graph.is_hidden_from_caller(node.ticks.path):
        why = ask_owner(table, node.ticks.key)
    elif state in ENDED_BY_RUN:
        return _cause_of_ended_run(graph, number, day_of)
    elif state in UNFINISHED:
        if node.ending is not None and node.ending.has_cause:  # a part of the run has failed
            return node.ending
        why = _why_unfinished(graph, node)
    elif state is TickState.OUTAGE and _follows_success(table, node.ticks):  # also if a repair has left it out
        why = NOT_FOLLOWED
    else:
        why = _WHY_BY_STATE.get(state, "the job that it runs after had failed")
    return Ending.because(why)


def cause_of(graph: WaitGraph, number: int, day_of: TickName = by_time) -> Ending:
    """Return why a root has no success. For an unfinished run, add what the run is doing now."""
    node = graph.nodes[number]
    table = graph.finder.table
    general = general_cause(graph, number, day_of)
    run = table.rows.runs.get(node.run_id)
    if run is None or node.ticks.state not in UNFINISHED:
        return general
    if node.why_open is OpenKind.FAILED:
        return replace(general, why=f"{general.why} (the rest of its run goes on)")
    if any(gate.waits for gate in run.gates):  # no instance has begun, so there is nothing to add
        return general
    return _with_current_instance(table, run, general)


def jobs_in_causes(graph: WaitGraph, roots: Iterable[int]) -> Iterator[str]:
    """Yield the jobs whose days the causes and remedies of some roots can name: their own, and their runs' inputs."""
    for number in roots:
        node = graph.nodes[number]
        yield node.ticks.path
        if node.ending is not None:
            for path, _first_ms, _last_ms in (*node.ending.awaited, *node.ending.inputs):
                yield path


def _with_current_instance(table: Table, run: Run, general: Ending) -> Ending:
    """Add to a cause the instance that waits for approval, or else the first unfinished one with its explanation."""
    asking = table.asking.get(run.id)
    if asking:
        why = ASKING if general.why == ASKING else f"{general.why} ({ASKING})"  # say it only once
        return replace(general, instance=min(asking), why=why)
    unfinished = {instance.plan.name for instance in run.instances if not instance.final}
    for explanation in explain(table, run):
        if explanation.instance in unfinished:
            return replace(general, instance=explanation.instance, why=f"{general.why} ({explanation.why})")
    return general


def _cause_of_ended_run(graph: WaitGraph, number: int, day_of: TickName) -> Ending:
    """Return how the run of a root has ended. If it ended for its inputs, say that these are no longer at fault."""
    ending = graph.nodes[number].ending
    if ending is None:  # the record of the run has not been read yet
        return Ending.because(UNREAD)
    if not ending.has_cause:  # the record is not available
        return Ending.because(_GONE)
    ended_for_inputs = ending.awaited or ending.previous_ms is not None  # for an upstream tick, or its own previous one
    if not ended_for_inputs:
        return ending
    inputs = graph.ticks_of(graph.awaited(number))
    has_unfinished_input = any(ticks.state in UNFINISHED for ticks in inputs)
    how = GAVE_UP if has_unfinished_input else FREED
    return Ending(f"{how} (at that time: {ending.why_with(day_of)})", how)


def _follows_success(table: Table, ticks: Ticks) -> bool:
    """Return whether a job that some ticks run after has succeeded at the time of the last one."""
    followed = followed_jobs(table, ticks.path)
    return any(state_of(table, *job_of(path), ticks.last_ms) is TickState.SUCCESS for path in followed)


def _why_unfinished(graph: WaitGraph, node: Node) -> str:
    """Return what an unfinished tick is doing, or what it waits for."""
    tick = graph.finder.tick(node.ticks)
    run = tick.run
    if run is None:  # a tick of a job with `schedule.after`, before it gets its run
        return _WHY_BY_STATE[TickState.NONE]
    # Its run is in a former namespace, which the caller may not read.
    if not graph.reach.has(run.project, run.namespace):
        return MOVED
    if tick.awaited_non_tick is not None:
        upstream = tick.awaited_non_tick.job_name
        return f"waits for a run that the schedule of {upstream} does not have"
    if node.why_open is OpenKind.REPAIRING:
        return RUNS_AGAIN
    if node.why_open is OpenKind.FAILED:  # a part has failed, and the rest goes on
        _instance, why = cause(run)
        return why
    if run.claimed:
        return "waits for a repair"
    return _progress_in_words(run, graph.finder.now_ms)


def _progress_in_words(run: Run, now_ms: int) -> str:
    """Return how far a healthy run has come. Of a waiting run, name the first address or sensor that it waits for."""
    progress = progress_of(run, now_ms)
    if progress is Progress.RUNNING:
        return "still running"
    if progress is Progress.APPROVAL:
        return ASKING
    if progress is not Progress.WAITING:
        return "waits for its turn to start"
    for gate in run.gates:
        if gate.waits and gate.plan.kind is GateKind.HTTP:
            return f"waits for http {gate.plan.name}"
    for instance in run.instances:
        if instance.plan.sensor is not None and not instance.final:
            return f"waits for {instance.plan.name}"
    return "waits for its dependencies"
