"""Hourly jobs whose results are examined without an agent."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field

from msgspec.structs import replace

from agent.days.stale.examination import Examination
from agent.jobspec.bundle import Bundle
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.reads import Link, Reader
from agent.leader.schedules.timelines import timeline_of
from agent.lineage import job_links
from agent.runtable import commands as c
from agent.runtable.apply import Applied
from agent.runtable.codec import AnyCommand
from agent.runtable.rows.catalog_rows import Dependency, DependencyKind, Job
from agent.runtable.rows.model import InstanceKind, tick_key
from agent.runtable.ticks.stale_ticks import by_root, examined
from tests.jobspec.specs import job as spec_of
from tests.runtable.builders import hook, task
from tests.runtable.hourly import HOURLY, Hourly, hours

WITH_HOOK = (task(), hook("publish", InstanceKind.POST, ("bq2bq",)))


@dataclass
class Jobs(Hourly):
    """Hourly jobs with windows and dependencies. prompt: the results are examined as soon as they are queued."""

    prompt: bool = False
    sizes: dict[str, int] = field(default_factory=dict)
    reads: int = 0

    def add(self, name: str, *upstreams: str, size: int = 1, external: bool = False, past: bool = False) -> None:
        """Apply a job. size: of its window in hours; with 0 it needs only its latest tick."""
        named = tuple(Dependency(DependencyKind.JOB, project="p", name=each) for each in upstreams)
        row = Job("n", "0" * 64, "me", "", "0 * * * *", "bq2bq", self.now_ms, named)
        self.sizes[name] = size
        terms = replace(HOURLY, depends_on_past=past)
        assert self.say(c.PutScheduledJobs(self.now_ms, "p", {name: row}, {}, {name: terms}, external)).ok

    def revise(self, name: str, revision: int, since: str = "") -> None:
        """Apply a job with these values of `revision` and `revision_since`."""
        rows = self.table.rows
        terms = replace(rows.schedules[f"p/{name}"].terms, revision=revision, revision_since=since)
        assert self.say(c.PutScheduledJobs(self.now_ms, "p", {name: rows.jobs["p"][name]}, {}, {name: terms})).ok
        if self.prompt:
            self.examine()

    def say(self, command: AnyCommand, *, checked: bool = True) -> Applied:
        if isinstance(command, c.SubmitRun):  # as if each run came from another replay
            self.table.rows.ticks.pop(tick_key("p", command.job, command.scheduled_at_ms, command.origin), None)
        applied = super().say(command, checked=checked)
        if self.prompt and applied.finished:
            self.examine()
        return applied

    async def _read(self, key: tuple[str, str]) -> Reader | None:
        project, name = key
        if name not in self.table.rows.jobs[project]:
            return None
        self.reads += 1
        head = f"version: 2\nname: {name}\nowner: me\nschedule: {{start_date: 2023-01-01, interval: '0 * * * *'}}\n"
        spec = spec_of(f"{head}task: {{name: shell, window: {{size: {self.sizes[name]}h}}}}")
        links = {one: Link(timeline_of(self.table, *one)) for one in job_links.upstreams(self.table, key)}
        bundle = Bundle(job=spec, project=project, namespace="n", plugins={})
        return Reader(DataWindows.of(bundle), links)

    def examine(self) -> Examination:
        """Examine all results, and store what follows."""
        after = examined(self.table)
        found = Examination(self.table, self._read, after)

        async def to_the_end() -> None:
            while await found.examine_next():
                pass

        asyncio.run(to_the_end())
        assert self.say(c.FoundStale(self.now_ms, after, found.through, tuple(found.edits))).ok
        return found

    def stale(self) -> dict[str, list[int]]:
        """The stale ticks by job."""
        self.examine()
        records = self.table.rows.records.items()
        return {key.removeprefix("p/"): hours(record.stale) for key, record in records if record.stale.ends}

    def roots(self, job: str) -> dict[str, list[int]]:
        """The stale ticks of a job by their roots."""
        self.examine()
        return {root.removeprefix("p/"): hours(ticks) for root, ticks in by_root(self.record(job)).items()}

    def run_all(self, *ticks: int) -> None:
        """Run ticks of all jobs in order."""
        for hour in ticks:
            for name in self.sizes:
                self.ran(name, hour)
