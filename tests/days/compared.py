"""A project whose loads have `compare_data`. They delete their day first, so a reader can get half a table."""

from __future__ import annotations

import asyncio
import json
from collections import Counter
from dataclasses import replace
from datetime import datetime

from prime._contract import DATA_MAGIC, SKIPPED
from prime._data_report import ROWS, DataReport
from tests.days.data import to_output
from tests.days.late_incidents import next_evening
from tests.days.project import Project, hours, text_of
from tests.days.warehouse.specs import PROJECT


def report_of(table, rows):
    """Return what a task reports after `prime.wrote(table, rows)`."""
    report = DataReport()
    report.add(to_output(rows))
    report.add_table(table, ROWS)
    return report.line().removeprefix(DATA_MAGIC)


class ComparingProject(Project):
    """See `Project`.

    Attributes:
        compared: the jobs with the key.
        instead: the entry of the output `tables` that they report in place of their rows.
        skips: whether the task of a job and a tick skips.
        behaviors, configs: further keys below `behavior` and `task.config`, by job.
        attempts: those of the jobs with the key.
    """

    def __init__(self, jobs, compared=None):
        super().__init__(jobs)
        self.compared = {job.name for job in jobs if job.kind == "load"} if compared is None else compared
        self.instead = None
        self.skips = lambda _job, _tick: False
        self.behaviors = {}
        self.configs = {}
        self.attempts = []

    def files(self):
        specs = {name: json.loads(text) for name, text in super().files().items()}
        for name, spec in specs.items():
            spec["behavior"] |= self.behaviors.get(name, {})
            spec["task"]["config"] |= self.configs.get(name, {})
            spec["task"]["skip_exit_code"] = [SKIPPED]
            if name in self.compared:
                spec["behavior"]["compare_data"] = True
        return {name: json.dumps(spec) for name, spec in specs.items()}

    def begin(self, environment):
        attempt = super().begin(environment)
        name, tick = self.begun[-1]
        if self.skips(name, tick):
            return replace(attempt, exit_code=SKIPPED)
        if name not in self.compared:
            return attempt
        job = self.jobs[name]
        above = [self.tables[one] for one in job.above]
        rows = self.world.rows(job, tick, int(environment["WORK"].split()[1]), above, self.now)
        self.tables[name].delete(rows)
        if self.instead is None:
            attempt = replace(attempt, data_report=report_of(f"w.{name}", rows))
        else:
            attempt = replace(attempt, outputs={"tables": {f"w.{name}": self.instead}})
        self.attempts.append(attempt)
        return attempt

    def count(self, ran):
        """Return how many of some tasks each job has, in the order of the jobs."""
        counts = Counter(name for name, _tick in ran)
        return tuple(counts[name] for name in self.jobs)

    async def night(self):
        """Wait for the next evening, expect right tables and no problem, and return the runs of each job."""
        ran = await next_evening(self)
        assert await self.check_law(), await self.problems()
        return self.count(ran)

    async def reload(self, name, tick):
        """Start another run of a tick without its readers, and wait until it has begun."""
        before = len(self.begun)
        body = {"project": PROJECT, "job": name, "start": text_of(tick), "check_dependencies": False}
        await self.api("createReplay", body)
        while (name, tick) not in self.begun[before:]:  # noqa: ASYNC110  virtual time
            await asyncio.sleep(1)

    async def unchanged(self, name, tick):
        """Return for each run of a tick whether it was unchanged, oldest first."""
        runs = [run for run in await self.api.runs(job=name) if hours(run["scheduled_at"]) == tick]
        return [run["unchanged"] for run in sorted(runs, key=lambda run: datetime.fromisoformat(run["created_at"]))]
