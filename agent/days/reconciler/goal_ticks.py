"""Whether a planned tick of a repair gets a run, once the work above it has ended (docs/design/repairs.md).

A repair is stored as replays, and `position` is the place of a job in the plan of one of them.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from enum import Enum, auto
from functools import partial
from typing import NamedTuple, Protocol

from agent.jobspec.reads import Read, Reader
from agent.leader.schedules.timelines import previous_ms
from agent.lineage.builds import lacks_build
from agent.lineage.changes import repeats_skips
from agent.lineage.compared_jobs import JobsBelowCompared
from agent.lineage.ledger_sources import can_have_ledger
from agent.lineage.times import Tick
from agent.runtable import codec
from agent.runtable.commands import Inheritance, StartRepairTick
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.gate_rows import GatePlan
from agent.runtable.rows.replay_rows import Replay, ReplayJob
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.runs import past
from agent.runtable.runs.gates import skipping_gate
from agent.runtable.runs.repair_ticks import is_overtaken, is_wanted, may_be_forgotten, may_repeat, terms_of
from agent.runtable.runs.tick_waits import missing_past
from agent.runtable.runs.trigger_rules import Decision, decide
from agent.runtable.table import Table
from agent.runtable.ticks.awaited_ticks import awaited_tick_states
from agent.runtable.ticks.replay_ticks import has_had_run
from agent.runtable.ticks.tick_data import awaited, is_stale
from agent.runtable.ticks.tick_record import state_of
from prime._dbt_contract import DAYS, REFRESH


class TickInputs(NamedTuple):
    """What a tick takes from upstream jobs.

    Attributes:
        gates: what its run waits for.
        reads: the ticks that it reads.
        needs: the gates that must be met before it gets a run.
        given_up: the ticks among `reads` that it accepts even if they are stale (`lineage/given_up.py`).
    """

    gates: tuple[GatePlan, ...]
    reads: Sequence[Read]
    needs: tuple[GatePlan, ...]
    reader: Reader
    given_up: frozenset[Tick] = frozenset()

    def ticks(self) -> Iterator[tuple[str, str, int]]:
        """Yield the upstream ticks whose staleness would pass on to this tick, as (project, job, tick), newest first.

        Builds are left out, because a build can be stale for the sake of another day.
        """
        for read in self.reads:
            if read.job in self.reader.builds:
                continue
            project, job = read.job
            for tick_ms in reversed(read.ticks):
                yield project, job, tick_ms

    def ticks_needed_fresh(self) -> Iterator[tuple[str, str, int]]:
        """Yield `ticks` without those that were given up."""
        return (tick for tick in self.ticks() if tick not in self.given_up)

    def are_settled(self, above_ms: int) -> bool:
        """Return whether all of them are before `above_ms`, the earliest upstream tick that may still change."""
        return all(max((read.until_ms, *read.late)) < above_ms for read in self.reads)

    def late_ticks(self) -> Iterator[tuple[str, str, int]]:
        """Yield the later upstream ticks that complete the window of this tick. It does not need them to start."""
        for read in self.reads:
            yield from ((*read.job, tick_ms) for tick_ms in read.late)


InputsAt = Callable[[int], Awaitable[TickInputs]]


class TickSource(Protocol):
    """What repairs need from the jobs, their bundles and the history. Its coroutines raise Refusal and BlobError."""

    def upstreams(self, key: JobKey) -> list[JobKey]:
        """Return the jobs on which a job depends."""

    async def inputs_of(self, job: ReplayJob, *, backfill: bool) -> InputsAt:
        """Return a function that gives the inputs of each tick of a job. It is valid until any job changes."""

    async def inheritance(self, job: ReplayJob, tick_ms: int, above: TickInputs) -> Inheritance:
        """Return the successful work that a new run of a tick keeps from its last run, instead of repeating it."""

    async def corrects_models(self, key: JobKey) -> bool:
        """Return whether a plain run of a job would correct some of its out-of-date dbt models."""

    async def reads_outdated_model(self, key: JobKey, reader: Reader, tick_ms: int, build: JobKey) -> bool:
        """Return whether a tick of the job `key` would read an out-of-date model of the dbt job `build`."""

    async def batches(self, job: ReplayJob, ticks: Iterable[int]) -> Iterator[list[int]]:
        """Cut the planned ticks of a job into batches."""

    async def store_batch(self, job: ReplayJob, ticks: Sequence[int]) -> str:
        """Put the bundle of a batch on a majority of disks, and return its hash."""


class NoStart(Enum):
    """Why a goal tick gets no run now."""

    NOTHING_TO_DO = auto()
    BLOCKED = auto()  # it needs a run, which could not begin or would not be safe


async def judge(
    table: Table, replay: Replay, position: int, tick_ms: int, above: TickInputs, source: TickSource
) -> StartRepairTick | NoStart:
    """Return the command that starts a planned tick of a repair, or the reason why the tick gets no run now.

    `above` has the inputs of the tick. The caller sets the time of the command.
    """
    if not _needs_run(table, replay, position, tick_ms, above, source):
        return NoStart.NOTHING_TO_DO
    if is_overtaken(table, replay, position, tick_ms):  # it would overwrite the data of a later tick
        needs_only_latest = position in terms_of(replay).latest
        return NoStart.NOTHING_TO_DO if needs_only_latest else NoStart.BLOCKED
    if may_be_forgotten(table, replay, position, tick_ms):  # it may have had a run that the table has dropped
        return NoStart.BLOCKED

    job = replay.plan.jobs[position]
    before_ms = previous_ms(table, job.project, job.job, tick_ms)
    if _lacks_input(table, job, tick_ms, before_ms, above):
        return NoStart.BLOCKED
    would_skip_refresh = await _would_skip_refresh(table, job, above, source)
    if would_skip_refresh or await _lacks_refresh(table, replay, job, tick_ms, above, source):
        return NoStart.BLOCKED

    terms = terms_of(replay)
    if terms.stale and _has_stale_input(table, job, before_ms, above):  # the repair has `--stale`
        plan_accepts_that = (position, tick_ms) in terms.ends_stale
        if not plan_accepts_that:
            return NoStart.BLOCKED  # it would be stale again at once

    inheritance = await source.inheritance(job, tick_ms, above)  # the work that it keeps of the last run
    # A task that has succeeded would run again, and the repair does not permit that.
    if inheritance.task_again and not may_repeat(replay, position):
        return NoStart.BLOCKED
    return StartRepairTick(0, replay.id, position, replay.round, tick_ms, above.gates, before_ms, inheritance)


def _needs_run(
    table: Table, replay: Replay, position: int, tick_ms: int, above: TickInputs, source: TickSource
) -> bool:
    """Return whether a planned tick still needs a run. Since the plan, it may have succeeded or been dismissed."""
    job = replay.plan.jobs[position]
    tick = (job.project, job.job, tick_ms)
    is_fresh = state_of(table, *tick) is TickState.SUCCESS and not is_stale(table, *tick)
    if is_fresh:
        is_repeated_by_request = terms_of(replay).runs_again(position, tick_ms)  # such as a doubtful day
        if not is_repeated_by_request and not _runs_if_fresh(table, replay, position, above, source):
            return False
    if _is_cleared_skip(table, replay, *tick):
        return False
    return is_wanted(table, replay, position, tick_ms)  # it has had no run since the plan, and is not dismissed


def _is_cleared_skip(table: Table, replay: Replay, project: str, job: str, tick_ms: int) -> bool:
    """Return whether a skipped tick of a repair is fresh, although any change of its inputs would make it stale."""
    if state_of(table, project, job, tick_ms) is not TickState.SKIPPED or is_stale(table, project, job, tick_ms):
        return False
    key = (project, job)
    return terms_of(replay).automatic and repeats_skips(table, key) and key in JobsBelowCompared(table)


def _runs_if_fresh(table: Table, replay: Replay, position: int, above: TickInputs, source: TickSource) -> bool:
    """Return whether a job's planned ticks run although they have succeeded and are not stale.

    A dbt job does if the plan has given it models to refresh or days to load. Otherwise only a backfill does that: with
    `--again`, or for a job that needs only its latest tick and has got new input.
    """
    if _has_model_orders(above):
        return True
    terms = terms_of(replay)
    if terms.backfill is None:
        return False
    if terms.backfill.again:
        return True
    if position not in terms.latest:  # the job needs all its ticks
        return False
    job = replay.plan.jobs[position]
    upstreams = source.upstreams((job.project, job.job))
    # `seen_index` is the log index at which the backfill was planned.
    return any(table.changed.get(key, 0) > terms.seen_index for key in upstreams)


def _has_model_orders(above: TickInputs) -> bool:
    """Return whether the plan has given a dbt job models to refresh or days to load."""
    added_config = above.reader.own.bundle.overrides
    return REFRESH in added_config or DAYS in added_config


async def _would_skip_refresh(table: Table, job: ReplayJob, above: TickInputs, source: TickSource) -> bool:
    """Return whether a dbt run should correct models, but its gates would skip it. That must not count as a success."""
    key = (job.project, job.job)
    if not can_have_ledger(table, key) or skipping_gate(above.gates, partial(awaited_tick_states, table)) is None:
        return False
    return _has_model_orders(above) or await source.corrects_models(key)


async def _lacks_refresh(
    table: Table, replay: Replay, job: ReplayJob, tick_ms: int, above: TickInputs, source: TickSource
) -> bool:
    """Return whether a tick would read an out-of-date model, because the repair could not start its dbt job."""
    for build in above.reader.builds:
        is_unbuilt = can_have_ledger(table, build) and _is_blocked_in(table, replay, build)
        if is_unbuilt and await source.reads_outdated_model((job.project, job.job), above.reader, tick_ms, build):
            return True
    return False


def _is_blocked_in(table: Table, replay: Replay, build: JobKey) -> bool:
    """Return whether a repair planned to run a build, and its last planned tick has had no run."""
    for part in filter(None, map(table.rows.replays.get, replay.parts)):
        position = part.plan.position(*build)
        if position is not None:
            _first_ms, last_ms = part.plan.jobs[position].stretches[-1]
            return not has_had_run(table, part, position, last_ms)
    return False


def _lacks_input(table: Table, job: ReplayJob, tick_ms: int, before_ms: int | None, above: TickInputs) -> bool:
    """Return whether a tick lacks an upstream tick, an up-to-date build, or its own previous tick `before_ms`."""
    for gate in above.needs:  # the upstream ticks that must be there before it gets a run
        decision = decide(gate.rule, awaited_tick_states(table, gate))
        if decision not in {Decision.RUN, Decision.SKIPPED}:  # its run would wait or fail at this gate
            return True
    if lacks_build(table, above.reader, tick_ms):
        return True
    if codec.run_of(job).depends_on_past:
        return missing_past(table, job.project, job.job, tick_ms, before_ms) is not None
    return False


def _has_stale_input(table: Table, job: ReplayJob, before_ms: int | None, above: TickInputs) -> bool:
    """Return whether a tick would read a stale tick: upstream, or with `depends_on_past` its own at `before_ms`."""
    own_past = past.as_input(table, job.project, job.job, before_ms)
    inputs = (*above.ticks_needed_fresh(), *awaited(own_past))
    return any(is_stale(table, *tick) for tick in inputs)
