"""Which ticks of a planned batch start together (docs/design/batches.md)."""

from __future__ import annotations

from dataclasses import dataclass
from itertools import takewhile
from typing import Final

from agent.days.reconciler.goal_ticks import NoStart, TickSource, judge
from agent.days.reconciler.goals import Goal, Part
from agent.leader.replay_scheduler import ticks_after
from agent.runtable import codec
from agent.runtable.commands import StartRepairBatch, StartRepairTick
from agent.runtable.rows.replay_rows import Replay, ReplayJob
from agent.runtable.runs import gates
from agent.runtable.runs.repair_ticks import batch_room, doubtful_ticks, may_share
from agent.runtable.table import Table
from agent.service.context import COMMAND_BYTES_MAX
from agent.util.pacing import in_slices

INSTANCES_MAX: Final = 10_000  # of all runs in a batch, because one command copies the lead's to each run (P12)


@dataclass(frozen=True, slots=True)
class Batcher:
    """Extends a tick that can start into a batch. `above_ms` is the earliest upstream tick that may still change."""

    table: Table
    source: TickSource
    goal: Goal
    part: Part
    replay: Replay
    above_ms: int

    @property
    def _job(self) -> ReplayJob:
        return self.replay.plan.jobs[self.part.position]

    async def extend(self, first: StartRepairTick, *, may_wait: bool) -> StartRepairTick | StartRepairBatch | None:
        """Return the command that starts a tick with the next ones in its batch, or None to wait for their inputs."""
        later = await self._later_ticks(first.tick_ms)
        if not later or not may_share(self.table, first):
            return first
        if may_wait and not await self._is_settled(later[-1]):
            return None
        ticks = await self._ready_ticks(first, later)
        if len(ticks) == 1:
            return first
        bundle = await self.source.store_batch(self._job, [tick.tick_ms for tick in ticks])
        return StartRepairBatch(0, first.replay_id, first.job, first.round, tuple(ticks), bundle)

    async def _later_ticks(self, first_ms: int) -> list[int]:
        """Return the rest of a tick's planned batch, up to the first doubtful tick."""
        job = self._job
        if self.part not in self.goal.batches:
            batches = await self.source.batches(job, ticks_after(self.replay.plan, self.part.position, None))
            self.goal.batches[self.part] = {tick_ms: batch async for batch in in_slices(batches) for tick_ms in batch}
        batch = self.goal.batches[self.part][first_ms]
        doubtful = doubtful_ticks(self.table, job.project, job.job)
        return list(takewhile(lambda tick_ms: tick_ms not in doubtful, batch[batch.index(first_ms) :]))[1:]

    async def _is_settled(self, tick_ms: int) -> bool:
        return tick_ms < self.above_ms and (await self.goal.inputs[self.part](tick_ms)).are_settled(self.above_ms)

    async def _ready_ticks(self, first: StartRepairTick, later: list[int]) -> list[StartRepairTick]:
        """Return the first tick and those after it, until one drops out or the batch reaches a limit."""
        job = self._job
        room = min(batch_room(self.table, self.replay, first.job), INSTANCES_MAX // len(codec.run_of(job).instances))
        ticks = [first]
        size = _size_of(first, job)
        async for tick_ms in in_slices(later[: max(0, room - 1)]):
            inputs = await self.goal.inputs[self.part](tick_ms)
            if tick_ms >= self.above_ms or not inputs.are_settled(self.above_ms):
                break
            tick = await judge(self.table, self.replay, first.job, tick_ms, inputs, self.source)
            if isinstance(tick, NoStart) or not may_share(self.table, tick):
                break
            size += _size_of(tick, job)
            if size > 1:
                break
            ticks.append(tick)
        return ticks


def _size_of(tick: StartRepairTick, job: ReplayJob) -> float:
    """Return the fraction of a batch that a tick fills, by its bytes or by the upstream ticks that it waits for."""
    awaited = sum(len(gate.ticks_ms) or 1 for gate in tick.gates)
    return max(awaited / gates.TICKS_MAX, (len(codec.encode(tick)) + len(job.run)) / COMMAND_BYTES_MAX)
