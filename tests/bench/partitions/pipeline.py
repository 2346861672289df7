"""A pipeline per customer on real agents, defined either as job families or in a loop."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from typing import NamedTuple

from tests.bench.shop.sites import Site, until
from tests.bench.shop.usage import peak_memory_mib
from tests.plugins.attempts import write

DAYS = 400
NIGHT = datetime.now(UTC).replace(hour=2, minute=0, second=0, microsecond=0) + timedelta(days=2)
LAST_DAY = NIGHT.date() - timedelta(days=1)  # the night loads it
FIRST_DAY = LAST_DAY - timedelta(days=DAYS)
RESTART_S = 15  # before the night, per agent
SETTLE_S = 1.5  # for the background work that follows a change
JOBS = ("load", "report", "export")
SETTINGS = "project: {name: shop}\nnamespaces: [{name: data, job: {path: jobs}}]\n"

FUNCTIONS = f"""
import pathlib
import prime

DAILY = dict(cron="0 2 * * *", start="{FIRST_DAY}", window="1d")

def load(run, partition):
    return int(partition)

def report(run, partition, load):
    return load

def export(run, partition, report):
    pass
"""
FAMILIES = """
prime.job(load, **DAILY, partitions="customers", writes=["raw.orders"])
prime.job(report, **DAILY, partitions="customers", needs=[load], reads=["raw.orders"])
prime.job(export, **DAILY, partitions="customers", needs=[report])

@prime.job(**DAILY, needs=[report])
def total(run, report):
    pathlib.Path({result!r}).write_text(str(sum(report.values())))
"""
# With a shared table, every report in a loop would wait for every load.
LOOP = """
for key in {keys}:
    common = dict(DAILY, args=dict(partition=key))
    tables = ["raw.orders_" + key]
    loaded = prime.job(load, **common, name="load." + key, writes=tables)
    reported = prime.job(report, **common, name="report." + key, needs=dict(load=loaded), reads=tables)
    prime.job(export, **common, name="export." + key, needs=dict(report=reported))
"""


class CpuTime(NamedTuple):
    """What some commands cost the leader, and the leader and the CLI together."""

    agent_s: float
    total_s: float


class Pipeline:
    """The steps that families and the loop have in common. All requests go to the leader."""

    def __init__(self, site, key_count):
        self.site = site
        self.keys = [str(number) for number in range(key_count)]
        self._find_leader()

    @classmethod
    @contextmanager
    def started(cls, bench, release, key_count, agents=1):
        with Site(bench, release) as site:
            site.environment["SHOP_IMPORTED_DAYS"] = str(DAYS)
            site.shift_s = (NIGHT - timedelta(hours=12)).timestamp() - time.time()
            write(site.project, {"optimus.yaml": SETTINGS})
            site.found(agents, "--keep-ended", "1s")  # so that a night includes its cleanup
            yield cls(site, key_count)

    def _find_leader(self):
        self.leader = max(self.site.agents, key=lambda agent: agent.metric("prime_raft_leader"))
        self._first_term = self.leader.metric("prime_raft_term")

    def timed(self, what, *commands, settle_s=0.0, code=0):
        with self.leader.measured(f"{len(self.keys)} keys: {what}") as cost:
            cli_s = sum(self.site.cli(*command.split(), agent=self.leader, codes=(code,)) for command in commands)
            time.sleep(settle_s)
        return CpuTime(cost.cpu_s, cost.cpu_s + cli_s)

    def record_history(self):
        for job in JOBS:
            self._import([f"{job}.{key}" for key in self.keys])

    def _import(self, jobs):
        body = {"scheduled_at": (NIGHT - timedelta(days=1)).isoformat(), "state": "success"}
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda job: self.leader.api(f"/projects/shop/jobs/{job}/imported", body), jobs))
        time.sleep(SETTLE_S)
        self.site.cli("problems", "--strict", agent=self.leader, codes=(0,))


class Loop(Pipeline):
    """Three ordinary jobs per key. It has no fan-in, because a run can wait for only 100 such jobs."""

    def apply(self):
        write(self.site.project, {"jobs/jobs.py": FUNCTIONS + LOOP.format(keys=self.keys)})
        return self.timed("apply", "job apply", settle_s=SETTLE_S)

    def add_key(self):
        self.keys.append(str(len(self.keys)))
        return self.apply()


class Families(Pipeline):
    """Three families and a fan-in."""

    def __init__(self, site, key_count):
        super().__init__(site, key_count)
        self._result = site.folder / "total"
        self._earlier_elections = 0
        self._earlier_peak_mib = 0

    def apply(self):
        write(self.site.project, {"jobs/jobs.py": FUNCTIONS + FAMILIES.format(result=str(self._result))})
        return self.timed("apply", "job apply", f"partition add customers {' '.join(self.keys)}", settle_s=SETTLE_S)

    def reapply(self):
        with (self.site.project / "jobs/jobs.py").open("a") as file:
            file.write("\nEDITED = True\n")
        return self.timed("apply an edit", "job apply", settle_s=SETTLE_S)

    def add_key(self):
        self.keys.append(str(len(self.keys)))
        return self.timed("add a key", f"partition add customers {self.keys[-1]}", settle_s=SETTLE_S)

    def record_history(self):
        super().record_history()
        self._import(["total"])

    def night_ms(self):
        """Run a night's schedules, and return the leader's CPU time per run."""
        self._restart_before_night()
        runs = len(JOBS) * len(self.keys) + 1
        with self.leader.measured(f"{len(self.keys)} keys: a night") as cost:
            until(self._result.exists, "the fan-in")
            until(self._is_idle, "the last run", pause_s=1)
            time.sleep(SETTLE_S)
        assert int(self._result.read_text()) == sum(map(int, self.keys))
        self.site.cli("problems", "--strict", agent=self.leader, codes=(0,))
        return 1000 * cost.cpu_s / runs

    def _is_idle(self):
        return not any(self.leader.api(f"/runs?state={state}&limit=1")["runs"] for state in ("queued", "running"))

    def _restart_before_night(self):
        self._earlier_elections = self.elections()
        self._earlier_peak_mib = self.peak_mib()
        self.site.restart_at(NIGHT.timestamp() - RESTART_S * len(self.site.agents))
        self._find_leader()
        assert self.site.now_s() < NIGHT.timestamp(), "the night began before the agents were ready"

    def queries(self):
        """Return the cost of each read-only command."""
        commands = {
            "`prime problems`": "problems",
            "`prime days`": f"days --to {LAST_DAY}",
            "planning one day": f"backfill --from {LAST_DAY} --to {LAST_DAY} --again --dry-run",
        }
        return {what: self.timed(what, command) for what, command in commands.items()}

    def oversized_backfill(self):
        command = f"backfill --from {FIRST_DAY} --to {LAST_DAY} --again --yes"
        cost = self.timed("an oversized backfill", command, code=4)
        assert "--from" in self.site.output, self.site.output
        return cost

    def missing_ticks(self):
        return self.leader.api("/problems?consistent=true")["open_ticks"]

    def elections(self):
        """Return the number of elections so far, apart from those that follow a start."""
        term = max(agent.metric("prime_raft_term") for agent in self.site.agents)
        return self._earlier_elections + int(term - self._first_term)

    def peak_mib(self):
        return max(self._earlier_peak_mib, *(peak_memory_mib(agent.pid) for agent in self.site.agents))
