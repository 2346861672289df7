"""The reconciler of repairs: after each change the leader compares their goals with the table, and starts ticks.

It predicts nothing, and visits a job only when something has changed for it. What it remembers between two passes only
saves time, so the next leader continues from the rows.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Final, NamedTuple

from agent.days.reconciler.agenda import Agenda, Limit, Wait
from agent.days.reconciler.batching import Batcher
from agent.days.reconciler.changes import Changes
from agent.days.reconciler.goal_ticks import NoStart, TickInputs, TickSource, judge
from agent.days.reconciler.goals import Goal, Part
from agent.days.reconciler.headway import Headway, Reading, Stock, readings_of
from agent.days.reconciler.passes import Command, Pass, replays_of_repairs
from agent.days.reconciler.watermarks import awaits_ticks
from agent.errors import Refusal
from agent.leader.schedules.timelines import previous_ms
from agent.replication.replica import Replica
from agent.runtable import codec
from agent.runtable.commands import EndRepairPart, StartRepairBatch, StartRepairTick
from agent.runtable.indexes.dependencies import JobKey, in_order, reached
from agent.runtable.rows.model import NEVER
from agent.runtable.rows.replay_rows import Replay, ReplayJob
from agent.runtable.rows.tick_rows import FOR_EVER, RANGES_MAX
from agent.runtable.runs.repair_ticks import UNRECORDED, terms_of
from agent.runtable.runs.tick_waits import is_to_come
from agent.runtable.table import Table
from agent.runtable.ticks.claims import claimed_runs
from agent.runtable.ticks.replay_ticks import has_had_run
from agent.runtable.ticks.tick_record import state_of
from agent.store.errors import BlobError
from agent.util.pacing import in_slices
from agent.util.time_sets import union

log = logging.getLogger("agent.leader.repairs.reconciler")

PROPOSALS_MAX: Final = 200  # of one pass
PAUSE_S: Final = 0.01  # after a pass without effect, and PAUSE_PER_JOB_S more for each job that it has visited
PAUSE_PER_JOB_S: Final = 0.0001
AGAIN_MS: Final = 10_000  # until the next pass if the table does not change, and until the next try after an error
QUIET_MS: Final = 5000  # before blocked ticks are given up, because a schedule above them pauses between two runs
GUARD_MS: Final = 60_000  # from one pass over all jobs to the next
GUARD_JOBS: Final = 100  # with more jobs that time grows, so the guard takes the same share of it at any size


async def run_repairs(
    replica: Replica, source: TickSource, examine: Callable[[], Awaitable[int]], stock: Callable[[], Stock] = Stock
) -> None:
    """Start the ticks of all repairs and backfills while this agent leads. Ends when cancelled.

    Args:
        examine: brings the stale ticks up to date, and returns the number of the last result that they reflect.
        stock: returns the large values on this agent's disk.
    """
    reconciler = Reconciler(source, stock)

    def has_work() -> bool:
        """Return whether this agent leads, a repair has ticks left, and no agent's release is too old to start runs."""
        return replica.leads and bool(replica.table.replaying.repairs) and replica.is_recent

    while True:
        changed = replica.changed_if(has_work)
        term = replica.term
        if not has_work():
            reconciler = Reconciler(source, stock)  # drops what it remembers
            await asyncio.shield(changed)
            continue

        examined = await examine()
        commands = await reconciler.proposals(replica.table, replica.clock.now_ms(), examined)
        accepted = await asyncio.gather(*(_propose(replica, command, term) for command in commands))
        if any(accepted):  # the table has changed, so more ticks may be ready at once
            continue
        await asyncio.sleep(PAUSE_S + reconciler.visited * PAUSE_PER_JOB_S)
        await asyncio.wait([changed], timeout=reconciler.rest_ms(replica.clock.now_ms()) / 1000)


async def _propose(replica: Replica, command: Command, term: int) -> bool:
    """Propose a command as the leader of a term, and return whether the run table has accepted it."""
    try:
        applied = await replica.propose_in_term(command, term)
        code = applied.code
    except Refusal as refusal:
        code = refusal.code
    if code not in {"ok", "stale"}:  # "stale" only means that the table has changed since the pass
        log.warning("a repair's tick was not accepted", extra={"replay": command.replay_id, "code": code})
        await asyncio.sleep(1)
    return code == "ok"


class _Front(NamedTuple):
    """How far a job has come in its repairs. FOR_EVER stands for no such tick.

    Attributes:
        next_ms: its first planned tick that starts in this pass, or still waits.
        moving_ms: its first tick with work that will proceed by itself. Downstream jobs wait from there on.
        wait: the shared limit for which its next tick waits.
        readings: how far it has come in reading large values.
    """

    next_ms: int
    moving_ms: int
    wait: Wait | None = None
    readings: Sequence[Reading] = ()


class _Visit(NamedTuple):
    """What the last visit of a job has found.

    Attributes:
        above_ms: the earliest tick with moving work in any job above it.
        next_ms: as in `_Front`.
        alarm_ms: when it must be visited again, even if nothing changes.
    """

    above_ms: int
    next_ms: int
    alarm_ms: int | None


class Reconciler:
    """The computation of the next commands of all repairs.

    Attributes:
        visited: the number of visits in the last call of `proposals`.
        missed: how often the guard has found a job that should have been woken. Each one is a defect.
    """

    def __init__(self, source: TickSource, stock: Callable[[], Stock] = Stock) -> None:
        self.visited = 0
        self.missed = 0
        self._source = source
        self._stock = stock
        self._changes = Changes()
        self._goals: dict[JobKey, Goal] = {}
        # What the graph of jobs was read from.
        self._job_changes = -1
        self._repairs_in_graph: set[str] = set()
        # What the passes have found since a job last changed.
        self._agenda = Agenda()
        self._headway = Headway()
        self._visits: dict[JobKey, _Visit] = {}
        self._watermarks: dict[JobKey, int] = {}
        self._rebuilds: set[JobKey] = set()  # the jobs that need only their latest tick
        self._filling: set[JobKey] = set()  # the jobs whose next batch waits for the inputs of its later ticks
        self._last_plan_ms = NEVER
        self._surveyed: tuple[set[str], int] | None = None  # the repairs and the number of producers
        self._guarded_ms: int | None = None  # when a pass last had all jobs

    def rest_ms(self, now_ms: int) -> int:
        """Return how long the next pass can wait if the table does not change."""
        alarm_ms = self._agenda.next_alarm_ms
        return AGAIN_MS if alarm_ms is None else max(0, min(AGAIN_MS, alarm_ms - now_ms))

    async def proposals(self, table: Table, now_ms: int, examined: int) -> list[Command]:
        """Return the commands that start ticks or end parts of repairs now. Proposing them twice is harmless.

        A pass holds back a producer of large values by what the previous pass saw of its readers. If nothing starts
        for that reason, a second pass has current figures. A third one starts the producer anyway, to avoid a deadlock.

        `examined` is the number of the last queued result that the stale ticks reflect.
        """
        self.visited = 0
        for breaks_deadlock in (False, False, True):
            current = await self._begin_pass(table, now_ms, examined, breaks_deadlock=breaks_deadlock)
            await self._visit_jobs(current)
            has_held = current.is_survey or self._agenda.has_line(Limit.VALUES)
            if current.commands or not has_held:
                break
        return current.commands

    # -- waking --------------------------------------------------------------------------------------------------------

    async def _begin_pass(self, table: Table, now_ms: int, examined: int, *, breaks_deadlock: bool) -> Pass:
        """Wake the jobs for which something has changed since the last pass, and return a new pass."""
        while self._is_graph_outdated(table):
            await self._read_graph(table)
        agenda = self._agenda

        for producer in self._headway.restock(self._stock()):
            self._wake_for_size(producer)
        current = Pass(table, now_ms, examined, self._headway, breaks_deadlock=breaks_deadlock)
        current.is_survey = self._needs_survey(current)

        changed = self._changes.take(table, current.moving)
        if changed is None:
            agenda.wake(agenda.upstreams)
        else:
            self._wake_for_changes(changed)
        self._wake_for_plan(current.last_plan_ms)
        agenda.ring_alarms(now_ms)
        return current

    def _needs_survey(self, current: Pass) -> bool:
        """Return whether the readers of large values are unknown, because a repair or a producer is new."""
        known = self._surveyed
        self._surveyed = (set(current.repairs), self._headway.producer_count)
        return self._headway.producer_count > 0 and self._surveyed != known

    def _wake_for_changes(self, changed: Iterable[JobKey]) -> None:
        """Wake the jobs that have changed in the table, and the neighbours whose last visit has relied on them."""
        for key in changed:
            self._agenda.wake([key])
            self._wake_judged_readers(key)
            self._wake_held(self._headway.producers_of(key))  # the runs of a reader count for their lead

    def _wake_judged_readers(self, key: JobKey) -> None:
        """Wake the readers of a job that have a tick which was blocked, needed no run, or waits for its batch."""
        for reader in self._agenda.readers.get(key, ()):
            goal = self._goals.get(reader)
            if goal is not None and (goal.verdicts or reader in self._filling):
                self._agenda.wake([reader])

    def _wake_held(self, producers: Iterable[JobKey]) -> None:
        """Wake those of some producers of large values that wait for their readers."""
        self._agenda.wake(key for key in producers if self._agenda.waits_for(key, Limit.VALUES))

    def _wake_for_size(self, key: JobKey) -> None:
        """Wake a job whose values have another size now, and its readers."""
        self._agenda.wake([key, *self._agenda.readers.get(key, ())])

    def _wake_for_plan(self, last_plan_ms: int) -> None:
        """Wake the rebuilds if another repair is the newest, because their watermarks depend on its time."""
        if last_plan_ms != self._last_plan_ms:
            self._last_plan_ms = last_plan_ms
            self._agenda.wake(self._rebuilds)

    def _wake_for_watermark(self, key: JobKey) -> None:
        """Wake the readers of a job for which its new watermark changes the earliest moving tick above them."""
        for reader in self._agenda.readers.get(key, ()):
            if not self._agenda.is_woken(reader) and self._above_ms(reader) != self._visits[reader].above_ms:
                self._agenda.wake([reader])

    # -- the graph -----------------------------------------------------------------------------------------------------

    def _is_graph_outdated(self, table: Table) -> bool:
        """Return whether a job has changed or a repair has begun since the graph was read."""
        if self._job_changes != table.job_changes:
            return True
        return not self._repairs_in_graph.issuperset(table.replaying.repairs)

    async def _read_graph(self, table: Table) -> None:
        """Read the dependencies of all jobs in repairs. If jobs change meanwhile, call it again."""
        if self._job_changes != table.job_changes:  # an awaited job may have another name, or other ticks
            self._forget_findings()
        # Another change of a job, or a repair that is not among these, makes the result outdated.
        self._job_changes = table.job_changes
        self._repairs_in_graph = set(table.replaying.repairs)

        queue: list[JobKey] = []
        for replay in replays_of_repairs(table):
            queue += [(job.project, job.job) for job in replay.plan.jobs]
        found: dict[JobKey, list[JobKey]] = {}
        async for key in in_slices(queue):  # grows in the loop
            if key not in found:
                found[key] = self._source.upstreams(key)
                queue += found[key]

        if self._job_changes != table.job_changes:  # old and new dependencies together could form a cycle
            return
        for key in self._agenda.upstreams.keys() - found.keys():
            self._set_readings(key, ())
            self._rebuilds.discard(key)
            self._visits.pop(key, None)
            self._watermarks.pop(key, None)
        upstream_first = in_order(found.__getitem__, found)
        self._agenda.set_jobs({key: found[key] for key in upstream_first})
        self._goals = {key: goal for key, goal in self._goals.items() if key in found}

    def _forget_findings(self) -> None:
        """Forget all that depends on the specs of jobs. The next pass then visits every job."""
        for goal in self._goals.values():
            goal.inputs = {}  # what its ticks read and wait for
            goal.verdicts = {}  # and why they did not start
        self._agenda = Agenda()
        self._headway = Headway()
        self._visits = {}
        self._watermarks = {}
        self._rebuilds = set()
        self._surveyed = None

    # -- visits --------------------------------------------------------------------------------------------------------

    async def _visit_jobs(self, current: Pass) -> None:
        """Collect the commands of a pass from the woken jobs, upstream jobs first. The guard's pass has all jobs."""
        is_guard = self._is_guard_due(current.now_ms)
        async for key, is_woken in in_slices(self._agenda.visits(current.room_of, of_all_jobs=is_guard)):
            await self._visit(current, key, is_woken=is_woken)
            if len(current.commands) >= PROPOSALS_MAX:  # the next pass handles the rest
                return
        if is_guard:
            self._guarded_ms = current.now_ms

    def _is_guard_due(self, now_ms: int) -> bool:
        """Return whether it is time for a pass over all jobs. It also is after the clock was set back."""
        if self._guarded_ms is None:
            return True
        interval_ms = GUARD_MS * max(1, len(self._agenda.upstreams) / GUARD_JOBS)
        return not 0 <= now_ms - self._guarded_ms < interval_ms

    async def _visit(self, current: Pass, key: JobKey, *, is_woken: bool) -> None:
        """Add the commands of one job to a pass, and record what the job waits for."""
        self.visited += 1
        self._filling.discard(key)
        commands_before = len(current.commands)
        above_ms = self._above_ms(key)
        front = _Front(FOR_EVER, current.moving.earliest_ms(key))
        parts = current.parts_of(key)
        if parts:  # a repair has ticks of this job left
            front = await self._reconcile(current, key, parts, above_ms, front.moving_ms)
        else:
            self._goals.pop(key, None)

        visit = _Visit(above_ms, front.next_ms, self._alarm_ms(key, current.now_ms))
        has_commands = len(current.commands) > commands_before
        watermark_ms = self._watermark_ms(current, key, parts, min(above_ms, front.moving_ms))
        has_new_watermark = self._set_watermark(key, watermark_ms)
        has_new_readings = self._set_readings(key, front.readings)
        has_news = any((has_commands, has_new_watermark, has_new_readings, visit != self._visits.get(key)))
        if not is_woken:
            if not has_news:  # it keeps its wait, so the guard hides no missing wake-up
                return
            self._count_missed(current, key)
        self._visits[key] = visit
        self._agenda.set_wait(key, front.wait)
        if self._agenda.waits_for(key, Limit.VALUES):  # batches below it must stop waiting for its later ticks
            self._agenda.wake(self._filling)
        self._agenda.set_alarm(key, visit.alarm_ms)
        if has_commands:  # the table can refuse them without any change
            self._agenda.wake([key])

    def _count_missed(self, current: Pass, key: JobKey) -> None:
        """Report a job for which the guard has found news, unless these can have come during its pass."""
        if current.table.rows.index == current.index:
            self.missed += 1
            details = {"job": "/".join(key), "count": self.missed}
            log.error("a repair was delayed, because a change did not wake its job; report this bug", extra=details)

    def _above_ms(self, key: JobKey) -> int:
        """Return the earliest tick with moving work in any job above a job."""
        return min(map(self._watermarks.__getitem__, self._agenda.upstreams[key]), default=FOR_EVER)

    def _watermark_ms(self, current: Pass, key: JobKey, parts: dict[Part, Replay], moving_ms: int) -> int:
        """Return the tick from which the readers of a job wait. `moving_ms` is the first moving one in or above it."""
        if not _needs_latest(current.table, key, parts):
            self._rebuilds.discard(key)
            return moving_ms
        self._rebuilds.add(key)
        was_due_at_plan = moving_ms <= current.last_plan_ms  # work on later ticks does not hold up the older days
        return NEVER if was_due_at_plan else moving_ms  # its next success replaces the data of all days

    def _set_watermark(self, key: JobKey, watermark_ms: int) -> bool:
        """Record the watermark of a job, and return whether it has changed."""
        if self._watermarks.get(key) == watermark_ms:
            return False
        self._watermarks[key] = watermark_ms
        self._wake_for_watermark(key)
        return True

    def _set_readings(self, key: JobKey, readings: Sequence[Reading]) -> bool:
        """Record how far a job has come in reading large values, and return whether that has changed."""
        had_values = self._headway.has_values(key)
        producers = self._headway.note(key, readings)
        self._wake_held(producers)
        if self._headway.has_values(key) != had_values:  # by the assumption that it passes on what it reads
            self._wake_for_size(key)
        return bool(producers)

    def _alarm_ms(self, key: JobKey, now_ms: int) -> int | None:
        """Return the next time at which a job tries again after an error, or gives up its blocked ticks."""
        goal = self._goals.get(key)
        if goal is None:
            return None
        times = [goal.failed_ms + AGAIN_MS]
        times += [since_ms + QUIET_MS for since_ms in goal.blocked_since_ms.values()]
        return min((at_ms for at_ms in times if at_ms > now_ms), default=None)

    # -- the ticks of a job --------------------------------------------------------------------------------------------

    async def _reconcile(
        self, current: Pass, key: JobKey, parts: dict[Part, Replay], above_ms: int, own_ms: int
    ) -> _Front:
        """Start the ready ticks of one job, and end its finished shares in repairs.

        Args:
            parts: the job's unfinished shares.
            above_ms: the earliest tick with moving work in any job above it.
            own_ms: the earliest tick with moving work in the job itself.

        Returns:
            How far the job has come. After an error its times are NEVER, so that all ticks below the job wait.
        """
        goal = await self._goal(current.table, key, parts)
        has_just_failed = current.now_ms < goal.failed_ms + AGAIN_MS
        if has_just_failed:
            return _Front(NEVER, NEVER)
        readings: Sequence[Reading] = ()
        try:
            front = await self._start_ticks(current, goal, parts, above_ms, own_ms)
            if above_ms != NEVER:  # else the job waits for all ticks above it, so these must not wait for the job
                readings = await self._readings(key, goal, parts, front)
        except (Refusal, BlobError, ValueError) as error:  # the other jobs go on
            log.warning("a repair's next tick is not known", extra={"job": "/".join(key), "error": str(error)})
            goal.failed_ms = current.now_ms
            return _Front(NEVER, NEVER)

        own_ms = front.moving_ms
        for part, replay in parts.items():
            job = replay.plan.jobs[part.position]
            _from_ms, last_planned_ms = job.stretches[-1]
            if front.next_ms <= last_planned_ms:  # a tick of this share starts now, or still waits
                goal.blocked_since_ms.pop(part, None)
            else:
                await _end_part(current, goal, part, job)
                # The end of a share releases the waiting runs that the repair has held back.
                own_ms = min(own_ms, _first_released_ms(current.table, replay, job))
        return _Front(front.next_ms, own_ms, front.wait, readings)

    async def _goal(self, table: Table, key: JobKey, parts: dict[Part, Replay]) -> Goal:
        """Return the planned ticks of a job, with what earlier passes have found out as far as it still holds."""
        goal = self._goals.get(key)
        if goal is None or goal.parts != list(parts):  # the job has entered or left a repair, or one was resumed
            goal = await Goal.of(parts)
            self._goals[key] = goal
        if goal.verdicts:
            goal.drop_outdated_verdicts(table, (key, *self._agenda.upstreams[key]))
        return goal

    async def _start_ticks(
        self, current: Pass, goal: Goal, parts: dict[Part, Replay], above_ms: int, own_ms: int
    ) -> _Front:
        """Start the planned ticks of a job, oldest first, until one has to wait. Return how far the job has come.

        `above_ms` and `own_ms` are the earliest ticks with moving work above the job, and in the job itself.
        """
        next_ms = FOR_EVER
        wait = None
        done = []
        batched: set[int] = set()
        async for tick_ms, part in in_slices(goal.pending):
            replay = parts[part]
            if has_had_run(current.table, replay, part.position, tick_ms):
                done.append((tick_ms, part))
                continue

            job = replay.plan.jobs[part.position]
            awaits_upstream = tick_ms >= above_ms
            if awaits_upstream or _awaits_own_past(job, tick_ms, own_ms):
                next_ms = min(next_ms, tick_ms)
                break
            if tick_ms in batched or (tick_ms, part) in goal.verdicts:  # it starts already, or gets no run
                continue

            verdict = await self._judge_if_ready(current, goal, part, replay, tick_ms, above_ms)
            if isinstance(verdict, NoStart):  # it needs no run, or is blocked
                goal.verdicts[tick_ms, part] = verdict
                continue

            # The tick starts now or soon, so the jobs below wait for it.
            next_ms = min(next_ms, tick_ms)
            own_ms = min(own_ms, tick_ms)
            if not isinstance(verdict, StartRepairTick | StartRepairBatch):
                wait = verdict
                break
            current.start(replay, verdict)
            if isinstance(verdict, StartRepairBatch):
                batched.update(tick.tick_ms for tick in verdict.ticks)

        for tick in done:
            del goal.pending[tick]
        return _Front(next_ms, own_ms, wait)

    async def _judge_if_ready(
        self, current: Pass, goal: Goal, part: Part, replay: Replay, tick_ms: int, above_ms: int
    ) -> StartRepairTick | StartRepairBatch | NoStart | Wait | None:
        """Return the command that starts a tick, the reason why it gets no run, or the shared limit that it waits for.

        None means that it waits for a run of its own job, or for an input.

        `above_ms` is the earliest upstream tick with moving work. That can be an input although it is later than the
        tick, as when a report at 02:00 reads the load at 03:00.
        """
        if current.is_job_full(replay, part.position):
            return None
        job = replay.plan.jobs[part.position]
        key = (job.project, job.job)
        upstreams = self._agenda.upstreams[key]
        if wait := current.wait_of(replay, part.position, tick_ms, goal.times, upstreams):
            return wait
        inputs = await self._inputs(goal, part, replay, tick_ms)
        if not inputs.are_settled(above_ms):
            return None
        if not goal.verdicts:  # note the rows for which the first one will hold
            goal.drop_outdated_verdicts(current.table, (key, *upstreams))
        verdict = await judge(current.table, replay, part.position, tick_ms, inputs, self._source)
        if job.batch_size == 1 or isinstance(verdict, NoStart):
            return verdict
        batcher = Batcher(current.table, self._source, goal, part, replay, above_ms)
        command = await batcher.extend(verdict, may_wait=not self._is_below_held_producer(key))
        if command is None:
            self._filling.add(key)
        return command

    def _is_below_held_producer(self, key: JobKey) -> bool:
        """Return whether a job above this one waits for the readers of its values, which may wait for this job."""
        agenda = self._agenda
        if not agenda.has_line(Limit.VALUES):
            return False
        above = reached(agenda.upstreams.__getitem__, key, len(agenda.upstreams))
        return any(agenda.waits_for(upstream, Limit.VALUES) for upstream in above)

    async def _inputs(self, goal: Goal, part: Part, replay: Replay, tick_ms: int) -> TickInputs:
        """Return what a planned tick reads and waits for. The specs of the jobs are loaded once for each part."""
        if part not in goal.inputs:
            job = replay.plan.jobs[part.position]
            is_backfill = terms_of(replay).backfill is not None
            goal.inputs[part] = await self._source.inputs_of(job, backfill=is_backfill)
        inputs_at = goal.inputs[part]
        return await inputs_at(tick_ms)

    async def _readings(self, key: JobKey, goal: Goal, parts: dict[Part, Replay], front: _Front) -> list[Reading]:
        """Return how far a reader of large values has come, so that the next pass keeps its producers close to it."""
        if front.next_ms == FOR_EVER:  # it has started all its ticks
            return []
        producers = set(filter(self._headway.has_values, self._agenda.upstreams[key]))
        if not producers:
            return []
        oldest_unfinished_ms = min(front.moving_ms, front.next_ms)
        oldest_planned_ms = max(goal.times[0], oldest_unfinished_ms)
        readings: list[Reading] = []
        for part, replay in parts.items():
            if replay.plan.jobs[part.position].batch_size > 1:  # it consumes no values
                continue
            inputs = await self._inputs(goal, part, replay, oldest_planned_ms)
            readings += readings_of(replay, part.position, front.next_ms, inputs.gates, producers)
        return readings


def _awaits_own_past(job: ReplayJob, tick_ms: int, moving_ms: int) -> bool:
    """Return whether `depends_on_past` lets a tick wait for its job's unfinished work on the tick `moving_ms`."""
    return tick_ms > moving_ms and codec.run_of(job).depends_on_past


def _needs_latest(table: Table, key: JobKey, parts: dict[Part, Replay]) -> bool:
    """Return whether each run of a job replaces all its data, by its present spec or by the plan of a repair.

    By its spec, it does with `needs_ticks: latest` (`supersedes`), or without a window (`whole_function`).
    """
    schedule = table.rows.schedules.get("/".join(key))
    if schedule is not None and (schedule.terms.supersedes or schedule.terms.whole_function):
        return True
    return any(part.position in terms_of(replay).latest for part, replay in parts.items())


async def _end_part(current: Pass, goal: Goal, part: Part, job: ReplayJob) -> None:
    """Add the command that ends a job's share in a repair, now that none of its ticks waits or can start.

    If ticks are blocked, that must have lasted for QUIET_MS, because a schedule above may be about to run their input.
    """
    blocked = goal.blocked_ticks(part)
    if blocked:
        since_ms = goal.blocked_since_ms.setdefault(part, current.now_ms)
        if current.now_ms < since_ms + QUIET_MS:
            return
    unrecorded = await _unrecorded_spans(current.table, job, blocked)
    command = EndRepairPart(current.now_ms, part.replay_id, part.position, part.round, len(blocked), unrecorded)
    current.commands.append(command)


def _first_released_ms(table: Table, replay: Replay, job: ReplayJob) -> int:
    """Return the earliest tick of a job whose waiting run begins once a repair stops holding it back, or FOR_EVER."""
    held_back = claimed_runs(table, replay, job)
    ready_ticks = [run.scheduled_at_ms for run in held_back if not awaits_ticks(run)]
    return min(ready_ticks, default=FOR_EVER)


async def _unrecorded_spans(table: Table, job: ReplayJob, blocked: list[int]) -> tuple[tuple[int, int], ...]:
    """Return the blocked ticks that would not show as missing, because they never had a run and none is to come.

    The run table gives them the state `blocked`. Successive ticks form one span (after, through). The result has only
    the newest spans, as many as a tick record can hold.
    """
    spans: list[tuple[int, int]] = []
    async for tick_ms in in_slices(blocked):
        tick = (job.project, job.job, tick_ms)
        if state_of(table, *tick) not in UNRECORDED or is_to_come(table, *tick):
            continue
        spans.append((previous_ms(table, *tick) or tick_ms - 1, tick_ms))
    spans_max = RANGES_MAX // 2  # the gap after each span takes a range too
    return union(spans)[-spans_max:]
