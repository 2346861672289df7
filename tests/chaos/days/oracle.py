"""Projects as plain functions on tables, and their build from scratch. It imports nothing of prime.

Times are hours since the first day of data. A table has a text for each hour, which names all that it was made of.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field

DAY, WEEK = 24, 168
ANY_HOUR = "any"  # the only row of a constant list


@dataclass(frozen=True)
class Job:
    """A job that is due `at` hours after the end of each period of `every` hours.

    Attributes:
        kind: a `load` or `dag` copies the source, a `report` its window of the tables above, and a `build` all of them.
        values: it runs after the first job above, unless that is a list, and reads values instead of tables.
        today: its window is the period that has just begun.
    """

    name: str
    kind: str
    at: float
    above: tuple[str, ...] = ()
    every: int = DAY
    values: bool = False
    today: bool = False
    waits: bool = False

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
        Job("report", "report", 2, ("early", "load"), values=True, waits=True),
    ),
    "list": (Job("build", "build", 1), Job("report", "report", 4, ("build",), values=True)),
    "dag": (Job("load", "dag", 2, today=True), Job("report", "report", 4, ("load",), today=True)),
}


@dataclass
class World:
    """The source and the code. late: how often rows were added to each hour."""

    jobs: tuple[Job, ...]
    late: Counter = field(default_factory=Counter)
    versions: Counter = field(default_factory=Counter)

    def rows(self, job, tick, version, above):
        """Return what one run writes. above: the tables that it reads."""
        if job.kind in ("load", "dag"):
            return {str(hour): f"{job.name}{version}({hour}+{self.late[job.name, hour]})" for hour in job.window(tick)}
        every = {hour for table in above for hour in table} if above else {ANY_HOUR}
        hours = every if job.kind == "build" else map(str, job.window(tick))
        parts = {hour: [table.get(hour) or table.get(ANY_HOUR, "absent") for table in above] for hour in hours}
        return {hour: f"{job.name}{version}({' '.join(texts)})" for hour, texts in parts.items()}

    def from_scratch(self, now):
        tables = {job.name: {} for job in self.jobs}
        for job in self.jobs:
            for tick in job.ticks(now)[-1 if job.kind == "build" else 0 :]:
                tables[job.name] |= self.rows(job, tick, self.versions[job.name], [tables[one] for one in job.above])
        return tables
