"""Projects as plain functions on tables, and their build from scratch. It imports nothing of prime.

Each table (`data.py`) has one row per hour.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field, replace

from tests.days.data import DAY, WEEK, Table, derived, loaded

ANY_HOUR = float("inf")  # the only row of a constant list


@dataclass(frozen=True)
class Job:
    """A job that is due `at` hours after the end of each period of `every` hours.

    Attributes:
        kind: a `load` or `dag` copies the source, a `report` its window of the tables above, and a `build` all of them.
        values: it runs after the first job above, unless that is a list, and reads values instead of tables.
        today: its window is the period that has just begun.
        lookback: for so many hours after a tick, later ticks load its window again.
        on_stale: the key of that name. With `ignore` the job is a mail, whose table is never corrected.
    """

    name: str
    kind: str
    at: float
    above: tuple[str, ...] = ()
    every: int = DAY
    values: bool = False
    today: bool = False
    lookback: int = 0
    on_stale: str = ""

    def window(self, tick):
        end = int(tick - self.at + 0.01) + self.every * self.today
        return range(end - self.every, end)

    def ticks(self, now):
        first = 0 if self.today else self.every
        return [end + self.at for end in range(first, int(now) + 1, self.every) if end + self.at <= now]


LOAD, BUILD = Job("load", "load", 2), Job("build", "build", 3, ("load",))
REPORT = Job("report", "report", 4, ("build",))
SHAPES = {
    "plain": (LOAD, BUILD, REPORT),
    "values": (LOAD, Job("build", "build", 2, ("load",)), Job("report", "report", 2, ("build",), values=True)),
    "two builds": (LOAD, BUILD, Job("marts", "build", 3.5, ("build",)), Job("report", "report", 4, ("marts",))),
    "daily between builds": (
        *(LOAD, BUILD, Job("daily", "report", 4, ("build",))),
        *(Job("marts", "build", 5, ("daily",)), Job("report", "report", 6, ("marts",))),
    ),
    "build and load": (LOAD, BUILD, Job("report", "report", 4, ("build", "load"))),
    "hourly": (Job("load", "load", 0, every=1), Job("build", "build", 0.25, ("load",), every=1), REPORT),
    "weekly": (LOAD, BUILD, Job("report", "report", 4, ("build",), every=WEEK)),
    "due later": (
        *(Job("early", "load", 2), Job("load", "load", 5)),
        Job("report", "report", 2, ("early", "load"), values=True),
    ),
    "list": (Job("build", "build", 1), Job("report", "report", 4, ("build",), values=True)),
    "dag": (Job("load", "dag", 2, today=True), Job("report", "report", 4, ("load",), today=True)),
}


def automatic(jobs):
    """Return a shape whose loads look back three ticks, and whose reports follow. Its builds have no key."""
    keys = {"load": lambda job: {"lookback": 3 * job.every}, "report": lambda _job: {"on_stale": "run"}}
    return tuple(replace(job, **keys[job.kind](job)) if job.kind in keys else job for job in jobs)


LATE_SHAPES = {name: automatic(jobs) for name, jobs in SHAPES.items() if name not in ("list", "dag")}
LATE_SHAPES["mail"] = (*LATE_SHAPES["plain"], Job("mail", "report", 4, ("report",), on_stale="ignore"))
LATE_SHAPES["two loads"] = automatic((Job("early", "load", 1.75), LOAD, Job("report", "report", 4, ("early", "load"))))

CURSOR = Job("load", "cursor", 2)
CLEAN = Job("clean", "batch", 2, ("load",), values=True)
CURSOR_SHAPES = {
    "batches": (CURSOR, CLEAN, Job("store", "batch", 2, ("clean",), values=True)),
    "table": (CURSOR, BUILD, REPORT),
}


def cursor_rows(after, now):
    """Return the ids that a cursor finds after an id. One row arrives in each hour, and has that hour as its id."""
    return list(range(after + 1, int(now) + 1))


@dataclass
class World:
    """The source and the code.

    Attributes:
        late: by load and hour, how often rows were added of which an operator knows.
        arrivals: by load and hour, the times at which rows arrive unnoticed.
    """

    jobs: tuple[Job, ...]
    late: Counter = field(default_factory=Counter)
    versions: Counter = field(default_factory=Counter)
    arrivals: dict = field(default_factory=dict)

    def added(self, job, hour, now):
        """Return how often the source of a load has got more rows for an hour, up to a time."""
        return self.late[job.name, hour] + sum(at <= now for at in self.arrivals.get((job.name, hour), ()))

    def rows(self, job, tick, version, above, now):
        """Return what one run writes. above: the tables that it reads. now: when it reads the source."""
        if job.kind in ("load", "dag"):
            return {hour: loaded(job.name, version, self.added(job, hour, now)) for hour in job.window(tick)}
        hours = job.window(tick)
        if job.kind == "build":
            hours = {hour for table in above for hour in table.times()} if above else {ANY_HOUR}
        return {hour: derived(job.name, version, (_read(table, hour) for table in above)) for hour in hours}

    def from_scratch(self, now):
        """Return all tables, with the rows that have arrived within the lookback of their load."""
        tables = {job.name: Table() for job in self.jobs}
        for job in self.jobs:
            ticks = job.ticks(now)
            above = [tables[name] for name in job.above]
            for tick in ticks[-1 if job.kind == "build" else 0 :]:
                last_look = min(tick + job.lookback, ticks[-1])
                tables[job.name].upsert(self.rows(job, tick, self.versions[job.name], above, last_look))
        return tables


def _read(table, hour):
    return table.version(hour if table.copies(hour) else ANY_HOUR)
