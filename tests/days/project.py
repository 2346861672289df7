"""A shape of `oracle.py` on simulated agents: its job files, its tasks, and what a user asks the API."""

from __future__ import annotations

import asyncio
import json
from collections import Counter

from agent.jobspec.checks import window_checks
from tests.chaos.mutants import patched
from tests.days.data import DAY, WEEK, Period, Table, from_output, to_output
from tests.days.oracle import World
from tests.days.warehouse.api import Api
from tests.days.warehouse.cluster import Cluster
from tests.days.warehouse.run import simulated
from tests.days.warehouse.tasks import Attempt
from tests.days.warehouse.timetables import HOUR, MINUTE, moment, ms_of

FIRST_MS = ms_of("2026-03-02T00:00:00Z")  # a Monday
APPLIED = 7 * DAY + 12.5


def hours(text):
    return (ms_of(text) - FIRST_MS) / HOUR


def text_of(at):
    return f"{moment(round(FIRST_MS + at * HOUR), 'UTC'):%Y-%m-%dT%H:%M:%SZ}"


def accepting_gaps():
    """Let an apply store schedules whose windows leave time out, as earlier releases did."""
    return patched([(window_checks, "_coming_gap", lambda *_arguments: None)])


def window_in(environment):
    return Period(hours(environment["DSTART"]), hours(environment["DEND"]))


class Project:
    """The cluster and its tables.

    Attributes:
        fails: whether the task of a job and a tick fails.
        minutes: how long the tasks of a job take, if not one minute.
        begun: the job and the tick of each task so far.
        more: further keys of jobs.
        namespaces: of the jobs that are not in `n`.
    """

    def __init__(self, jobs):
        self.world, self.jobs = World(jobs), {job.name: job for job in jobs}
        self.tables = {name: Table() for name in self.jobs}
        self.fails, self.minutes, self.begun, self.more = lambda _job, _tick: False, {}, [], {}
        self.namespaces = {}
        self._read_values = {name for job in jobs if job.values for name in job.above}
        self.cluster = Cluster(round(FIRST_MS + APPLIED * HOUR), 8, 200_000, self, 0)

    def play(self, story):
        """Run a coroutine function that takes this project, and raise what goes wrong."""
        cluster = self.cluster
        with simulated(cluster, 0):
            cluster.start()
            self.api = Api(cluster.front.service, Counter())
            life = cluster.front.spawn(story(self))
            while cluster.broken is None and not life.done():
                cluster.agenda.run(cluster.agenda.now + HOUR)
            if cluster.broken is not None:
                raise cluster.broken

    @property
    def now(self):
        return (self.cluster.now() - FIRST_MS) / HOUR

    async def until(self, at):
        assert at >= self.now
        await asyncio.sleep((at - self.now) * 3600)

    def begin(self, environment):
        """Start a task. It reads at its start, and writes at its end."""
        name, version = environment["WORK"].split()
        job, tick = self.jobs[name], hours(environment["SCHEDULED_AT"])
        above = [self.tables[one] for one in job.above]
        if job.values:
            inputs = json.loads(environment["INPUTS"])
            values = [inputs[one][0]["outputs"] if len(inputs[one]) == 1 else {} for one in job.above]
            above = [Table(from_output(value.get("table", {}))) for value in values]
        rows = self.world.rows(job, tick, int(version), above, self.now)
        self.begun.append((name, tick))

        def ended(exit_code):
            if exit_code == 0 and job.kind == "build":
                self.tables[name].overwrite(rows)
            elif exit_code == 0:
                self.tables[name].upsert(rows)

        is_read = name in self._read_values
        took_ms = round(self.minutes.get(name, 1) * MINUTE)
        return Attempt(took_ms, int(self.fails(name, tick)), {"table": to_output(rows)} if is_read else {}, ended)

    def _spec(self, job):
        version, first = self.world.versions[job.name], self.jobs[job.above[0]] if job.above else None
        config = {"IMAGE": "none", "WORK": f"{job.name} {version}"}
        cron = f"{job.at % 1 * 60:.0f} {'*' if job.every == 1 else int(job.at)} * * {1 if job.every == WEEK else '*'}"
        schedule = {"interval": cron, "start_date": text_of(-DAY * job.today)}
        window = {"size": {1: "1h", DAY: "1d", WEEK: "1w"}[job.every], **({"shift_by": "1d"} if job.today else {})}
        spec = {
            "version": 3,
            "name": job.name,
            "owner": "me",
            "revision": version + 1,
            "writes": [f"w.{job.name}"],
            "schedule": {"after": first.name} if first and first.at == job.at else schedule,
            "dependencies": [{"job": name} for name in job.above],
            **({"inputs": job.above} if job.values else {}),
        }
        task = {"name": "container", "executor": "sim", "config": config}
        if job.kind == "dag":
            config["PRIME_AIRFLOW"] = "task load"
            return {**spec, "steps": {"load": {"task": task.pop("name"), **task}}}
        if job.kind == "build":
            return {**spec, "task": task, "behavior": {"needs_ticks": "latest", "max_active_runs": 1}}
        behavior = {"needs_ticks": "all"}
        if job.lookback:
            behavior["lookback"] = f"{job.lookback}h"
        if job.on_stale:
            behavior["on_stale"] = job.on_stale
        return {**spec, "task": {**task, "window": window}, "behavior": behavior}

    def files(self):
        """Return the text of each job's file, by the job's name."""
        return {name: json.dumps(self._spec(job) | self.more.get(name, {})) for name, job in self.jobs.items()}

    async def apply(self):
        """Apply all jobs, and return the warnings."""
        by_namespace = {}
        for name, text in self.files().items():
            files = by_namespace.setdefault(self.namespaces.get(name, "n"), [])
            files.append({"path": f"{name}/job.yaml", "yaml": text})
        await self.api("putProject", {"namespaces": {name: {} for name in by_namespace}})
        warnings = []
        for namespace, files in by_namespace.items():
            warnings += (await self.api("applyJobs", {"specs": files}, namespace=namespace))["warnings"]
        return warnings

    async def repair(self, **body):
        """Run a repair or backfill to its end. Return the job and the tick of its tasks."""
        before, started = len(self.begun), await self.api("startRepair", {"parallel": 100, **body})
        self.plan, repair, limit = started["plan"], started["repair"], self.now + DAY
        while repair and repair["state"] == "running":
            assert self.now < limit, f"the repair does not end: {repair['why']}"
            await asyncio.sleep(60)
            repair = (await self.api("showRepair", repair=repair["id"]))["repair"]
        return self.begun[before:]

    async def backfill(self, first=0, last=7, **body):
        days = {"from": text_of(first * DAY)[:10], "to": text_of(last * DAY)[:10], "again": body.pop("again", False)}
        return await self.repair(backfill=days, **body)

    def tick_of(self, name, hour):
        """Return the tick of a job that has the data of an hour."""
        return next(tick for tick in self.jobs[name].ticks(hour + 2 * WEEK) if hour in self.jobs[name].window(tick))

    async def run_of(self, name, tick):
        return next(run["id"] for run in await self.api.runs(job=name) if hours(run["scheduled_at"]) == tick)

    async def mark(self, name, tick):
        await self.api("markInstance", {"state": "failed", "reason": "wrong"}, run=await self.run_of(name, tick))

    async def problems(self):
        """Return the number of open ticks, and of stale ones."""
        found = await self.api("listProblems", {"consistent": True})
        return found["open_ticks"], found["stale_ticks"]

    async def troubled(self, name):
        """Return the open and stale ticks of a job."""
        plan = (await self.api("planRepair", {"jobs": [name]}))["plan"]
        return {hours(one["scheduled_at"]) for one in plan["ticks"] + plan["left_out"] if one["job"] == name}

    async def check_law(self):
        """Check the tables, as far as prime calls them right. Return whether it calls all of them right."""
        is_well = await self.problems() == (0, 0) and not self.cluster.table.rows.runs
        right = self.world.from_scratch(self.now)
        for table in (await self.api("listTables"))["tables"]:
            name, until = table["name"].rpartition(".")[2], table["complete_until"]
            if self.jobs[name].on_stale == "ignore":
                continue
            found = self.tables[name]
            wrong = {hour: found.version(hour) for hour, _row in right[name].read().items() - found.read().items()}
            assert not (is_well and wrong), f"no problem at {self.now}, but {name} has {min(wrong.items())}"
            early = [hour for hour in wrong if until and hour < hours(until)]
            assert not early, f"{name} is complete until {until}, but has {wrong[early[0]]} for hour {early[0]}"
        return is_well
