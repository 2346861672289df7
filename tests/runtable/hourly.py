"""Jobs that are due every hour, and runs of their ticks that know the tick before. Ticks are given in hours."""

from __future__ import annotations

from dataclasses import dataclass

from msgspec.structs import astuple, replace

from agent.runtable import commands as c
from agent.runtable.apply import Applied
from agent.runtable.rows.catalog_rows import Job
from agent.runtable.rows.gate_rows import GateKind, GatePlan
from agent.runtable.rows.model import InstancePlan, Origin, Reason, RunState
from agent.runtable.rows.schedule_rows import ScheduleTerms, Timetable
from agent.runtable.rows.tick_rows import Ranges, TickRecord, TickState
from tests.runtable.builders import HOUR_MS, START_MS, Driver, task

FIRST_MS = START_MS - START_MS % HOUR_MS + HOUR_MS
HOURLY = ScheduleTerms(Timetable("0 * * * *"))


def at(hour: int) -> int:
    """The time of a tick."""
    return FIRST_MS + hour * HOUR_MS


def on(job: str, *hours: int) -> GatePlan:
    """A gate that waits for ticks of a job."""
    return GatePlan(GateKind.TICKS, "p", job, ticks_ms=tuple(map(at, hours)))


def hours(ranges: Ranges) -> list[int]:
    """The ticks that are in some ranges."""
    return [hour for hour in range(20) if ranges.at(at(hour)) is not TickState.NONE]


@dataclass
class Hourly(Driver):
    """A driver for such jobs."""

    def begin(self, *jobs: str) -> Hourly:
        """A cluster with these jobs, after their first ten ticks were due."""
        self.found(slots=20)
        for job in jobs:
            self.put(job)
        self.now_ms = at(10)
        return self

    def put(self, name: str, **terms: object) -> None:
        """Apply a job."""
        job = Job("n", "0" * 64, "me", "", "0 * * * *", "bq2bq", self.now_ms)
        assert self.say(c.PutScheduledJobs(self.now_ms, "p", {name: job}, {}, {name: replace(HOURLY, **terms)})).ok

    def accept(
        self, job: str, hour: int, *gates: GatePlan, plans: tuple[InstancePlan, ...] = (), **fields: object
    ) -> str:
        """Give a tick a new run, and return its id."""
        run_id = f"{job}{hour}-{self.index}"
        run = c.SubmitRun(
            self.now_ms, run_id, "p", "n", job, at(hour), Origin.REPLAY, "me", "a1", "", "", HOUR_MS, "bundle",
            72 * HOUR_MS, 24 * HOUR_MS, plans or (task(),), gates=gates, previous_ms=at(hour - 1),
        )  # fmt: skip
        if "code" in fields:
            run = c.SubmitWithCode(*astuple(run))
        run = replace(run, **fields)
        assert self.say(self._decision(run) if run.origin is Origin.SCHEDULE else run).ok
        return run_id

    def _decision(self, run: c.SubmitRun) -> c.ScheduleTicks:
        rows, key = self.table.rows, f"p/{run.job}"
        seen = (rows.jobs["p"][run.job].spec, rows.schedules[key].revision, rows.high_water[key])
        decision = c.ScheduleTicks(self.now_ms, "p", run.job, *seen, run.scheduled_at_ms, (), run, gives=True)
        return replace(decision, previous_ms=run.previous_ms)

    def ran(self, job: str, hour: int, *gates: GatePlan, reason: Reason | None = None, **fields: object) -> str:
        """Give a tick a new run, let it end, and return its id."""
        run_id = self.accept(job, hour, *gates, plans=(), **fields)
        self.go("bq2bq", reason, run_id)
        return run_id

    def failed(self, job: str, hour: int) -> str:
        """Give a tick a new run that fails, and return its id."""
        return self.ran(job, hour, reason=Reason.EXIT_CODE)

    def mark_run(self, run_id: str, *, failed: bool = True, why: str = "bad data") -> Applied:
        """An operator marks a run that has ended."""
        ended = self._ended(run_id)
        return self.say(c.MarkRun(self.now_ms, run_id, *ended, why, "me", "a1", failed=failed))

    def clear(self, run_id: str, *names: str) -> None:
        """An operator lets instances of a run that has ended run again."""
        assert self.say(c.ClearRun(self.now_ms, run_id, names, *self._ended(run_id), "me", "a1", "clear")).ok

    def _ended(self, run_id: str) -> tuple[bytes, int]:
        record = next(each.record for each in reversed(self.finished) if each.run.id == run_id)
        return record, self.table.rows.finished[run_id].index

    def report(self, job: str, hour: int, state: RunState) -> str:
        """Another scheduler has run a tick."""
        report = c.ImportRun(self.now_ms, f"x{self.index}", "p", "n", job, at(hour), state, "me", "a1")
        return self.say(replace(report, previous_ms=at(hour - 1))).run_id

    def record(self, job: str) -> TickRecord:
        """The tick record of a job."""
        return self.table.rows.records[f"p/{job}"]

    def state(self, job: str, hour: int) -> TickState:
        """The state of a tick."""
        return self.record(job).states.at(at(hour))
