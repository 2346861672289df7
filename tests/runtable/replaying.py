"""Replays of jobs that are due every minute, and the leader that computes their ticks, asked by hand."""

from __future__ import annotations

from collections.abc import Coroutine
from dataclasses import dataclass, field
from itertools import islice
from typing import Any

import msgspec
from msgspec.structs import replace

from agent.leader.replay_scheduler import ReplayPlanner, ticks_after
from agent.runtable import codec
from agent.runtable import commands as c
from agent.runtable.apply import Applied
from agent.runtable.rows.gate_rows import GateKind, GatePlan, OnFailure, TriggerRule
from agent.runtable.rows.model import InstancePlan, Origin, Reason
from agent.runtable.rows.replay_rows import Replay, ReplayJob, ReplayPlan, Reprocess
from agent.runtable.runs.namespace_room import room_of_replayed
from tests.runtable.builders import HOUR_MS, START_MS, Driver, task

STEP_MS = 60_000
FIRST_MS = START_MS - START_MS % STEP_MS - 100 * STEP_MS


def tick(number: int) -> int:
    """The tick of that number, from 0."""
    return FIRST_MS + number * STEP_MS


def template(
    *plans: InstancePlan, project: str = "p", job: str = "j", origin: Origin = Origin.REPLAY, timeout_ms: int = HOUR_MS
) -> c.SubmitRun:
    """What a replay's runs are made of."""
    return c.SubmitRun(
        0, "", project, "n", job, 0, origin, "me", "a1", "", "", HOUR_MS, "bundle", timeout_ms, HOUR_MS,
        plans or (task(),),
    )  # fmt: skip


def plan_of(
    count: int = 3,
    *,
    first: int = 0,
    run: codec.AnyCommand | None = None,
    reverse: bool = False,
    parallel: int = 1,
    stop: bool = False,
    reprocess: Reprocess = Reprocess.COMPLETED,
) -> ReplayPlan:
    """A replay of so many ticks."""
    return ReplayPlan((job_of(count, first=first, run=run),), reverse, parallel, stop, reprocess)


def job_of(count: int = 3, *, first: int = 0, run: codec.AnyCommand | None = None, job: str = "j") -> ReplayJob:
    """One job of a replay, with so many ticks."""
    stretch = (tick(first), tick(first + count - 1))
    run = run or template(job=job)
    return ReplayJob("p", job, codec.encode(run), "bundle", "* * * * *", "UTC", "", (stretch,), count)


def with_job(plan: ReplayPlan, **fields: object) -> ReplayPlan:
    """A plan of one job, of which something is other."""
    (job,) = plan.jobs
    return replace(plan, jobs=(replace(job, **fields),))


@dataclass
class Replaying(Driver):
    """A driver with words for replays.

    awaits: {job: {a job before it: how many ticks of that it waits for, the last its own}}.
    """

    awaits: dict[str, dict[str, int]] = field(default_factory=dict)
    rule: TriggerRule = TriggerRule.ALL_SUCCESS
    on_failure: OnFailure = OnFailure.WAIT
    leading: ReplayPlanner | None = None

    def create(
        self, plan: ReplayPlan | None = None, replay_id: str = "r-1", *, request: str = "", body: str = "b"
    ) -> Applied:
        """Ask for a replay."""
        return self.say(c.CreateReplay(self.now_ms, replay_id, plan or plan_of(), "me", "a1", request, body, HOUR_MS))

    def replay(self, replay_id: str = "r-1") -> Replay:
        """Its row."""
        return self.table.rows.replays[replay_id]

    def next(self, replay_id: str = "r-1", count: int = 10, place: int = 0) -> c.ReplayTicks:
        """The next ticks of one job of a replay, whether there is room for their runs or not."""
        replay = self.replay(replay_id)
        cursor = replay.progress[place].cursor
        found = list(islice(ticks_after(replay.plan, place, cursor), count + 1))
        gates = tuple(self.gates_of(replay, place, tick_ms) for tick_ms in found[:count]) if place else ()
        done = len(found) <= count
        return c.ReplayTicks(self.now_ms, replay_id, place, replay.round, cursor, tuple(found[:count]), done, gates)

    def proposal(self, replay_id: str = "r-1") -> c.ReplayTicks:
        """What the leader proposes of a replay that may go on: there is always something (P1)."""
        if self.leading is None:
            self.leading = ReplayPlanner(self._gates_of)
        said = at_once(self.leading.proposal(self.table, replay_id, self.now_ms))
        assert said is not None
        return said

    async def _gates_of(self, replay: Replay, place: int, tick_ms: int) -> tuple[GatePlan, ...]:
        return self.gates_of(replay, place, tick_ms)

    def gates_of(self, replay: Replay, place: int, tick_ms: int) -> tuple[GatePlan, ...]:
        """What the run of a tick waits for: as many ticks of each job before it as `awaits` says."""
        job = replay.plan.jobs[place].job
        found = []
        for up, width in self.awaits.get(job, {}).items():
            ticks = tuple(tick_ms - number * STEP_MS for number in reversed(range(width)))
            plan = GatePlan(GateKind.TICKS, "p", up, ticks_ms=ticks, rule=self.rule, on_failure=self.on_failure)
            found.append(replace(plan, replay=replay.id))
        return tuple(found)

    def lead(self, count: int = 10) -> list[str]:
        """Let the leader propose for all replays that may go on until none may. Returns what it was answered."""
        codes = []
        while ready := [one for one in self.table.replaying.ready if self.has_room(self.replay(one))]:
            for one in (one for one in ready if self.has_room(self.replay(one))):  # the one before may take the room
                alone = len(self.replay(one).plan.jobs) == 1
                codes.append(self.say(self.next(one, count) if alone else self.proposal(one)).code)
            if codes[-1] not in {"ok", "stale"}:
                break
        return codes

    def has_room(self, replay: Replay) -> bool:
        """Whether the policy lets a replay go on. If not, the leader proposes nothing for a second."""
        return all(room_of_replayed(self.table, replay, place) for place in range(len(replay.plan.jobs)))

    def runs(self, replay_id: str = "r-1") -> list[int]:
        """The numbers of the ticks whose runs go on."""
        found = (run for run in self.table.rows.runs.values() if run.replay == replay_id)
        return sorted((run.scheduled_at_ms - FIRST_MS) // STEP_MS for run in found)

    def run_id(self, number: int, source: str = "r-1") -> str:
        """The run that counts for a tick."""
        return self.table.rows.ticks[f"p/j/{tick(number)}/{source}"]

    def end_tick(self, number: int, reason: Reason | None = None, source: str = "r-1") -> None:
        """The run of a tick is given out and ends."""
        self.go("bq2bq", reason, self.run_id(number, source))

    def work(self, *failing: int, replay_id: str = "r-1") -> list[int]:
        """Lead and work until the replay rests. Returns the ticks in the order in which their runs ended."""
        order = []
        self.lead()
        while self.runs(replay_id):
            number = self.runs(replay_id)[0]
            order.append(number)
            self.end_tick(number, Reason.EXIT_CODE if number in failing else None, replay_id)
            self.lead()
        return order

    def resume(self, *, failed: bool = False, replay_id: str = "r-1") -> Applied:
        """An operator lets it go on."""
        return self.say(c.ResumeReplay(self.now_ms, replay_id, "me", "a1", failed))

    def stop(self, *, assume: bool = False, replay_id: str = "r-1") -> Applied:
        """An operator cancels it."""
        return self.say(c.CancelReplay(self.now_ms, replay_id, "me", "a1", assume))


def at_once[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """What a coroutine returns that waits for nothing."""
    try:
        coroutine.send(None)
    except StopIteration as done:
        value: T = done.value
        return value
    raise AssertionError("it waits")


def size_of(replay: Replay) -> int:
    """Bytes of its row."""
    return len(msgspec.msgpack.encode(replay))
