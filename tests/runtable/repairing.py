"""Repairs of jobs that are due every hour, with the leader's reconciler asked by hand. Ticks are given in hours."""

from __future__ import annotations

from collections.abc import Coroutine, Mapping, Sequence
from dataclasses import dataclass, field

from msgspec.structs import replace

from agent.days.reconciler.goal_ticks import InputsAt, TickInputs
from agent.days.reconciler.passes import Command
from agent.days.reconciler.reconciler import QUIET_MS, Reconciler
from agent.jobspec.batches import cut
from agent.jobspec.bundle import timing_bundle
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.jobspec import JobSpec, TaskSpec, WindowSpec
from agent.jobspec.reads import Read, Reader
from agent.runtable import codec
from agent.runtable import commands as c
from agent.runtable.apply import Applied
from agent.runtable.rows.gate_rows import GatePlan
from agent.runtable.rows.model import FinishedRow, Reason, Run
from agent.runtable.rows.replay_rows import RepairTerms, Replay, ReplayJob, ReplayPlan
from agent.runtable.table import Table
from agent.runtable.ticks.tick_data import last_run
from tests.runtable.builders import HOUR_MS, Driver
from tests.runtable.hourly import FIRST_MS, Hourly, at, on
from tests.runtable.replaying import template

PLAIN_JOB = JobSpec(version=3, name="job", owner="me", task=TaskSpec(name="shell"))
PLAIN_WINDOWS = DataWindows.of(timing_bundle(PLAIN_JOB, "p", "n", {}))
HOURLY_JOB = JobSpec(version=3, name="job", owner="me", task=TaskSpec(name="shell", window=WindowSpec(size="1h")))
HOURLY_WINDOWS = DataWindows.of(timing_bundle(HOURLY_JOB, "p", "n", {}))


def repaired(job: str, *hours: int, run: c.SubmitRun | None = None, at_once: int = 0) -> ReplayJob:
    """A job of a repair. Its runs have the bundle `fixed`."""
    run = replace(run or template(job=job), bundle="fixed")
    stretches = tuple((at(hour), at(hour)) for hour in hours)
    return ReplayJob("p", job, codec.encode(run), "fixed", "0 * * * *", "UTC", "", stretches, len(hours), at_once)


@dataclass
class Source:
    """What the leader would read from bundles and the history.

    Attributes:
        awaits: by job, those whose tick of the same time it waits for, or its gates.
        earlier: what each run takes from the one before.
    """

    table: Table
    awaits: Mapping[str, Sequence[str | GatePlan]] = field(default_factory=dict)
    earlier: c.Inheritance = field(default_factory=c.Inheritance)

    def upstreams(self, key: tuple[str, str]) -> list[tuple[str, str]]:
        """See `TickSource`."""
        awaited = (on(each) if isinstance(each, str) else each for each in self.awaits.get(key[1], ()))
        return [(gate.project, gate.job) for gate in awaited if gate.job]

    async def inputs_of(self, job: ReplayJob, *, backfill: bool) -> InputsAt:
        """See `TickSource`."""
        awaited = self.awaits.get(job.job, ())

        async def inputs_at(tick_ms: int) -> TickInputs:
            gates = tuple(replace(on(each), ticks_ms=(tick_ms,)) if isinstance(each, str) else each for each in awaited)
            of_jobs = tuple(gate for gate in gates if gate.job)
            reads = [Read((one.project, one.job), *[one.ticks_ms] * 3, tick_ms) for one in of_jobs]
            return TickInputs(gates, reads, of_jobs, Reader(PLAIN_WINDOWS, {}))

        return inputs_at

    async def corrects_models(self, key) -> bool:
        """See `TickSource`."""
        return False

    async def reads_outdated_model(self, key, reader, tick_ms, build) -> bool:
        """See `TickSource`."""
        return False

    async def batches(self, job: ReplayJob, ticks):
        """See `TickSource`."""
        if job.interval != "0 * * * *":  # The property tests have no windows.
            ticks = list(ticks)
            return (ticks[first : first + job.batch_size] for first in range(0, len(ticks), job.batch_size))
        return cut(HOURLY_WINDOWS, ticks, job.batch_size)

    async def store_batch(self, job: ReplayJob, ticks) -> str:
        """See `TickSource`."""
        return "combined"

    async def inheritance(self, job: ReplayJob, tick_ms: int, above: TickInputs) -> c.Inheritance:
        """See `TickSource`."""
        run_id, row = last_run(self.table, job.project, job.job, tick_ms)
        return replace(self.earlier, run_id=run_id, index=row.index if isinstance(row, FinishedRow) else 0)


def proposals_of(driver: Driver, source: Source) -> list[Command]:
    """What a new leader proposes, at once or when it has seen that nothing changes."""
    reconciler, table = Reconciler(source), driver.table
    first = _result(reconciler.proposals(table, driver.now_ms - QUIET_MS, table.rows.results_count))
    return first or _result(reconciler.proposals(table, driver.now_ms, table.rows.results_count))


def _result(coroutine: Coroutine[None, None, list[Command]]) -> list[Command]:
    """Run a pass without an event loop. It pauses only to give other tasks their turn."""
    try:
        while True:
            coroutine.send(None)
    except StopIteration as end:
        return end.value


@dataclass
class Repairing(Hourly):
    """A driver with words for repairs. awaits, earlier: as in `Source`."""

    awaits: dict[str, Sequence[str | GatePlan]] = field(default_factory=dict)
    earlier: c.Inheritance = field(default_factory=c.Inheritance)

    def command(
        self, *parts: Sequence[ReplayJob], name: str = "r-", parallel: int = 10, **terms: object
    ) -> c.CreateRepair:
        """The command for a repair whose replays are `r-1`, `r-2`, ..."""
        ids = tuple(f"{name}{number}" for number in range(1, len(parts) + 1))
        stated = replace(RepairTerms(ids, self.table.rows.index), **terms)
        plans = tuple(ReplayPlan(tuple(jobs), parallel=parallel, gated=True, repair=stated) for jobs in parts)
        return c.CreateRepair(self.now_ms, plans, "me", "a1", "", "", HOUR_MS)

    def repair(self, *jobs: ReplayJob, parallel: int = 10, **terms: object) -> None:
        """Ask for a repair of one replay, `r-1`."""
        assert self.say(self.command(jobs, name="r-", parallel=parallel, **terms)).ok

    def replay(self, replay_id: str = "r-1") -> Replay:
        """Its row."""
        return self.table.rows.replays[replay_id]

    def proposals(self) -> list[Command]:
        """See `proposals_of`."""
        return proposals_of(self, Source(self.table, self.awaits, self.earlier))

    def lead(self) -> list[str]:
        """Propose until nothing is accepted. Returns the runs of repairs that go on, as `a0`."""
        while any([self.say(command).ok for command in self.proposals()]):  # noqa: C419  all are proposed
            pass
        return sorted(map(_name, self.going()))

    def going(self) -> list[Run]:
        """The unfinished runs of repairs. A lead stands for its batch."""
        return [run for run in self.table.rows.runs.values() if run.replay and not run.is_passenger]

    def finish(self, name: str, reason: Reason | None = None) -> None:
        """The run of a repair, such as `a0`, is given out and ends."""
        self.go("bq2bq", reason, next(run.id for run in self.going() if _name(run) == name))

    def work(self, *failing: str) -> list[str]:
        """Lead and work until the repairs rest. Returns their runs in the order in which they ended."""
        order = []
        while self.lead() and (name := min((_name(run) for run in self.going() if run.begun), default="")):
            order.append(name)
            self.finish(name, Reason.EXIT_CODE if name in failing else None)
        return order

    def stop(self, replay_id: str = "r-1") -> Applied:
        """An operator cancels it."""
        return self.say(c.CancelReplay(self.now_ms, replay_id, "me", "a1"))

    def resume(self, replay_id: str = "r-1", *, failed: bool = False) -> Applied:
        """An operator lets it go on."""
        return self.say(c.ResumeReplay(self.now_ms, replay_id, "me", "a1", failed))


def _name(run: Run) -> str:
    return f"{run.job}{(run.scheduled_at_ms - FIRST_MS) // HOUR_MS}"
