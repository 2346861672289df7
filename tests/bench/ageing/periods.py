"""An agent that lives through several retention periods without a restart. Its clock jumps over the idle hours.

Retention is shortened from a year to four days. The bounds of caches and buffers shrink by the same factor, because
they would otherwise still be filling in the last period, which would hide a leak.
"""

from __future__ import annotations

import signal
import time
from datetime import UTC, datetime, timedelta
from statistics import mean

from tests.bench.ageing.clock import Clock
from tests.bench.shop.bench import Row, note
from tests.bench.shop.sites import DAY_S, Site, until
from tests.bench.shop.usage import resident_bytes, space
from tests.plugins.attempts import write

PERIOD_DAYS = 4  # of every retention setting
SETTLED = 3  # the period from which nothing should grow
LOOKBACK_DAYS = 3
DEPLOY_EVERY_DAYS = 2
POLLS = 3  # of each page, per day
MIB = 1024**2
FIRST_NIGHT = datetime.now(UTC).replace(hour=2, minute=0, second=0, microsecond=0) + timedelta(days=2)

SETTINGS = "project: {name: shop}\nnamespaces: [{name: data, job: {path: jobs}}]\n"
JOBS = """
import pathlib
import random

import prime

VERSION = {version}
DAILY = dict(cron="0 2 * * *", start="{start}", window="1d")

@prime.job(**DAILY, partitions="customers", lookback="{lookback}d")
def load(run, partition):
    print("loading", partition, run.day, "with version", VERSION)
    return [random.random() for _ in range(50)]

@prime.job(**DAILY, partitions="customers", needs=[load], on_stale="run")
def report(run, partition, load):
    return sum(load)

@prime.job(**DAILY, partitions="customers", needs=[report], on_stale="ignore", retries=0)
def export(run, partition, report):
    if pathlib.Path({broken!r}).read_text() == partition:
        raise ConnectionError(f"the server of customer {{partition}} is down on {{run.day}}")

@prime.job(**DAILY, needs=[report], on_stale="run")
def total(run, report):
    return sum(report.values())
"""
PAGES = (
    "/overview",
    "/jobs",
    "/runs?limit=100",
    "/days?days=28",
    "/problems",
    "/replays",
    "/schedules",
    "/tables",
    "/projects/shop/graph",
    "/projects/shop/jobs/total/grid",
)


def measure(bench, key_count, period_count, *, default_bounds):
    """Return the growth of each figure from the settled period to the last. A period's figure is its daily mean."""
    with Site(bench) as site:
        if not default_bounds:
            site.environment["SHOP_BOUNDS_DIVISOR"] = str(365 // PERIOD_DAYS)
        team = Team(site, key_count)
        periods = [[team.live_a_day() for _ in range(PERIOD_DAYS)] for _ in range(period_count)]
        runs = int(team.agent.metric("prime_runs_finished_total"))
    rows = [Row(f"runs in {period_count} periods of {PERIOD_DAYS} days", f"{runs:,}")]
    for what in periods[0][0]:
        means = [mean(day[what] for day in period) for period in periods]
        growth = f"{100 * (means[-1] / means[SETTLED - 1] - 1):+.1f} %"
        measured = ", ".join(f"{each:.2f}" for each in means)
        rows.append(Row(f"{what}, from period {SETTLED} to {period_count}", growth, f"{measured} MiB"))
    return rows


class Team:
    """A team with one agent. Every day has scheduled runs, reloads, a failure and its repair."""

    def __init__(self, site, key_count):
        self._site = site
        self._keys = [str(number) for number in range(key_count)]
        self._day = 0
        self._broken = site.folder / "broken"
        self._clock = Clock(site)
        self._mirror = site.folder / "mirror"
        self._mirror.mkdir()
        site.shift_s = (FIRST_NIGHT - timedelta(hours=12)).timestamp() - time.time()
        options = ["--keep-ended", "1s", "--snapshot-every", "1Mi", "--database", f"sqlite:///{self._mirror}/runs.db"]
        for setting in ("--history-keep", "--log-keep", "--values-keep"):
            options += [setting, f"{PERIOD_DAYS}d"]
        (self.agent,) = site.found(1, *options)
        self.agent.api("/cluster/limits", {"finished_keep": PERIOD_DAYS * DAY_S}, "PUT")
        self._deploy()
        site.cli("partition", "add", "customers", *self._keys, agent=self.agent)

    def live_a_day(self):
        """Go through a day, and return the agent's figures in MiB after the evening's sweep."""
        night_s = FIRST_NIGHT.timestamp() + self._day * DAY_S
        self._broken.write_text(self._keys[self._day % len(self._keys)])
        self._clock.sweep_at(night_s - 60)
        self._clock.advance(60)
        until(self._is_done, "the night", pause_s=1)
        until(self._has_reloaded, "the reloads")
        self._poll()
        self._repair()
        self._day += 1
        if self._day % DEPLOY_EVERY_DAYS == 0:
            self._deploy()
        self._clock.sweep_at(night_s + 12 * 3600)
        figures = self._figures()
        note(f"day {self._day}", **{what.replace(" ", "_"): value for what, value in figures.items()})
        return figures

    def _deploy(self):
        start = FIRST_NIGHT.date() - timedelta(days=1)
        jobs = JOBS.format(version=self._day, start=start, lookback=LOOKBACK_DAYS, broken=str(self._broken))
        write(self._site.project, {"optimus.yaml": SETTINGS, "jobs/jobs.py": jobs})
        self._site.cli("job", "apply", agent=self.agent)

    def _runs(self, query):
        return self.agent.api(f"/runs{query}&limit=1")["runs"]

    def _is_done(self):
        """Whether no tick is due, and no run or replay is unfinished."""
        if any(schedule["due_tick"] for schedule in self.agent.api("/schedules?limit=1000")["schedules"]):
            return False
        if self._runs("?state=queued") or self._runs("?state=running"):
            return False
        return not self.agent.metric("prime_replays_unfinished")

    def _has_reloaded(self):
        self._clock.advance(60)  # the leader looks for stale ticks twice a minute
        time.sleep(0.5)
        until(self._is_done, "an automatic repair", pause_s=1)
        return not self.agent.api("/problems?consistent=true")["stale_ticks"]

    def _poll(self):
        for _ in range(POLLS):
            self.agent.raw("/metrics")
            for page in PAGES:
                self.agent.api(page)

    def _repair(self):
        assert self.agent.api("/problems?consistent=true")["open_ticks"] == 1, "one export should have failed"
        self._broken.write_text("")
        self.agent.api("/repairs", {"project": "shop"})
        until(self._is_done, "the repair")
        assert self.agent.api("/problems?consistent=true")["open_ticks"] == 0, "the repair should have fixed it"

    def _figures(self):
        data = self.agent.data
        self.agent.process.send_signal(signal.SIGSTOP)  # so that no file disappears while it is counted
        try:
            disk = {path.name: space(path).disk_bytes / MIB for path in data.iterdir()}
        finally:
            self.agent.process.send_signal(signal.SIGCONT)
        return {
            "memory": resident_bytes(self.agent.pid) / MIB,
            "disk": sum(disk.values()),
            "disk without the Raft log": sum(disk.values()) - disk["log"],
            "blobs": disk["blobs"],
            "the mirror": space(self._mirror).disk_bytes / MIB,
        }
