"""A pipeline per customer on simulated agents. Tests judge it by what its tasks wrote."""

from __future__ import annotations

import json
from contextlib import contextmanager
from dataclasses import replace

from tests.days.compared import report_of
from tests.days.project import hours
from tests.days.search.simulation import Simulation
from tests.days.warehouse.tasks import Attempt
from tests.days.warehouse.timetables import MINUTE

FACTORS = {"acme": 10, "globex": 100, "initech": 1000, "hooli": 10_000}
SKIPPED = 99


def march(day, hour=12):
    """Return a time in March 2026, on the clock of the simulation."""
    return (day - 2) * 24 + hour


def date(day):
    return f"2026-03-{day:02}"


def job(name, at=2, *, needs=(), partitions="customers", window="1d", behavior=None, **keys):
    """Return a job's spec. `at` is its hour, its cron expression, or the job that it runs after."""
    config = {"IMAGE": "none", "WORK": name, "READS": " ".join(needs)}
    task = {"name": "container", "executor": "sim", "config": config, "skip_exit_code": [SKIPPED]}
    schedule = {"interval": f"0 {at} * * *" if isinstance(at, int) else at, "start_date": date(1)}
    return {
        "version": 3,
        "name": name,
        "owner": "me",
        "schedule": {"after": at} if at in needs else schedule,
        "dependencies": [{"job": upstream} for upstream in needs],
        "task": task | ({"window": {"size": window}} if window else {}),
        "behavior": {"needs_ticks": "all" if window else "latest", **(behavior or {})},
        **({"partitions": partitions} if partitions else {}),
        **keys,
    }


def total(at=2, needs=("report",), **keys):
    return job("total", at, needs=needs, partitions=None, **keys)


LOAD = job("load", writes=["raw.orders"])
REPORT = job("report", "load", needs=["load"], reads=["raw.orders"], inputs=["load"])
TOTAL = total(inputs=["report"])


class Shop(Simulation):
    """A load writes the day of the month times its customer's factor. Any other job writes the sum of what it reads.

    Attributes:
        tables: by job, the values by key and day. An unpartitioned job has the key "".
        exits: the exit codes other than 0, by job, key and day.
        late: the amounts that have reached the source since, by key and day.
    """

    def __init__(self, day):
        super().__init__(march(day), self._begin)
        self.tables = {}
        self.exits = {}
        self.late = {}
        self._started = []

    def _begin(self, environment):
        name = environment["WORK"]
        key = environment.get("PRIME_PARTITION", "")
        first, end = (int(hours(environment[edge]) // 24) + 2 for edge in ("DSTART", "DEND"))
        self._started.append(f"{name}.{key} {first}" if key else f"{name} {first}")
        above = [row for upstream in environment["READS"].split() for row in self.tables.get(upstream, {}).items()]
        above = [((other, day), value) for (other, day), value in above if not key or other in (key, "")]
        if first == end:
            rows = dict(above)  # a full rebuild
        elif "INPUTS" in environment:
            ticks = [tick for member in json.loads(environment["INPUTS"]).values() for tick in member]
            rows = {(key, first): sum(tick["outputs"].get("value", 0) for tick in ticks)}
        elif environment["READS"]:
            rows = {(key, first): sum(value for (_key, day), value in above if first <= day < end)}
        else:
            rows = {(key, first): first * FACTORS.get(key, 1) + self.late.get((key, first), 0)}

        def ended(exit_code):
            if exit_code == 0:
                self.tables.setdefault(name, {}).update(rows)

        value = sum(rows.values())
        attempt = Attempt(MINUTE, self.exits.get((name, key, first), 0), {"value": value}, ended)
        return replace(attempt, data_report=report_of("raw.orders", {first: str(value)}))

    def deploy(self, *jobs, namespace="n", **options):
        return self.call("applyJobs", {"specs": files(jobs), **options}, namespace=namespace)

    def change(self, **body):
        return self.call("changePartitions", body, namespace="n", set="customers")

    def add(self, *keys, first=None, **options):
        return self.change(add=[{"key": key, "from": first and date(first)} for key in keys], **options)

    def remove(self, key, last):
        return self.change(remove=[{"key": key, "to": date(last)}])

    def ran(self, until=None):
        """Let the cluster finish its work, and return the tasks since the last call, such as `load.acme 3`."""
        self.until(until or self.now)
        self.until_rest()
        started, self._started = self._started, []
        return sorted(started)

    def backfill(self, first, last, *, again=False, **body):
        self.call("startRepair", {"backfill": {"from": date(first), "to": date(last), "again": again}, **body})
        return self.ran()

    def do(self, command):
        code, output = self.type(f"prime {command}")
        assert code == 0, output
        return self.ran()

    def written(self, name="total", key=""):
        return {day: value for (other, day), value in self.tables.get(name, {}).items() if other == key}

    def troubles(self):
        """Return the numbers of missing and of stale ticks."""
        found = self.problems()
        return found["open_ticks"], found["stale_ticks"]

    def is_green(self):
        return self.type("prime problems --strict")[0] == 0 and not self.has_runs


def files(jobs):
    return [{"path": f"{spec['name']}/job.yaml", "yaml": json.dumps(spec)} for spec in jobs]


@contextmanager
def shop_with(*jobs, keys=("acme", "globex"), loaded=True, day=4):
    """Start at noon on a day in March, with these jobs and keys. `loaded` backfills all earlier days."""
    shop = Shop(day)
    with shop.running():
        shop.deploy(*(jobs or (LOAD, REPORT, TOTAL)))
        shop.add(*keys)
        if loaded:
            shop.backfill(1, day - 1)
        try:
            yield shop
        except AssertionError as error:
            shop.type("prime problems")
            error.add_note("\n".join(shop.transcript[-40:]))
            raise
