"""The scheduler of replays: the leader computes the next ticks of each replay and proposes them.

A replay's row has its schedules and its cursors, so no state is kept here. The next leader continues from the row. A
late proposal of the previous one meets another cursor and has no effect (`runtable/runs/replays.py`). Only replays
that can continue cost work (`Table.replaying`): those that wait for their runs, or have ended, are skipped.
"""

from __future__ import annotations

import asyncio
import logging
from bisect import bisect_left, bisect_right
from collections.abc import Awaitable, Callable, Iterator
from heapq import merge
from itertools import islice
from typing import Final

from agent.errors import Refusal
from agent.jobspec.timeline import Part, Timeline
from agent.jobspec.timing import schedules
from agent.leader.schedules.due_ticks import spec_of
from agent.leader.schedules.timelines import previous_ms
from agent.replication.replica import Replica
from agent.runtable.commands import ReplayTicks
from agent.runtable.rows.gate_rows import Gate, GatePlan, GateState
from agent.runtable.rows.replay_rows import Replay, ReplayPlan
from agent.runtable.runs.gates import verdict
from agent.runtable.runs.namespace_room import room_of_replayed
from agent.runtable.table import Table
from agent.runtable.ticks.replay_ticks import Tick, TickDecision, decide_tick, is_ahead
from agent.store.errors import BlobError
from agent.util.recent import Recent
from agent.util.timestamps import milliseconds, moment

log = logging.getLogger(__name__)

AT_ONCE: Final = 8  # replays in one step, to keep a step short
LOOK_MAX: Final = 100  # ticks per command, if some may be skipped
AWAITED_MAX: Final = 10_000  # ticks that the runs of one command wait for, without those of its first run (P12)
OBSTACLES_MAX: Final = 10_000  # remembered obstacles (P12)
REFUSED_WAIT_S: Final = 1.0  # before the next try if nothing was accepted
EXPECTED: Final = frozenset({"ok", "stale"})

Cursor = tuple[str, int, int, int | None]  # a replay, the index of a job in it, its round and cursor
GatesOf = Callable[[Replay, int, int], Awaitable[tuple[GatePlan, ...]]]


async def _none(_replay: Replay, _position: int, _tick_ms: int) -> tuple[GatePlan, ...]:
    return ()


async def run_replays(replica: Replica, gates_of: GatesOf = _none) -> None:
    """Propose ticks for replays while this agent leads. Ends when cancelled.

    gates_of: returns what the run of a tick waits for, given the index of its job in a replay. It may raise Refusal and
    BlobError.
    """
    planner = ReplayPlanner(gates_of)
    refused: set[str] = set()  # replays whose ticks were just refused; they do not delay others

    def has_work() -> bool:
        return replica.leads and bool(replica.table.replaying.ready)

    while True:
        changed = replica.changed_if(has_work)
        term = replica.term
        ready = (replay_id for replay_id in replica.table.replaying.ready if replay_id not in refused)
        chosen = list(islice(ready, AT_ONCE)) if replica.leads else []
        if chosen:
            results = await asyncio.gather(*(_propose(replica, planner, replay_id, term) for replay_id in chosen))
            refused |= {replay_id for replay_id, accepted in zip(chosen, results, strict=True) if not accepted}
        elif refused:
            await asyncio.sleep(REFUSED_WAIT_S)
            refused.clear()
        else:
            await asyncio.shield(changed)


async def _propose(replica: Replica, planner: ReplayPlanner, replay_id: str, term: int) -> bool:
    """Propose the next ticks of one replay. Returns whether they were accepted or nothing had to be done."""
    try:
        command = await planner.proposal(replica.table, replay_id, replica.clock.now_ms())
        if command is None:
            return False
        code = (await replica.propose_in_term(command, term)).code
    except (Refusal, BlobError) as error:
        log.warning("a replay's ticks were not accepted", extra={"replay": replay_id, "error": str(error)})
        return False
    if code not in EXPECTED:
        log.warning("a replay's run was not accepted", extra={"replay": replay_id, "code": code})
    return code in EXPECTED


class ReplayPlanner:
    """The computation of a replay's next proposal.

    For each job that has to wait, it remembers the cursor and the obstacle. So while the obstacle remains, the job
    costs one check instead of a computation of everything that its runs wait for. This memory may be lost without harm.
    """

    def __init__(self, gates_of: GatesOf = _none) -> None:
        """gates_of: see `run_replays`."""
        self._gates_of = gates_of
        self._obstacles = Recent[Cursor, Tick | GatePlan](OBSTACLES_MAX)

    async def proposal(self, table: Table, replay_id: str, now_ms: int) -> ReplayTicks | None:
        """Return what to propose now for a replay that can continue. Proposing it twice is harmless.

        It prefers the last job in the order that can continue, so that one day is finished before the next begins, as
        far as possible. A run that could not begin would only take a place, so it is created only if no other run can
        begin. None: the table has changed meanwhile.
        """
        replay = table.rows.replays.get(replay_id)
        if replay is None:
            return None
        positions = [position for position, progress in enumerate(replay.progress) if not progress.exhausted]
        for to_begin in (True, False):
            for position in reversed(positions):
                found = await self._next(table, replay, position, now_ms, to_begin=to_begin)
                if found is not None:
                    return found
        return None

    async def _next(
        self, table: Table, replay: Replay, position: int, now_ms: int, *, to_begin: bool
    ) -> ReplayTicks | None:
        """Return the next ticks of a job, as many as may run. None: there is an obstacle.

        to_begin: only ticks whose runs can begin at once.
        """
        cursor = replay.progress[position].cursor
        free = _free(table, replay, position, to_begin=to_begin)
        cursor_key = (replay.id, position, replay.round, cursor)
        earlier = self._obstacles.get(cursor_key)
        if earlier is not None and _remains(table, replay, earlier, to_begin=to_begin):
            return None
        ticks: dict[int, tuple[GatePlan, ...]] = {}
        awaited = 0
        done = True
        obstacle = None
        for tick_ms in ticks_after(replay.plan, position, cursor):
            gates = await self._gates_of(replay, position, tick_ms)
            awaited += sum(len(gate.ticks_ms) for gate in gates)
            found = decide_tick(table, replay, position, tick_ms, gates)
            obstacles = (gates if found.run else ()) if isinstance(found, TickDecision) else (found,)
            remaining = (each for each in obstacles if _remains(table, replay, each, to_begin=to_begin))
            obstacle = next(remaining, None)
            free -= isinstance(found, TickDecision) and found.run
            if obstacle is not None or free < 0 or len(ticks) == LOOK_MAX or (ticks and awaited > AWAITED_MAX):
                done = False
                break
            ticks[tick_ms] = gates
        if not (ticks or done):
            if obstacle is not None:
                self._obstacles.put(cursor_key, obstacle)
            return None
        job = replay.plan.jobs[position]
        previous = tuple(previous_ms(table, job.project, job.job, tick_ms) for tick_ms in ticks if table.rows.records)
        return ReplayTicks(
            now_ms, replay.id, position, replay.round, cursor, tuple(ticks), done, tuple(ticks.values()), previous
        )


def _free(table: Table, replay: Replay, position: int, *, to_begin: bool) -> int:
    """Return how many runs of a job may be created. to_begin: only as many as its own limit lets begin."""
    runs = table.replaying.runs(replay.id)
    job = replay.plan.jobs[position]
    free = int(min(replay.plan.parallel - len(runs), room_of_replayed(table, replay, position)))
    if not (to_begin and job.at_once):
        return free
    going = (table.rows.runs[run_id] for run_id in runs)
    return min(free, job.at_once - sum((run.project, run.job) == (job.project, job.job) for run in going))


def _remains(table: Table, replay: Replay, obstacle: Tick | GatePlan, *, to_begin: bool) -> bool:
    """Whether an obstacle remains: a tick that must come first, or, with to_begin, a gate that a run would wait for.

    An HTTP gate counts as waiting, because it was not polled yet.
    """
    if isinstance(obstacle, GatePlan):
        return to_begin and verdict(table, Gate(obstacle)) is GateState.WAITING
    return is_ahead(replay, obstacle)


def ticks_after(plan: ReplayPlan, position: int, cursor: int | None) -> Iterator[int]:
    """Yield the ticks of a replay's job after the cursor, in the replay's order, in milliseconds since the epoch.

    cursor: None means all ticks.
    """
    job = plan.jobs[position]
    timeline = Timeline(tuple(Part(spec_of(each), first_ms - 1, last_ms) for each, first_ms, last_ms in job.timetables))
    ordered_stretches = reversed(job.stretches) if plan.reverse else job.stretches
    for first_ms, last_ms in ordered_stretches:
        if cursor is not None:
            first_ms, last_ms = (
                (first_ms, min(last_ms, cursor - 1)) if plan.reverse else (max(first_ms, cursor + 1), last_ms)
            )
        if job.timetables or job.added:
            added = job.added[bisect_left(job.added, first_ms) : bisect_right(job.added, last_ms)]
            regular = timeline.within(first_ms - 1, last_ms, reverse=plan.reverse)
            yield from merge(regular, sorted(added, reverse=plan.reverse), reverse=plan.reverse)
        elif first_ms <= last_ms:
            schedule = schedules.schedule_of(job.interval, job.location, job.start_date)
            for tick in schedules.within(schedule, moment(first_ms), moment(last_ms), reverse=plan.reverse):
                yield milliseconds(tick)
