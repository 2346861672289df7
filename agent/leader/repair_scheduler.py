"""The scheduler of repairs: the leader proposes the next tick of each job as soon as the work above it has ended.

As with replays, the rows have all the state. The next leader continues from their cursors.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterator
from itertools import islice
from typing import Final, Protocol

from msgspec.structs import replace

from agent.errors import Refusal
from agent.leader.replay_scheduler import ticks_after
from agent.leader.timelines import previous_ms
from agent.replication.replica import Replica
from agent.runtable.commands import Inheritance, RepairTick
from agent.runtable.rows.gate_rows import GatePlan
from agent.runtable.rows.replay_rows import Replay, ReplayJob
from agent.runtable.runs.namespace_room import room_of_replayed
from agent.runtable.runs.repair_ticks import RepairedTick, Step, decide_tick, free_places
from agent.runtable.table import Table
from agent.store.errors import BlobError

log = logging.getLogger(__name__)

PROPOSALS_MAX: Final = 100  # of one repair in one step
PAUSE_S: Final = 0.01  # after a step without effect, and PAUSE_PER_JOB_S more for each job that it looked at
PAUSE_PER_JOB_S: Final = 0.0002
AGAIN_S: Final = 5.0  # until the next try after an error, if the table does not change
EXPECTED: Final = frozenset({"ok", "stale"})

Place = tuple[str, int]  # a replay, and the position of a job in it


class TickSource(Protocol):
    """What the runs of a repair need from bundles and from the history. Its methods can raise Refusal and BlobError."""

    async def gates(self, job: ReplayJob, tick_ms: int) -> tuple[GatePlan, ...]:
        """Return what the run of a tick waits for."""

    async def inheritance(self, job: ReplayJob, tick_ms: int, gates: tuple[GatePlan, ...]) -> Inheritance:
        """Return what the run of a tick takes from the earlier one."""


async def run_repairs(replica: Replica, source: TickSource, examine: Callable[[], Awaitable[None]]) -> None:
    """Propose the ticks of repairs while this agent leads. Ends when cancelled.

    examine: finds the ticks that the latest results have made stale.
    """
    planner = RepairPlanner(source)

    def has_work() -> bool:
        return replica.leads and bool(replica.table.replaying.repairs)

    while True:
        changed, term = replica.changed_if(has_work), replica.term
        if not has_work():
            planner = RepairPlanner(source)
            await asyncio.shield(changed)
            continue
        await examine()
        commands = await planner.proposals(replica.table, replica.clock.now_ms())
        if not any(await asyncio.gather(*(_propose(replica, command, term) for command in commands))):
            await asyncio.sleep(PAUSE_S + planner.looked * PAUSE_PER_JOB_S)
            await asyncio.wait([changed], timeout=AGAIN_S)


async def _propose(replica: Replica, command: RepairTick, term: int) -> bool:
    try:
        code = (await replica.propose_in_term(command, term)).code
    except Refusal as refusal:
        code = refusal.code
    if code not in EXPECTED:
        log.warning("a repair's tick was not accepted", extra={"replay": command.replay_id, "code": code})
        await asyncio.sleep(1)
    return code == "ok"


class RepairPlanner:
    """The computation of the next proposals. It remembers the next tick of each job, which may be lost without harm.

    Attributes:
        looked: how many jobs the last step has looked at.
    """

    def __init__(self, source: TickSource) -> None:
        self._source = source
        self._next: dict[Place, RepairTick] = {}
        self._job_changes = 0  # of the table, when `_next` was last emptied
        self._again_ms: dict[Place, int] = {}
        self.looked = 0

    async def proposals(self, table: Table, now_ms: int) -> list[RepairTick]:
        """Return what to propose now, at most one tick of each job. Proposing it twice is harmless."""
        going, self.looked = table.replaying.repairs, 0
        if self._job_changes != table.job_changes:  # an awaited job may have another name, or other ticks
            self._next, self._job_changes = {}, table.job_changes
        self._next = {place: command for place, command in self._next.items() if place[0] in going}
        self._again_ms = {place: at_ms for place, at_ms in self._again_ms.items() if at_ms > now_ms}
        repairs = {replay.parts: replay for replay in (table.rows.replays[replay_id] for replay_id in going)}
        return [command for replay in repairs.values() for command in await self._of_repair(table, replay, now_ms)]

    async def _of_repair(self, table: Table, repair: Replay, now_ms: int) -> list[RepairTick]:
        """Return the proposals of one repair. A run that would only wait gets a place that no other one needs."""
        free = free_places(table, repair)
        found: list[RepairTick] = []
        waiting: list[RepairTick] = []
        for place in _unfinished(table, repair):
            if free <= 0 or len(found) == PROPOSALS_MAX:
                break
            self.looked += 1
            if self.looked % PROPOSALS_MAX == 0:
                await asyncio.sleep(0)
            step, command = await self._step(table, place, now_ms, may_wait=len(waiting) < free)
            if command is not None:
                (waiting if step is Step.RUN_TO_WAIT else found).append(command)
                free -= step is Step.RUN
        return [*found, *waiting[: max(0, free)]]

    async def _step(self, table: Table, place: Place, now_ms: int, *, may_wait: bool) -> tuple[Step, RepairTick | None]:
        replay = table.rows.replays.get(place[0])
        if replay is None or place in self._again_ms:
            return Step.WAIT, None
        try:
            command = await self._next_tick(table, replay, place[1])
            if command.tick_ms is None:
                return Step.PASS, replace(command, time_ms=now_ms)
            step = decide_tick(
                table, replay, RepairedTick(place[1], command.tick_ms, command.gates, command.previous_ms)
            )
            if step is Step.WAIT or (step is Step.RUN_TO_WAIT and not may_wait):
                return Step.WAIT, None
            if step in {Step.RUN, Step.RUN_TO_WAIT}:
                if not room_of_replayed(table, replay, place[1]):
                    return Step.WAIT, None
                earlier = await self._source.inheritance(replay.plan.jobs[place[1]], command.tick_ms, command.gates)
                command = replace(command, earlier=earlier)
        except (Refusal, BlobError, ValueError) as error:  # the other jobs go on
            log.warning("a repair's next tick is not known", extra={"replay": replay.id, "error": str(error)})
            self._again_ms[place] = now_ms + round(AGAIN_S * 1000)
            return Step.WAIT, None
        return step, replace(command, time_ms=now_ms)

    async def _next_tick(self, table: Table, replay: Replay, position: int) -> RepairTick:
        job, cursor = replay.plan.jobs[position], replay.progress[position].cursor
        known = self._next.get((replay.id, position))
        if known is None or (known.round, known.cursor) != (replay.round, cursor):
            ticks = list(islice(ticks_after(replay.plan, position, cursor), 2))
            known = RepairTick(0, replay.id, position, replay.round, cursor, None, done=len(ticks) < 2)
            if ticks:
                gates, before_ms = (
                    await self._source.gates(job, ticks[0]),
                    previous_ms(table, job.project, job.job, ticks[0]),
                )
                known = replace(known, tick_ms=ticks[0], gates=gates, previous_ms=before_ms)
            self._next[replay.id, position] = known
        return known


def _unfinished(table: Table, repair: Replay) -> Iterator[Place]:
    """Yield the jobs of a repair that have ticks left, each after those that it depends on."""
    for part in repair.parts:
        if part in table.replaying.repairs:
            progress = table.rows.replays[part].progress
            yield from ((part, position) for position, each in enumerate(progress) if not each.exhausted)
