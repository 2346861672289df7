"""Why a job needs attention: for its open ticks, or else for a run that is no tick or that cannot start."""

from __future__ import annotations

from dataclasses import dataclass
from itertools import islice
from typing import Final

from agent.days.board.job_board import STATES, JobRow, JobState
from agent.days.problems.census.open_kinds import OpenKind
from agent.days.problems.census.waits import awaited_by, ended_without_success
from agent.days.problems.survey.causes import Cause
from agent.days.problems.survey.endings import Endings, RunEnd
from agent.days.problems.survey.root_causes import cause_of, jobs_in_causes
from agent.days.problems.survey.survey import Survey
from agent.days.problems.survey.wait_graph import WaitGraph
from agent.days.problems.tick_ranges import UNFINISHED
from agent.lineage.job_keys import job_of
from agent.runtable.indexes.gate_index import TICK_ORIGINS
from agent.runtable.rows.audit import because
from agent.runtable.rows.model import INSTANCE_FINAL, Run
from agent.runtable.table import Table
from agent.runtable.views.explain import explain
from agent.runtable.views.run_progress import Progress
from agent.service.auth.reach import Reach
from agent.service.data_days import DataDayFinder, JobWindows
from agent.service.day_options import day_words
from agent.service.schedules.status import with_wait
from agent.service.tick_commands import words_by_day
from agent.util.timestamps import timestamp

BLOCKED_MAX: Final = 20  # jobs that one job keeps waiting
STEPS_MAX: Final = 2000  # ticks that are looked at above or below one job (P12)
_URGENCY: Final[dict[OpenKind | None, int]] = {kind: place for place, kind in enumerate(OpenKind)}


@dataclass(frozen=True, slots=True)
class Trouble:
    """A job that needs attention.

    Attributes:
        run_id: "" = there is no run, or none is known.
        instance: the one that failed or waits, "" = none.
        since_ms: of the first failure, or when it was due.
        until_ms: when it gives up waiting.
        blocks: the jobs that wait for it.
        output, exception: the last line of the failed attempt, and the exception that ended it.
        why_text: `why` for people; "" = the same.
    """

    row: JobRow
    kind: JobState
    run_id: str
    instance: str
    why: str
    since_ms: int | None
    until_ms: int | None = None
    blocks: tuple[str, ...] = ()
    output: str = ""
    exception: str = ""
    why_text: str = ""


async def of_open_ticks(row: JobRow, survey: Survey, days: DataDayFinder) -> Trouble | None:
    """Explain a job by the newest of its most urgent open ticks. None: the survey has none."""
    graph = survey.graph
    numbers = survey.nodes.get(f"{row.project}/{row.name}")
    if not numbers:
        return None
    number = root = min(reversed(numbers), key=lambda each: _URGENCY[graph.nodes[each].why_open])
    for _ in range(STEPS_MAX):
        if not graph.nodes[root].at_fault:
            break
        root = graph.nodes[root].at_fault[0]
    windows = await days.of_jobs(jobs_in_causes(graph, [root]))
    node = graph.nodes[number]
    cause = cause_of(graph, root, windows.day)
    tick = graph.finder.tick(node.ticks) if node.ticks.state in UNFINISHED else None
    prefix = ""
    if root != number:
        above = graph.nodes[root].ticks
        waits = "waiting for" if tick is not None else "could not start because of"
        day = day_words(windows.known.get(above.path), above.last_ms)
        prefix = f"{waits} {above.job_name} ({day}): "
    due_ms = tick.due_ms if tick is not None else None
    if due_ms is not None and due_ms <= graph.finder.now_ms:
        prefix = f"was due at {timestamp(due_ms)}; {prefix}"
    assert node.why_open is not None
    return Trouble(
        row,
        STATES[node.why_open],
        node.run_id,
        cause.instance if root == number else "",
        prefix + cause.why,
        graph.nodes[numbers[0]].ticks.first_ms,
        _gives_up_ms(tick.run) if tick is not None and tick.run is not None else None,
        _held_up(graph, numbers),
        cause.output,
        cause.exception,
        why_text=prefix + cause.why_text,
    )


def _gives_up_ms(run: Run) -> int | None:
    times = (*(gate.due_ms for gate in run.gates), *(instance.until_ms for instance in run.instances))
    return min(filter(None, times), default=None)


def _held_up(graph: WaitGraph, numbers: tuple[int, ...]) -> tuple[str, ...]:
    """Return the nearest other jobs below some nodes."""
    todo = list(numbers)
    seen = set(numbers)
    jobs = {graph.nodes[numbers[0]].ticks.path: None}
    for number in islice(todo, STEPS_MAX):  # grows in the loop
        for other in islice(graph.held_up_by(number), STEPS_MAX):
            if other not in seen and len(jobs) <= BLOCKED_MAX:
                seen.add(other)
                todo.append(other)
                jobs[graph.nodes[other].ticks.path] = None
    return tuple(job_of(key)[1] for key in islice(jobs, 1, None))


def last_failure(row: JobRow) -> RunEnd | None:
    """Return the run because of which a job has failed, or None."""
    if row.trigger is not None and row.trigger.failures:  # perhaps of its watcher
        return RunEnd(row.trigger.failed_run, row.trigger.failed_ms)
    return RunEnd(row.failed[-1].id, row.failed[-1].finished_at_ms) if row.failed else None


async def of_last_run(table: Table, row: JobRow, endings: Endings, reach: Reach, days: DataDayFinder) -> Trouble:
    """Explain a job without open ticks whose state needs attention."""
    waiting = (table.rows.runs[run_id] for run_id in table.awaiting.waiters_of_jobs([(row.project, row.name)]))
    names = dict.fromkeys(run.job for run in waiting if reach.has(run.project, run.namespace))
    blocks = tuple(islice(names, BLOCKED_MAX))
    last = last_failure(row)
    if row.state is JobState.LATE:
        return _late(table, row, blocks, await days.of_jobs([row.key]))
    trigger = row.trigger
    if last is None and trigger is not None and trigger.obstacle:
        return Trouble(row, row.state, "", "", trigger.obstacle, trigger.due_ms)
    if last is None:  # no run can be made of the job
        status = row.schedule
        return Trouble(row, row.state, "", "", status.message if status else "", status.since_ms if status else None)
    since_ms = trigger.failing_since_ms if trigger is not None and trigger.failures else row.failed[0].scheduled_at_ms
    ending = endings.get(last, reach)
    if ending is None:
        unread = Cause.UNREAD
        return Trouble(row, row.state, last.run_id, "", unread.released, since_ms, None, blocks, why_text=unread.text)
    if not ending.has_cause:
        why = f"the record of run {last.run_id} has expired, or this agent does not have it yet"
        return Trouble(row, row.state, "", "", why, since_ms, None, blocks)
    windows = await days.of_jobs(ending.awaited_jobs)
    cause = ending.why_with(windows.day)
    return Trouble(
        row,
        row.state,
        last.run_id,
        ending.instance,
        cause.released,
        since_ms,
        None,
        blocks,
        ending.output,
        ending.exception,
        cause.text,
    )


def _late(table: Table, row: JobRow, blocks: tuple[str, ...], windows: JobWindows) -> Trouble:
    """Explain a run that could have started, or a tick without a run."""
    late = next((run for run in row.runs if run.state == Progress.LATE), None)
    run = table.rows.runs.get(late.id) if late is not None else None
    if run is None:
        status = with_wait(table, row.schedule)
        due_ms, why = (status.due_ms, status.message) if status is not None else (None, "")
        return Trouble(row, row.state, "", "", because("it is due, but has no run yet", why), due_ms, None, blocks)
    explanations = explain(table, run, words=words_by_day(table, windows))
    waits = next(each for each in explanations if each.state not in INSTANCE_FINAL)
    until_ms = waits.until_ms or run.start_due_ms
    return Trouble(row, row.state, run.id, waits.instance, waits.why, run.scheduled_at_ms, until_ms, blocks)


async def of_unrecorded_wait(table: Table, row: JobRow, days: DataDayFinder) -> Trouble | None:
    """Explain a run that no tick record has, if it waits for something that only an operator can end."""
    recorded = f"{row.project}/{row.name}" in table.rows.records
    for run in (table.rows.runs.get(recent.id) for recent in row.runs if recent.state == Progress.WAITING):
        if run is None or (recorded and run.origin in TICK_ORIGINS):
            continue
        stuck = next(filter(ended_without_success, awaited_by(table, run)), None)
        if stuck is not None:
            windows = await days.of_jobs([stuck.path])
            tick = day_words(windows.known.get(stuck.path), stuck.last_ms)
            why = f"waiting for {stuck.job_name} ({tick}): {stuck.state.replace('_', ' ')}"
            return Trouble(row, row.state, run.id, "", why, run.scheduled_at_ms, _gives_up_ms(run))
    return None
