"""A cluster whose schedules have run before it kept tick records, with a real history and the real leader's fill."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Callable
from dataclasses import asdict, dataclass, field
from types import SimpleNamespace
from typing import Any

from msgspec.structs import replace

from agent.jobspec import bundle
from agent.jobspec.jobspec import JobSpec, ScheduleSpec, TaskSpec
from agent.leader.schedules.due_ticks import spec_of
from agent.leader.schedules.record_fills import Round
from agent.leader.schedules.scheduler import Tick
from agent.runtable import codec, levels
from agent.runtable import commands as c
from agent.runtable.apply import Applied
from agent.runtable.rows.catalog_rows import JobResources
from agent.runtable.rows.model import Limits, RunState
from agent.service.schedules.recorded_ticks import newest_ranges
from agent.store.errors import BlobMissing
from agent.store.history.history import History
from agent.store.run_records import history_row
from agent.util.timestamps import moment
from tests.leader.scheduling import Timeline, at
from tests.runtable.builders import Driver, table_at


@dataclass
class Upgrading(Timeline):
    """A cluster of 0.4.0, which has no tick records. meanwhile: called before each command of the fill."""

    driver: Driver = field(default_factory=lambda: Driver(table_at(3), level=3))
    history: History = field(kw_only=True)
    blobs: dict[str, bytes] = field(default_factory=dict)
    meanwhile: Callable[[c.FillRecord], object] = lambda _command: None

    def say(self, command: codec.AnyCommand) -> Applied:
        """Apply a command, and give the runs that it has ended to the history."""
        applied = self.driver.say(command)
        if applied.finished:
            self.history.append([history_row(applied.index, *one) for one in enumerate(applied.finished)])
        return applied

    def finish(self, run_id: str, state: RunState = RunState.SUCCESS) -> None:
        """Let a run end."""
        self.say(c.MarkInstance(self.driver.now_ms, run_id, "bq2bq", state.value, "me", "a1"))  # type: ignore[arg-type]

    def days(self, *ends: RunState | None) -> None:
        """Let a day pass for each result."""
        for self.ends in ends:
            self.until(f"03-{self.now.day + 1:02} 12:00")

    def report(self, tick: str, state: RunState, job: str = "j") -> None:
        """Another scheduler has run a tick."""
        tick_ms, run_id = round(1000 * at(tick).timestamp()), f"x{self.driver.index}"
        assert self.say(c.ImportRun(self.driver.now_ms, run_id, "p", "n", job, tick_ms, state, "me", "a1")).ok

    def rename(self, job: str, name: str) -> None:
        """Give a job another name."""
        row, self.terms[name] = self.driver.table.rows.jobs["p"][job], self.terms[job]
        assert self.say(c.RenameJob(self.driver.now_ms, "p", job, name, row, JobResources(), self.terms[job])).ok

    def forget_runs(self) -> None:
        """Let the table forget all runs that have ended."""
        assert self.say(c.SetLimits(self.driver.now_ms, Limits(finished_max=1))).ok
        self.report("01-01 00:00", RunState.SUCCESS, f"other{self.driver.index}")
        assert self.say(c.SetLimits(self.driver.now_ms, Limits())).ok

    def upgrade(self) -> None:
        """The agent starts with the new release."""
        self.driver.level = levels.NEWEST
        assert self.driver.up().ok

    def fill(self) -> bool:
        """Let a leader make one round. Return whether it met no error."""

        async def propose(command: c.FillRecord, _term: int) -> Applied:
            self.meanwhile(command)
            return self.say(command)

        async def load(digest: str) -> bytes:
            if digest not in self.blobs:
                raise BlobMissing(digest)
            return self.blobs[digest]

        replica: Any = SimpleNamespace(
            table=self.driver.table,
            history=self.history,
            history_settled=lambda: asyncio.sleep(0),
            clock=SimpleNamespace(now_ms=lambda: self.driver.now_ms),
            leads=True,
            term=1,
            propose_in_term=propose,
        )
        return asyncio.run(Round(replica, load).fill_all())

    def filled(self) -> None:
        """Upgrade the cluster and fill all records."""
        self.upgrade()
        assert self.fill()
        assert not self.driver.table.unfilled

    def shown(self, job: str = "j") -> list[tuple[str, int, str]]:
        """The ticks of March as users see them, oldest first: the first tick of each range, their number and state."""
        march_ms = round(1000 * at("03-01 12:00").timestamp())
        ranges, _more = newest_ranges(self.driver.table, "p", job, march_ms, self.driver.now_ms, 1000)
        states = ((each, f"{each.state}, dismissed" if each.dismissed else each.state) for each in reversed(ranges))
        return [(f"{moment(each.first_ms):%m-%d %H}", each.count, state) for each, state in states]

    def _run(self, tick: Tick) -> c.SubmitRun:
        terms = followed = self.terms[tick.job]
        while followed.after:
            followed = self.terms[followed.after.partition("/")[2]]
        schedule = ScheduleSpec(**{**asdict(spec_of(followed.timetable)), "after": terms.after})
        job = JobSpec(version=3, name=tick.job, owner="me", schedule=schedule, task=TaskSpec(name="bq2bq"))
        data = bundle.encode(bundle.Bundle(job=job, project="p", namespace="n", plugins={}))
        digest = hashlib.sha256(data).hexdigest()
        self.blobs[digest] = data
        return replace(super()._run(tick), bundle=digest)
