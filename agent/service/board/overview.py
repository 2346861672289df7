"""The state of all jobs at a glance: what needs attention and why, what happened today, and what comes next."""

from __future__ import annotations

import asyncio
import heapq
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import islice
from typing import Final

import msgspec

from agent.errors import Refusal
from agent.jobspec.timing.schedules import schedule_of
from agent.runtable.rows.model import INSTANCE_FINAL, RUN_FAILED, Instance, InstanceState, Run, RunState
from agent.runtable.rows.schedule_rows import Timetable
from agent.runtable.views.explain import explain
from agent.runtable.views.explain_gates import explain_gates
from agent.runtable.views.run_progress import Progress
from agent.service.board.job_board import ATTENTION, URGENCY, Board, JobBoard, JobRow, JobState, RecentRun
from agent.service.context import Context
from agent.service.queries import Queries
from agent.store.history import RunFilter
from agent.util.timestamps import moment

ATTENTION_MAX: Final = 50  # jobs with their reasons (P12)
WAITING_MAX: Final = 500  # waiting jobs whose reasons are looked at
LISTED_MAX: Final = 8
VALUE_MAX: Final = 120  # characters of an item's value
FAILURES_MAX: Final = 100  # runs
BLOCKED_MAX: Final = 20  # jobs that one job keeps waiting
HOUR_MS: Final = 3_600_000
PAST_MS: Final = 24 * HOUR_MS
AHEAD_MS: Final = 6 * HOUR_MS
STEP_MS: Final = HOUR_MS // 2
KEPT_S: Final = 15.0  # for how long counts of the history, and an overview without changes, are used again at most
SHARE: Final = 100  # both are used again for so many times as long as they took, and cost 1 % of a processor
PROJECTS_MAX: Final = 100  # overviews in memory
RUNS_MAX: Final = 1000  # failed runs in memory


Counts = list[tuple[int, str, int]]
"""Numbers of runs: (number of the step, state, count)."""


@dataclass(frozen=True, slots=True)
class Trouble:
    """A job that needs attention.

    Attributes:
        run: None = the problem is that there is none.
        instance: the one that failed or waits, "" = none.
        since_ms: of the first failure, or when it was due.
        until_ms: when it gives up waiting.
        blocks: the jobs that wait for it.
    """

    row: JobRow
    kind: JobState
    run: Run | None
    instance: str
    why: str
    since_ms: int | None
    until_ms: int | None = None
    blocks: tuple[str, ...] = ()


@dataclass(slots=True)
class Step:
    """What happened in half an hour, or will. ended: runs by state, by their time of creation."""

    from_ms: int
    ended: Counter[str] = field(default_factory=Counter)
    unfinished: int = 0
    scheduled: int = 0


@dataclass(frozen=True, slots=True)
class FailedJob:
    """The failures of a job in the last day. run: the newest."""

    run: Run
    count: int
    why: str
    recovered: bool


@dataclass(frozen=True, slots=True)
class Overview:
    """The whole.

    Attributes:
        troubles: at most ATTENTION_MAX of `trouble_count`.
        running: runs with the usual duration of their job.
    """

    counts: Counter[JobState]
    recently_failed: int
    troubles: list[Trouble]
    trouble_count: int
    steps: list[Step]
    running: list[tuple[Run, int | None]]
    next: list[JobRow]
    failures: list[FailedJob]


@dataclass(frozen=True, slots=True)
class _Kept:
    """An overview to use again. index, changes: of the table and the board before. took_s: processor time."""

    overview: Overview
    index: int
    changes: int
    at_s: float
    took_s: float


class Overviews:
    """The use case."""

    def __init__(self, context: Context, board: JobBoard, queries: Queries) -> None:
        self._context, self._board, self._queries = context, board, queries
        self._ended: dict[str | None, tuple[float, int, Counts]] = {}  # by project: until when to use it, since, counts
        self._kept: dict[str | None, _Kept] = {}
        self._failed_runs: dict[tuple[str, int | None], Run] = {}  # by id and end
        self._making = asyncio.Lock()
        self._planned: dict[tuple[Timetable, int], tuple[int, ...]] = {}

    async def of(self, project: str | None, min_index: int = 0) -> Overview:
        """Return the overview of a project, or of all. However many clients ask, it is made only from time to time.

        min_index: the log index that it must include.
        """
        async with self._making:
            board, now_s = await self._board.read(), time.monotonic()
            known = self._kept.get(project)
            if known is not None and known.index >= min_index:
                age_s = now_s - known.at_s
                if age_s < SHARE * known.took_s or (known.changes == self._board.changes and age_s < KEPT_S):
                    return known.overview
            began_s, changes, index = time.thread_time(), self._board.changes, self._context.replica.applied_index
            overview = await self._make(project, board)
            if len(self._kept) > PROJECTS_MAX:
                self._kept.clear()
            self._kept[project] = _Kept(overview, index, changes, now_s, time.thread_time() - began_s)
            return overview

    async def _make(self, project: str | None, board: Board) -> Overview:
        rows = [row for row in board.values() if project in (None, row.project)]
        now_ms = self._context.now_ms()
        troubled = [row for row in rows if row.state in ATTENTION]
        troubled.sort(key=lambda row: (URGENCY[row.state], -row.failures, row.name))
        troubles = [await self._trouble(row) for row in troubled[:ATTENTION_MAX]]
        blocked = [trouble for row in self._waiting(rows) if (trouble := self._blocked(row)) is not None]
        scheduled = [row for row in rows if row.schedule is not None and row.schedule.next_ms is not None]
        return Overview(
            Counter(row.state for row in rows),
            sum(row.recently_failed for row in rows),
            [*troubles, *blocked][:ATTENTION_MAX],
            len(troubled) + len(blocked),
            await self._steps(scheduled, project, now_ms),
            self._running(project, board),
            heapq.nsmallest(LISTED_MAX, scheduled, key=_next_ms),
            await self._failures(project, now_ms, board),
        )

    # -- what needs attention ----------------------------------------------------------------------------------------

    async def _trouble(self, row: JobRow) -> Trouble:
        if row.state is JobState.LATE:
            return self._late(row)
        failed = [run for run in row.runs if run.state in RUN_FAILED]
        if not row.failures or not failed:
            status = row.schedule
            assert status is not None  # no run can be made of the job
            return Trouble(row, row.state, None, "", status.message, status.since_ms)
        since_ms = failed[-min(row.failures, len(failed))].scheduled_at_ms
        try:
            run = await self._failed_run(failed[-1])
        except Refusal as refusal:  # retention has deleted the run, or this agent does not have it yet
            return Trouble(row, row.state, None, "", refusal.message, since_ms, None, self._blocked_by(row))
        instance, why = cause(run)
        return Trouble(row, row.state, run, instance, why, since_ms, None, self._blocked_by(row))

    async def _failed_run(self, failed: RecentRun) -> Run:
        """Return a run with its instances. It is read once, because an ended run does not change."""
        key = failed.id, failed.finished_at_ms
        run = self._failed_runs.get(key)
        if run is None:
            run = await self._queries.run(failed.id)
            if len(self._failed_runs) >= RUNS_MAX:
                self._failed_runs.clear()
            self._failed_runs[key] = run
        return run

    def _late(self, row: JobRow) -> Trouble:
        """Explain a run that could have started, or a tick without a run."""
        late = next((run for run in row.runs if run.state == Progress.LATE), None)
        run = self._context.replica.table.rows.runs.get(late.id) if late is not None else None
        if run is None:
            due_ms = row.schedule.due_ms if row.schedule is not None else None
            return Trouble(row, row.state, None, "", "its tick has no run yet", due_ms, None, self._blocked_by(row))
        waits = next(each for each in explain(self._context.replica.table, run) if each.state not in INSTANCE_FINAL)
        until_ms = waits.until_ms or run.start_due_ms
        blocks = self._blocked_by(row)
        return Trouble(row, row.state, run, waits.instance, waits.why, run.scheduled_at_ms, until_ms, blocks)

    def _waiting(self, rows: Sequence[JobRow]) -> list[JobRow]:
        return list(islice((row for row in rows if row.state is JobState.WAITING), WAITING_MAX))

    def _blocked(self, row: JobRow) -> Trouble | None:
        """Return why a job waits if that will not end by itself, because what it waits for has failed."""
        table = self._context.replica.table
        for waiting in row.runs:
            run = table.rows.runs.get(waiting.id)
            if run is None or waiting.state != Progress.WAITING:
                continue
            for gate in explain_gates(table, run):
                if gate.state == "waiting" and any(awaited.state in RUN_FAILED for awaited in gate.awaited):
                    why = f"{gate.what} {gate.why}"
                    return Trouble(row, row.state, run, "", why, run.scheduled_at_ms, gate.until_ms)
        return None

    def _blocked_by(self, row: JobRow) -> tuple[str, ...]:
        table = self._context.replica.table
        waiting = (table.rows.runs[run_id] for run_id in table.awaiting.waiters_of_jobs([(row.project, row.name)]))
        return tuple(islice(dict.fromkeys(run.job for run in waiting), BLOCKED_MAX))

    # -- runs --------------------------------------------------------------------------------------------------------

    async def _steps(self, scheduled: Sequence[JobRow], project: str | None, now_ms: int) -> list[Step]:
        """Count the runs of the last day and the ticks of the next hours, by half hours."""
        now_step_ms = now_ms - now_ms % STEP_MS
        first_ms, last_ms = now_step_ms - PAST_MS, now_step_ms + AHEAD_MS
        steps = [Step(from_ms) for from_ms in range(first_ms, last_ms, STEP_MS)]
        for number, state, count in await self._counted(project, first_ms):
            if number < len(steps):
                steps[number].ended[state] = count
        listing, scope = self._context.replica.table.listing, () if project is None else (project,)
        for step in steps:
            if step.from_ms <= now_ms:
                step.unfinished = listing.count(*scope, since_ms=step.from_ms, until_ms=step.from_ms + STEP_MS)
        timetables = Counter(
            row.schedule.timetable
            for row in scheduled
            if row.schedule is not None and row.schedule.timetable is not None
        )
        if len(self._planned) > 2 * len(timetables) + 100:
            self._planned.clear()
        missing = [timetable for timetable in timetables if (timetable, now_step_ms) not in self._planned]
        if missing:
            ahead_ms = [step.from_ms for step in steps if step.from_ms >= now_step_ms]
            found = await asyncio.to_thread(lambda: [_ticks_in(timetable, ahead_ms) for timetable in missing])
            self._planned |= {(timetable, now_step_ms): each for timetable, each in zip(missing, found, strict=True)}
        for timetable, jobs in timetables.items():
            for step, ticks in zip(reversed(steps), reversed(self._planned[timetable, now_step_ms]), strict=False):
                step.scheduled += jobs * ticks
        return steps

    async def _counted(self, project: str | None, since_ms: int) -> Counts:
        known = self._ended.get(project)
        if known is not None and known[1] == since_ms and time.monotonic() < known[0]:
            return known[2]
        replica = self._context.replica
        await replica.history_settled()  # these counts are used for a while
        began_s = time.monotonic()
        counts = await asyncio.to_thread(replica.history.counts, since_ms, STEP_MS, project)
        now_s = time.monotonic()
        self._ended = {key: each for key, each in self._ended.items() if each[1] == since_ms}
        self._ended[project] = now_s + min(KEPT_S, SHARE * (now_s - began_s)), since_ms, counts
        return counts

    def _running(self, project: str | None, board: Board) -> list[tuple[Run, int | None]]:
        table, scope = self._context.replica.table, () if project is None else (project,)
        run_ids = islice(table.listing.newest(*scope, state=RunState.RUNNING.value), LISTED_MAX)
        runs = [table.rows.runs[run_id] for run_id in run_ids]
        rows = [board.get((run.project, run.job)) for run in runs]
        return [(run, row.median_ms if row is not None else None) for run, row in zip(runs, rows, strict=True)]

    async def _failures(self, project: str | None, now_ms: int, board: Board) -> list[FailedJob]:
        """Return the failures of the last day by job, the newest first."""
        selection = RunFilter(project=project, state=RunState.FAILED.value, since_ms=now_ms - PAST_MS)
        runs = (await self._queries.page(selection, FAILURES_MAX)).runs
        by_job: dict[tuple[str, str], list[Run]] = {}
        for run in runs:
            by_job.setdefault((run.project, run.job), []).append(run)
        found = []
        for key, failed in islice(by_job.items(), LISTED_MAX):
            row = board.get(key)
            recovered = row is not None and row.state not in ATTENTION
            found.append(FailedJob(failed[0], len(failed), cause(failed[0])[1], recovered))
        return found


def first_failed(run: Run) -> Instance | None:
    """Return the first instance that has failed. For a task with `for_each`, that is its first failed item."""
    failed = [one for one in run.instances if one.state is InstanceState.FAILED and not one.dropped]
    if not failed:
        return None
    return next((one for one in failed if one.plan.item_of == failed[0].plan.name), failed[0])


def cause(run: Run) -> tuple[str, str]:
    """Return the instance because of which a run has failed, and what happened; ("", "") if nothing has failed."""
    failed = first_failed(run)
    if failed is not None:
        return failed.plan.name, _which_item(run, failed) + _how(failed)
    shut_by = run.shut_by
    if shut_by is not None:
        return "", f"{shut_by.plan.kind} dependency: {shut_by.message or shut_by.state}"
    return "", run.reason or ""


def _which_item(run: Run, failed: Instance) -> str:
    """Return the value of a failed item and how many others have failed; "" for another instance."""
    task = failed.plan.item_of
    if not task:
        return ""
    value = msgspec.json.decode(failed.plan.item)
    text = value if isinstance(value, str) and value else failed.plan.item
    shown = text if len(text) <= VALUE_MAX else f"{text[: VALUE_MAX - 1]}…"
    items = (one for one in run.instances if one.plan.item_of == task and not one.dropped)
    others = sum(one.state is InstanceState.FAILED for one in items) - 1
    return f"for {shown} and {others} more: " if others else f"for {shown}: "


def _how(instance: Instance) -> str:
    last = instance.last
    what = (instance.reason or "failed").replace("_", " ")
    if last is not None and last.exit_code is not None and instance.reason == "exit_code":
        what = f"exit code {last.exit_code}"
    return f"{what}: {instance.message}" if instance.message and instance.message != what else what


def _next_ms(row: JobRow) -> tuple[int, str]:
    assert row.schedule is not None
    assert row.schedule.next_ms is not None
    return row.schedule.next_ms, row.name


def _ticks_in(timetable: Timetable, steps_ms: Sequence[int]) -> tuple[int, ...]:
    """Return the number of ticks in each step."""
    try:
        schedule = schedule_of(timetable.interval, timetable.location, timetable.start_date)
        return tuple(schedule.count(moment(from_ms), moment(from_ms + STEP_MS - 1)) for from_ms in steps_ms)
    except ValueError:  # this host does not know the time zone
        return (0,) * len(steps_ms)
