"""Why the root of a problem has no success, in words."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from msgspec.structs import replace

from agent.days.problems.census.open_kinds import OpenKind
from agent.days.problems.survey.causes import Cause
from agent.days.problems.survey.endings import Ending
from agent.days.problems.survey.run_causes import why_failed
from agent.days.problems.survey.wait_graph import WaitGraph
from agent.days.problems.survey.wait_nodes import ENDED_BY_RUN, Node
from agent.days.problems.tick_ranges import UNFINISHED, Ticks
from agent.lineage.job_keys import job_of
from agent.runtable.rows.gate_rows import GateKind
from agent.runtable.rows.model import Run
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.table import Table
from agent.runtable.ticks.awaited_ticks import missed_range
from agent.runtable.ticks.job_names import followed_jobs
from agent.runtable.ticks.tick_record import state_of
from agent.runtable.views.explain import explain
from agent.runtable.views.run_progress import ASKING, Progress, progress_of
from agent.runtable.views.tick_names import TickName, by_time
from agent.service.auth.reach import hidden_cause
from agent.util.phrases import Sentence

_WHY_BY_STATE: Final = {
    TickState.EARLIER: Cause.EARLIER,
    TickState.NONE: Cause.NO_RUN,
    TickState.FORGOTTEN: Cause.FORGOTTEN,
    TickState.FAILED_ELSEWHERE: Cause.FAILED_ELSEWHERE,
    TickState.STARTED_LATE: Cause.LATE,
    TickState.LATE: Cause.LATE,
    TickState.OVERLAP_SKIPPED: Cause.OVERLAP_SKIPPED,
    TickState.OVERLAP_CANCELLED: Cause.OVERLAP_CANCELLED,
    TickState.INPUT_SKIPPED: Cause.INPUT_SKIPPED,
    TickState.BLOCKED: Cause.BLOCKED,
    TickState.OUTAGE: Cause.OUTAGE,
    TickState.NEW_PARTITION: Cause.NEW_PARTITION,
    TickState.DISABLED: Cause.DISABLED,
    TickState.FAILURES: Cause.FAILURES,
    TickState.RESTORED: Cause.RESTORED,
    TickState.INVALID: Cause.INVALID,
}


def general_cause(graph: WaitGraph, number: int, day_of: TickName = by_time) -> Ending:
    """Return why a root has no success, without details that change while its run goes on. Roots are grouped by it."""
    node = graph.nodes[number]
    table = graph.finder.table
    state = node.ticks.state
    if graph.is_hidden_from_caller(node.ticks.path):
        why = hidden_cause(table, node.ticks.key)
    elif state in ENDED_BY_RUN:
        return _cause_of_ended_run(graph, number, day_of)
    elif state in UNFINISHED:
        if node.ending is not None and node.ending.has_cause:  # a part of the run has failed
            return node.ending
        why = _why_unfinished(graph, node)
    elif state is TickState.OUTAGE and _follows_success(table, node.ticks):  # also if a repair has left it out
        why = Cause.NOT_FOLLOWED.fill()
    else:
        why = _WHY_BY_STATE.get(state, Cause.FOLLOWED_FAILED).fill()
    return Ending.because(why)


def cause_of(graph: WaitGraph, number: int, day_of: TickName = by_time) -> Ending:
    """Return why a root has no success. For an unfinished run, add what the run is doing now."""
    node = graph.nodes[number]
    table = graph.finder.table
    general = general_cause(graph, number, day_of)
    if general.cause is Cause.INVALID:
        return _with_invalid_reason(table, node.ticks, general)
    run = table.rows.runs.get(node.run_id)
    if run is None or node.ticks.state not in UNFINISHED:
        return general
    if node.why_open is OpenKind.FAILED:
        return general.worded(Cause.PARTLY_RUNNING.fill(cause=general.sentence))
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


def _with_invalid_reason(table: Table, ticks: Ticks, general: Ending) -> Ending:
    """Add to a cause why the schedule could not create a run, if it still knows."""
    missed = missed_range(table.rows.schedules[ticks.path].missed, ticks.last_ms)
    if missed is None or not missed.message:
        return general
    return general.worded(Cause.WITH_DETAIL.fill(cause=general.sentence, detail=missed.message))


def _with_current_instance(table: Table, run: Run, general: Ending) -> Ending:
    """Add to a cause the instance that waits for approval, or else the first unfinished one with its explanation."""
    asking = table.asking.get(run.id)
    if asking:
        if general.cause is not Cause.AWAITS_APPROVAL:  # say it only once
            general = general.worded(Cause.WITH_DETAIL.fill(cause=general.sentence, detail=ASKING))
        return replace(general, instance=min(asking))
    unfinished = {instance.plan.name for instance in run.instances if not instance.final}
    for explanation in explain(table, run):
        if explanation.instance in unfinished:
            detail = Sentence(Cause.RECORDED, "", explanation.why, explanation.why_as_stored or explanation.why)
            why = Cause.WITH_DETAIL.fill(cause=general.sentence, detail=detail)
            return replace(general.worded(why), instance=explanation.instance)
    return general


def _cause_of_ended_run(graph: WaitGraph, number: int, day_of: TickName) -> Ending:
    """Return how the run of a root has ended. If it ended for its inputs, say that these are no longer at fault."""
    ending = graph.nodes[number].ending
    if ending is None:  # the record of the run has not been read yet
        return Ending.because(Cause.UNREAD.fill())
    if not ending.has_cause:  # the record is not available
        return Ending.because(Cause.GONE.fill())
    ended_for_inputs = ending.awaited or ending.previous_ms is not None  # for an upstream tick, or its own previous one
    if not ended_for_inputs:
        return ending
    inputs = graph.ticks_of(graph.awaited(number))
    has_unfinished_input = any(ticks.state in UNFINISHED for ticks in inputs)
    how = (Cause.GAVE_UP if has_unfinished_input else Cause.FREED).fill()
    return Ending.because(how).worded(Cause.WITH_FORMER_CAUSE.fill(cause=how, former=ending.why_with(day_of)))


def _follows_success(table: Table, ticks: Ticks) -> bool:
    """Return whether a job that some ticks run after has succeeded at the time of the last one."""
    followed = followed_jobs(table, ticks.path)
    return any(state_of(table, *job_of(path), ticks.last_ms) is TickState.SUCCESS for path in followed)


def _why_unfinished(graph: WaitGraph, node: Node) -> Sentence:
    """Return what an unfinished tick is doing, or what it waits for."""
    tick = graph.finder.tick(node.ticks)
    run = tick.run
    if run is None:  # a tick of a job with `schedule.after`, before it gets its run
        return Cause.NO_RUN.fill()
    # Its run is in a former namespace, which the caller may not read.
    if not graph.reach.has(run.project, run.namespace):
        return Cause.MOVED.fill()
    if tick.awaited_non_tick is not None:
        return Cause.AWAITS_NON_TICK.fill(job=tick.awaited_non_tick.job_name)
    if node.why_open is OpenKind.REPAIRING:
        return Cause.RUNS_AGAIN.fill()
    if node.why_open is OpenKind.FAILED:  # a part has failed, and the rest goes on
        return why_failed(run)
    if run.claimed:
        return Cause.AWAITS_REPAIR.fill()
    return _progress_in_words(run, graph.finder.now_ms)


def _progress_in_words(run: Run, now_ms: int) -> Sentence:
    """Return how far a healthy run has come. Of a waiting run, name the first address or sensor that it waits for."""
    progress = progress_of(run, now_ms)
    if progress is Progress.RUNNING:
        return Cause.RUNNING.fill()
    if progress is Progress.APPROVAL:
        return Cause.AWAITS_APPROVAL.fill()
    if progress is not Progress.WAITING:
        return Cause.AWAITS_TURN.fill()
    for gate in run.gates:
        if gate.waits and gate.plan.kind is GateKind.HTTP:
            return Cause.AWAITS_HTTP.fill(name=gate.plan.name)
    for instance in run.instances:
        if instance.plan.sensor is not None and not instance.final:
            return Cause.AWAITS_SENSOR.fill(name=instance.plan.name)
    return Cause.AWAITS_DEPENDENCIES.fill()
