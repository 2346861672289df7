"""The reconciler of repairs: after each change the leader compares their goals with the table, and starts ticks.

It predicts nothing. What it remembers between two passes only saves time, so the next leader continues from the rows.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Final

from msgspec.structs import replace

from agent.errors import Refusal
from agent.leader.repairs.goal_ticks import InputsAt, NoStart, TickInputs, TickSource, judge
from agent.leader.repairs.headway import Headway, Stock
from agent.leader.repairs.watermarks import MovingWork, awaits_ticks
from agent.leader.replay_scheduler import ticks_after
from agent.leader.schedules.timelines import previous_ms
from agent.replication.replica import Replica
from agent.runtable import codec
from agent.runtable.commands import EndRepairPart, StartRepairTick
from agent.runtable.indexes.dependencies import JobKey, in_order
from agent.runtable.rows.model import NEVER
from agent.runtable.rows.replay_rows import Replay, ReplayJob
from agent.runtable.rows.tick_rows import FOR_EVER, RANGES_MAX
from agent.runtable.runs.namespace_room import room_of_replayed
from agent.runtable.runs.repair_ticks import UNRECORDED, free_places, terms_of
from agent.runtable.runs.tick_waits import is_to_come
from agent.runtable.table import Table
from agent.runtable.ticks.claims import claimed_runs
from agent.runtable.ticks.replay_ticks import has_had_run
from agent.runtable.ticks.tick_record import state_of
from agent.store.errors import BlobError
from agent.util.pacing import in_slices

log = logging.getLogger(__name__)

PROPOSALS_MAX: Final = 200  # of one pass
PAUSE_S: Final = 0.01  # after a pass without effect, and PAUSE_PER_JOB_S more for each of its jobs
PAUSE_PER_JOB_S: Final = 0.0001
AGAIN_MS: Final = 10_000  # until the next pass if the table does not change, and until the next try after an error
QUIET_MS: Final = 5000  # before blocked ticks are given up, because a schedule above them pauses between two runs

Command = StartRepairTick | EndRepairPart
Part = tuple[str, int, int]  # a replay, the position of a job in it, and its round


async def run_repairs(
    replica: Replica, source: TickSource, examine: Callable[[], Awaitable[int]], stock: Callable[[], Stock] = Stock
) -> None:
    """Reconcile the repairs while this agent leads. Ends when cancelled.

    examine: finds the ticks that results have made stale, and returns the number of the last result that it has seen.
    stock: returns the large values of this agent.
    """
    reconciler = Reconciler(source, stock)

    def has_work() -> bool:
        return replica.leads and bool(replica.table.replaying.repairs) and replica.is_recent

    while True:
        changed = replica.changed_if(has_work)
        term = replica.term
        if not has_work():
            reconciler = Reconciler(source, stock)
            await asyncio.shield(changed)
            continue
        examined = await examine()
        commands = await reconciler.proposals(replica.table, replica.clock.now_ms(), examined)
        if not any(await asyncio.gather(*(_propose(replica, command, term) for command in commands))):
            await asyncio.sleep(PAUSE_S + len(reconciler.upstreams) * PAUSE_PER_JOB_S)
            await asyncio.wait([changed], timeout=(QUIET_MS if reconciler.is_quiet else AGAIN_MS) / 1000)


async def _propose(replica: Replica, command: Command, term: int) -> bool:
    try:
        code = (await replica.propose_in_term(command, term)).code
    except Refusal as refusal:
        code = refusal.code
    if code not in {"ok", "stale"}:
        log.warning("a repair's tick was not accepted", extra={"replay": command.replay_id, "code": code})
        await asyncio.sleep(1)
    return code == "ok"


@dataclass(slots=True)
class _Goal:
    """The ticks of one job in all repairs.

    Attributes:
        ticks: those that have had no run, oldest first.
        times: of all its ticks, in order.
        judged: why ticks do not start. It holds while the job and its upstreams have the `rows` of that time.
        quiet_ms: since when a part has had only blocked ticks left.
        failed_ms: when a tick last could not be judged.
    """

    parts: list[Part]
    ticks: dict[tuple[int, Part], None]
    times: list[int]
    inputs: dict[Part, InputsAt] = field(default_factory=dict)
    judged: dict[tuple[int, Part], NoStart] = field(default_factory=dict)
    rows: list[object] = field(default_factory=list)
    quiet_ms: dict[Part, int] = field(default_factory=dict)
    failed_ms: int = NEVER


@dataclass(slots=True)
class _Pass:
    """One pass over all repairs.

    Attributes:
        free: by repair, how many more runs it may have.
        active: by job, the number of runs that repairs have made and that have not ended.
        is_surveyed: the pass before has known all its repairs and all producers of large values.
        insists: a repair without a run starts a producer although that is ahead of its readers.
        has_held: a producer has not started for that reason.
    """

    table: Table
    now_ms: int
    free: dict[str, int]
    active: Counter[JobKey]
    insists: bool
    headway: Headway
    is_surveyed: bool = False
    has_held: bool = False
    commands: list[Command] = field(default_factory=list)

    def has_room(self, replay: Replay, position: int) -> bool:
        """Return whether a repair may have one more run of a job."""
        job = replay.plan.jobs[position]
        if 0 < job.at_once <= self.active[job.project, job.job]:
            return False
        return self.free[replay.parts[0]] > 0 and bool(room_of_replayed(self.table, replay, position))

    def start(self, replay: Replay, command: StartRepairTick) -> None:
        """Add the start of a tick, which takes a place of its repair and of its job."""
        job = replay.plan.jobs[command.job]
        self.free[replay.parts[0]] -= 1
        self.active[job.project, job.job] += 1
        self.commands.append(replace(command, time_ms=self.now_ms))


class Reconciler:
    """The computation of the next commands of all repairs.

    Attributes:
        upstreams: of the jobs of the repairs and of all jobs above these, in the order of their dependencies.
    """

    def __init__(self, source: TickSource, stock: Callable[[], Stock] = Stock) -> None:
        self._source = source
        self._stock = stock
        self.upstreams: dict[JobKey, list[JobKey]] = {}
        self._goals: dict[JobKey, _Goal] = {}
        self._job_changes = -1  # of the table, when `upstreams` was made
        self._repairs: set[str] = set()  # whose jobs it has
        self._headway = Headway(Stock())  # of the last pass
        self._surveyed = set[str](), set[JobKey]()  # its repairs and producers

    async def proposals(self, table: Table, now_ms: int, examined: int) -> list[Command]:
        """Return what to propose now. Proposing it twice is harmless. examined: as in `MovingWork`."""
        for insists in (False, False, True):  # a pass holds producers by the readers' ticks of the pass before
            now = await self._pass(table, now_ms, examined, insists=insists)
            if now.commands or not now.has_held:
                break
        return now.commands

    async def _pass(self, table: Table, now_ms: int, examined: int, *, insists: bool) -> _Pass:
        while self._job_changes != table.job_changes or not self._repairs.issuperset(table.replaying.repairs):
            await self._read_graph(table)
        repairs = [table.rows.replays[replay_id] for replay_id in table.replaying.repairs]
        runs = map(table.rows.runs.__getitem__, table.replaying.of_repairs())
        stock = self._headway.stock = self._stock()
        free = {replay.parts[0]: free_places(table, replay) for replay in repairs}
        now = _Pass(table, now_ms, free, Counter((run.project, run.job) for run in runs), insists, Headway(stock))
        known = {*free}, {*stock.sizes}
        now.is_surveyed = known == self._surveyed
        self._surveyed = known
        planned_ms = max((replay.created_at_ms for replay in repairs), default=NEVER)
        moving = MovingWork(table, examined)
        watermarks = dict[JobKey, int]()
        async for key, above in in_slices(self.upstreams.items()):
            if len(now.commands) >= PROPOSALS_MAX:
                break
            above_ms = min(map(watermarks.__getitem__, above), default=FOR_EVER)
            own_ms = moving.earliest_ms(key)
            parts = _parts(now, key)
            watermarks[key] = min(above_ms, await self._reconcile(now, key, parts, above_ms, own_ms))
            if watermarks[key] <= planned_ms and _needs_latest(table, key, parts):
                watermarks[key] = NEVER  # a later success can stand for every earlier tick
        self._headway = now.headway
        return now

    @property
    def is_quiet(self) -> bool:
        """Whether a part is about to give up its blocked ticks."""
        return any(goal.quiet_ms for goal in self._goals.values())

    async def _read_graph(self, table: Table) -> None:
        """Read the dependencies. If jobs change meanwhile, the caller must repeat that."""
        if self._job_changes != table.job_changes:  # an awaited job may have another name, or other ticks
            for goal in self._goals.values():
                goal.inputs = {}
                goal.judged = {}
        self._job_changes = table.job_changes
        self._repairs = set(table.replaying.repairs)
        line = [(job.project, job.job) for one in table.replaying.repairs for job in table.rows.replays[one].plan.jobs]
        found: dict[JobKey, list[JobKey]] = {}
        async for key in in_slices(line):  # grows in the loop
            if key not in found:
                found[key] = self._source.upstreams(key)
                line += found[key]
        if self._job_changes == table.job_changes:  # else the edges could form a circle
            self.upstreams = {key: found[key] for key in in_order(found.__getitem__, found)}
            self._goals = {key: goal for key, goal in self._goals.items() if key in found}

    async def _reconcile(self, now: _Pass, key: JobKey, parts: dict[Part, Replay], above_ms: int, own_ms: int) -> int:
        """Start the ready ticks of a job, and end its finished parts. Return its earliest tick with moving work.

        above_ms, own_ms: the earliest ticks with moving work above the job, and in it.
        """
        if not parts:
            self._goals.pop(key, None)
            return own_ms
        goal = await self._goal(now.table, key, parts)
        if now.now_ms < goal.failed_ms + AGAIN_MS:
            return NEVER
        try:
            next_ms, own_ms = await self._start_ticks(now, goal, parts, above_ms, own_ms)
            has_next = above_ms != NEVER and next_ms != FOR_EVER  # with NEVER it waits for all ticks above it
            if has_next and any(map(now.headway.has_values, self.upstreams[key])):
                for part, replay in parts.items():
                    oldest = await self._inputs(goal, part, replay, max(goal.times[0], min(own_ms, next_ms)))
                    now.headway.note(replay, part[1], next_ms, oldest.gates)
        except (Refusal, BlobError, ValueError) as error:  # the other jobs go on
            log.warning("a repair's next tick is not known", extra={"job": "/".join(key), "error": str(error)})
            goal.failed_ms = now.now_ms
            return NEVER
        for part, replay in parts.items():
            if next_ms <= replay.plan.jobs[part[1]].stretches[-1][1]:
                goal.quiet_ms.pop(part, None)
            else:
                own_ms = min(own_ms, await _end_part(now, goal, part, replay))
        return own_ms

    async def _goal(self, table: Table, key: JobKey, parts: dict[Part, Replay]) -> _Goal:
        """Return what is remembered of a job, as far as it is still true."""
        goal = self._goals.get(key)
        if goal is None or goal.parts != list(parts):
            ticks = []
            for part, replay in parts.items():
                ahead = ticks_after(replay.plan, part[1], replay.progress[part[1]].cursor)  # 0.21.0 has moved cursors
                ticks += [(tick_ms, part) async for tick_ms in in_slices(ahead)]
            goal = self._goals[key] = _Goal(
                list(parts), dict.fromkeys(sorted(ticks)), sorted(at for at, _part in ticks)
            )
        names = ["/".join(each) for each in (key, *self.upstreams[key])]
        rows: list[object] = [*map(table.rows.records.get, names), *map(table.rows.schedules.get, names)]
        if rows != goal.rows:
            goal.rows = rows
            goal.judged = {}
        return goal

    async def _start_ticks(
        self, now: _Pass, goal: _Goal, parts: dict[Part, Replay], above_ms: int, own_ms: int
    ) -> tuple[int, int]:
        """Start ticks, oldest first. Return the first tick that waits or starts, and the first with moving work."""
        next_ms = FOR_EVER
        done = []
        async for tick_ms, part in in_slices(goal.ticks):
            replay = parts[part]
            position = part[1]
            if has_had_run(now.table, replay, position, tick_ms):
                done.append((tick_ms, part))
                continue
            if tick_ms >= above_ms or (tick_ms > own_ms and codec.run_of(replay.plan.jobs[position]).depends_on_past):
                next_ms = min(next_ms, tick_ms)
                break
            if (tick_ms, part) in goal.judged:
                continue
            if not now.has_room(replay, position) or self._holds(now, goal, replay, position, tick_ms):
                next_ms = min(next_ms, tick_ms)
                own_ms = min(own_ms, tick_ms)
                break
            above = await self._inputs(goal, part, replay, tick_ms)
            if any(read.until_ms >= above_ms for read in above.reads):  # an input is due after the tick
                next_ms = min(next_ms, tick_ms)
                own_ms = min(own_ms, tick_ms)
                break
            start = await judge(now.table, replay, position, tick_ms, above, self._source)
            if isinstance(start, NoStart):
                goal.judged[tick_ms, part] = start
            else:
                next_ms = min(next_ms, tick_ms)
                own_ms = min(own_ms, tick_ms)
                now.start(replay, start)
        for each in done:
            del goal.ticks[each]
        return next_ms, own_ms

    async def _inputs(self, goal: _Goal, part: Part, replay: Replay, tick_ms: int) -> TickInputs:
        if part not in goal.inputs:
            is_backfill = terms_of(replay).backfill is not None
            goal.inputs[part] = await self._source.inputs_of(replay.plan.jobs[part[1]], backfill=is_backfill)
        return await goal.inputs[part](tick_ms)

    def _holds(self, now: _Pass, goal: _Goal, replay: Replay, position: int, tick_ms: int) -> bool:
        """Return whether a producer of large values leaves its place to the jobs below it."""
        job = replay.plan.jobs[position]
        repair = replay.parts[0]
        parallel = replay.plan.parallel
        key = job.project, job.job
        if now.insists and now.free[repair] == parallel:
            return False
        if now.is_surveyed:
            holds = self._headway.holds(replay, key, goal.times, tick_ms, now.active)
        else:
            holds = any(map(now.headway.has_values, (key, *self.upstreams[key])))
        now.has_held |= holds
        return holds


def _parts(now: _Pass, key: JobKey) -> dict[Part, Replay]:
    """Return the unfinished parts that a job has in the repairs of a pass."""
    found = {}
    for replay_id, position in now.table.replaying.of_jobs.get(key, {}).items():
        replay = now.table.rows.replays[replay_id]
        if replay.parts[0] in now.free and not replay.progress[position].exhausted:
            found[replay_id, position, replay.round] = replay
    return found


def _needs_latest(table: Table, key: JobKey, parts: dict[Part, Replay]) -> bool:
    row = table.rows.schedules.get("/".join(key))
    if row is not None and (row.terms.supersedes or row.terms.whole_function):
        return True
    return any(position in terms_of(replay).latest for (_id, position, _round), replay in parts.items())


async def _end_part(now: _Pass, goal: _Goal, part: Part, replay: Replay) -> int:
    """End a part in which no tick waits or can start. Return the earliest tick whose run begins at that end."""
    job = replay.plan.jobs[part[1]]
    blocked = sorted(tick_ms for (tick_ms, of), why in goal.judged.items() if of == part and why is NoStart.BLOCKED)
    if not blocked or now.now_ms >= goal.quiet_ms.setdefault(part, now.now_ms) + QUIET_MS:
        now.commands.append(EndRepairPart(now.now_ms, *part, len(blocked), await _unrecorded(now.table, job, blocked)))
    released = claimed_runs(now.table, replay, job)
    return min((run.scheduled_at_ms for run in released if not awaits_ticks(run)), default=FOR_EVER)


async def _unrecorded(table: Table, job: ReplayJob, blocked: list[int]) -> tuple[tuple[int, int], ...]:
    """Return `EndRepairPart.unrecorded` for some blocked ticks: the newest spans, as far as a record holds them."""
    spans: list[tuple[int, int]] = []
    async for tick_ms in in_slices(blocked):
        tick = job.project, job.job, tick_ms
        if state_of(table, *tick) in UNRECORDED and not is_to_come(table, *tick):
            after_ms = previous_ms(table, *tick) or tick_ms - 1
            spans.append((spans.pop()[0] if spans and spans[-1][1] == after_ms else after_ms, tick_ms))
    return tuple(spans[-RANGES_MAX // 2 :])
