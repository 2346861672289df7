"""What a tick of a repair's goal needs, once the work above it has ended (docs/design/repairs.md)."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Sequence
from enum import Enum, auto
from typing import NamedTuple, Protocol

from agent.jobspec.reads import Read, Reader
from agent.leader.schedules.timelines import previous_ms
from agent.lineage.builds import lacks_build
from agent.runtable import codec
from agent.runtable.commands import Inheritance, StartRepairTick
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.gate_rows import GatePlan
from agent.runtable.rows.replay_rows import Replay, ReplayJob
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.runs import past
from agent.runtable.runs.repair_ticks import is_overtaken, is_wanted, may_be_forgotten, may_repeat, terms_of
from agent.runtable.runs.tick_waits import missing_past
from agent.runtable.runs.trigger_rules import Decision, decide
from agent.runtable.table import Table
from agent.runtable.ticks.awaited_ticks import awaited_tick_states
from agent.runtable.ticks.tick_data import awaited, is_stale
from agent.runtable.ticks.tick_record import state_of


class TickInputs(NamedTuple):
    """What a tick takes from upstream jobs.

    Attributes:
        gates: what its run waits for.
        reads: the ticks that it reads.
        needs: the gates that must be met before it gets a run.
    """

    gates: tuple[GatePlan, ...]
    reads: Sequence[Read]
    needs: tuple[GatePlan, ...]
    reader: Reader

    def ticks(self) -> Iterator[tuple[str, str, int]]:
        """Yield the ticks whose staleness it takes over, the latest of each job first. Those of builds do not count."""
        of_data = (read for read in self.reads if read.job not in self.reader.builds)
        return ((*read.job, tick_ms) for read in of_data for tick_ms in reversed(read.ticks))


InputsAt = Callable[[int], Awaitable[TickInputs]]


class TickSource(Protocol):
    """What repairs need from the jobs, their bundles and the history. Its coroutines raise Refusal and BlobError."""

    def upstreams(self, key: JobKey) -> list[JobKey]:
        """Return the jobs on which a job depends."""

    async def inputs_of(self, job: ReplayJob, *, backfill: bool) -> InputsAt:
        """Return the inputs of a job's ticks. They are valid until a job is applied, renamed or deleted."""

    async def inheritance(self, job: ReplayJob, tick_ms: int, above: TickInputs) -> Inheritance:
        """Return what the run of a tick takes from the earlier one."""


class NoStart(Enum):
    """Why a goal tick gets no run now."""

    NOTHING_TO_DO = auto()
    BLOCKED = auto()  # it needs a run, which could not begin or would not be safe


async def judge(
    table: Table, replay: Replay, position: int, tick_ms: int, above: TickInputs, source: TickSource
) -> StartRepairTick | NoStart:
    """Return the command that starts a tick, without its time, or why it does not start."""
    job = replay.plan.jobs[position]
    terms = terms_of(replay)
    tick = job.project, job.job, tick_ms
    is_fresh = state_of(table, *tick) is TickState.SUCCESS and not is_stale(table, *tick)
    is_done = is_fresh and not _runs_if_fresh(table, replay, position, source)
    if is_done or not is_wanted(table, replay, position, tick_ms):
        return NoStart.NOTHING_TO_DO
    if is_overtaken(table, replay, position, tick_ms):
        return NoStart.NOTHING_TO_DO if position in terms.latest else NoStart.BLOCKED
    if may_be_forgotten(table, replay, position, tick_ms):
        return NoStart.BLOCKED
    before_ms = previous_ms(table, *tick)
    if not _are_met(table, above.needs) or lacks_build(table, above.reader, tick_ms):
        return NoStart.BLOCKED
    if codec.run_of(job).depends_on_past and missing_past(table, *tick, before_ms) is not None:
        return NoStart.BLOCKED
    inputs = (*above.ticks(), *awaited(past.as_input(table, job.project, job.job, before_ms)))
    if terms.stale and any(is_stale(table, *each) for each in inputs) and (position, tick_ms) not in terms.ends_stale:
        return NoStart.BLOCKED  # it would have to run again
    earlier = await source.inheritance(job, tick_ms, above)
    if earlier.task_again and not may_repeat(replay, position):
        return NoStart.BLOCKED
    return StartRepairTick(0, replay.id, position, replay.round, tick_ms, above.gates, before_ms, earlier)


def _runs_if_fresh(table: Table, replay: Replay, position: int, source: TickSource) -> bool:
    """Return whether a backfill runs a fresh tick: by request, or as the latest of a job whose input has changed."""
    job = replay.plan.jobs[position]
    terms = terms_of(replay)
    if terms.backfill is None or terms.backfill.again:
        return terms.backfill is not None
    changes = (table.changed.get(key, 0) for key in source.upstreams((job.project, job.job)))
    return position in terms.latest and max(changes, default=0) > terms.seen_index


def _are_met(table: Table, gates: Sequence[GatePlan]) -> bool:
    """Return whether the awaited ticks would let a run begin, or skip it."""
    decisions = (decide(gate.rule, awaited_tick_states(table, gate)) for gate in gates)
    return all(decision in {Decision.RUN, Decision.SKIPPED} for decision in decisions)
