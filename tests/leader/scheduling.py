"""A cluster whose schedules run in a time that only moves when told: a run table and the real scheduler."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from typing import Any

from agent.errors import Refusal
from agent.leader.schedules.scheduler import Scheduler, Tick
from agent.runtable import codec
from agent.runtable import commands as c
from agent.runtable.apply import Applied
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.catalog_rows import Job, JobResources
from agent.runtable.rows.gate_rows import GateKind, GatePlan
from agent.runtable.rows.model import InstancePlan, Origin, Overlap, RunState
from agent.runtable.rows.schedule_rows import MissedReason, Schedule, ScheduleTerms, Timetable
from agent.util.timestamps import milliseconds, moment
from tests.runtable.builders import HOUR_MS, Driver, task


def at(text: str) -> datetime:
    """A time in UTC, such as `03-08 07:00`, of 2026."""
    return datetime.fromisoformat(f"2026-{text.replace(' ', 'T')}").replace(tzinfo=UTC)


DAY_S = 86_400.0


@dataclass
class Timeline:
    """The table, the time, and one scheduler that leads. ends: whether each run ends at once, and how."""

    now: datetime
    driver: Driver = field(default_factory=Driver)
    ends: RunState | None = RunState.SUCCESS
    terms: dict[str, ScheduleTerms] = field(default_factory=dict)
    refused: dict[str, Refusal] = field(default_factory=dict)
    limits: dict[str, tuple[int, Overlap]] = field(default_factory=dict)
    awaits: dict[str, str] = field(default_factory=dict)  # whose runs wait for the same tick of which other job
    plans: tuple[InstancePlan, ...] = (task(),)
    count: int = 0
    prepared: list[JobKey] = field(default_factory=list)
    lose: Callable[[codec.AnyCommand], bool] = lambda _command: False

    def __post_init__(self) -> None:
        self.driver.now_ms = milliseconds(self.now)
        self.driver.found(slots=8)
        self.elect()

    # -- what people do ----------------------------------------------------------------------------------------------

    def apply(self, job: str, interval: str, *, external: bool = False, **terms: Any) -> Applied:
        """Apply a job. terms: fields of its timetable and its terms."""
        names = {name: terms.pop(name) for name in tuple(terms) if name in Timetable.__struct_fields__}
        self.terms[job] = ScheduleTerms(Timetable(interval, **names), **terms)
        text = interval or self.terms[job].after
        row = Job("n", f"{job}{self.count}".ljust(64, "0"), "me", "", text, "bq2bq", self.driver.now_ms)
        self.count += 1
        return self.say(
            c.PutScheduledJobs(
                self.driver.now_ms, "p", {job: row}, {job: JobResources()}, {job: self.terms[job]}, external
            )
        )

    def disable(self, job: str) -> Applied:
        """Disable the schedule of a job."""
        return self.say(c.DisableSchedules(self.driver.now_ms, "p", (job,), "why not"))

    def enable(self, job: str) -> Applied:
        """Enable the schedule of a job."""
        return self.say(c.EnableSchedules(self.driver.now_ms, "p", {job: self.terms[job]}))

    def say(self, command: codec.AnyCommand) -> Applied:
        """Apply a command, and check the invariants."""
        return self.driver.say(command)

    # -- time --------------------------------------------------------------------------------------------------------

    def elect(self) -> None:
        """Another agent leads, which knows the table only."""
        replica = SimpleNamespace(
            table=self.driver.table,
            clock=SimpleNamespace(now_ms=lambda: self.driver.now_ms),
            propose_in_term=self._propose,
        )
        self.scheduler = Scheduler(replica, self)  # type: ignore[arg-type]

    def until(self, text: str) -> None:
        """Let time pass up to a moment, with a leader that looks when something is due."""
        end = at(text)
        self.settle()
        while self.now < end:
            wait_s = max(0.001, self.scheduler.wait_s())
            self.sleep(min(end, self.now + timedelta(seconds=min(wait_s, DAY_S))))
            self.settle()

    def sleep(self, until: datetime | str) -> None:
        """Let time pass without a leader."""
        self.now = at(until) if isinstance(until, str) else until
        self.driver.now_ms = milliseconds(self.now)

    def settle(self) -> None:
        """Let the scheduler do everything that it can do now."""
        asyncio.run(self._settle())

    async def _settle(self) -> None:
        while await self.scheduler.step(1):
            self.end_runs()

    def end_runs(self) -> None:
        """Let runs end, if they do by themselves."""
        if self.ends is None:
            return
        for run_id in list(self.driver.table.rows.runs):
            if run_id in self.driver.table.rows.runs and self.driver.run(run_id).begun:
                self.finish(run_id, self.ends)

    def finish(self, run_id: str, state: RunState = RunState.SUCCESS) -> None:
        """Let a run end."""
        self.driver.mark("bq2bq", state.value, run_id)  # type: ignore[arg-type]

    # -- what came of it ---------------------------------------------------------------------------------------------

    def given(self, job: str = "j") -> list[str]:
        """The ticks of a job that the schedule gave a run, in order."""
        rows = self.driver.table.rows
        runs = (*rows.finished.values(), *rows.runs.values())
        found = [run.scheduled_at_ms for run in runs if run.job == job and run.origin is Origin.SCHEDULE]
        assert len(found) == len(set(found)), "a tick has two runs"
        return [f"{moment(at_ms):%m-%d %H:%M}" for at_ms in sorted(found)]

    def missed(self, job: str = "j") -> list[tuple[str, str, int, MissedReason]]:
        """The ranges of ticks that got no run: first, last, how many, why."""
        return [
            (f"{moment(row.first_ms):%m-%d %H:%M}", f"{moment(row.last_ms):%m-%d %H:%M}", row.count, row.reason)
            for row in self.row(job).missed
        ]

    def row(self, job: str = "j") -> Schedule:
        """The schedule of a job."""
        return self.driver.table.rows.schedules[f"p/{job}"]

    # -- the scheduler's surroundings --------------------------------------------------------------------------------

    async def _propose(self, command: codec.AnyCommand, _term: int) -> Applied:
        if self.lose(command):
            raise Refusal("no_leader", "it is dead", 503)
        return self.say(command)

    async def prepare(self, keys: Collection[JobKey]) -> dict[JobKey, Refusal]:
        """See `RunMaker`."""
        self.prepared += keys
        return {}

    async def make(self, ticks: Sequence[Tick]) -> list[c.SubmitRun | Refusal]:
        """See `RunMaker`."""
        return [self.refused.get(tick.job) or self._run(tick) for tick in ticks]

    def _run(self, tick: Tick) -> c.SubmitRun:
        self.count += 1
        most, overlap = self.limits.get(tick.job, (0, Overlap.ALLOW))
        up = self.awaits.get(tick.job)
        return c.SubmitRun(
            self.driver.now_ms,
            f"r{self.count}",
            tick.project,
            "n",
            tick.job,
            tick.at_ms,
            Origin.SCHEDULE,
            "schedule",
            "a1",
            "",
            "",
            HOUR_MS,
            "bundle",
            24 * HOUR_MS,
            24 * HOUR_MS,
            self.plans,
            most,
            Overlap.QUEUE if tick.catching_up and most else overlap,
            () if up is None else (GatePlan(GateKind.TICKS, "p", up, ticks_ms=(tick.at_ms,)),),
            depends_on_past=self.row(tick.job).terms.depends_on_past,
        )
