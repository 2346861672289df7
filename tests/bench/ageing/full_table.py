"""An agent whose table has as many finished runs and replays as the default limits allow.

The rows are copies of real ones, in the pattern that a nightly lookback leaves. The history does not get these runs,
because it stays on disk.
"""

from __future__ import annotations

import math
import random
from contextlib import closing, contextmanager
from datetime import timedelta

from msgspec.structs import replace

from agent.runtable import codec
from agent.runtable.rows.model import Origin, RunState, tick_key
from agent.runtable.rows.replay_rows import Progress, ReplayState
from agent.runtable.runs.replays import KEPT_MAX
from agent.runtable.table import Table
from agent.runtable.ticks.spared_runs import SPARED_MAX
from agent.store.blobs import BlobStore
from agent.util import ids
from tests.bench.ageing.clock import Clock
from tests.bench.partitions.pipeline import LAST_DAY, NIGHT, Families
from tests.bench.runs.finished import replace_state, stored_state
from tests.bench.shop.bench import Row, note
from tests.bench.shop.sites import DAY_S, until
from tests.bench.shop.usage import cpu_s, memory_mib, peak_memory_mib

DAY_MS = 1000 * DAY_S
LOOKBACK_DAYS = 3
DAY = str(LAST_DAY - timedelta(days=1))  # the last one that is recorded
BACKFILL = {"project": "shop", "backfill": {"from": DAY, "to": DAY, "again": True}}


def measure(bench, key_count, deploy_every_days):
    """Return the agent's memory before the table is filled, after a start, and after a day's work."""
    with Families.started(bench, bench.current, key_count) as pipeline:
        site, agent = pipeline.site, pipeline.leader
        pipeline.apply()
        pipeline.record_history()
        _leave_samples(agent)
        rows = [Row(f"memory with {3 * key_count:,} members and no past", f"{memory_mib(agent.pid)} MiB")]
        site.stop()
        content = _fill(agent.data, deploy_every_days)
        clock = Clock(site)
        agent.start().ready()
        start = f"{content}; the start took {cpu_s(agent.pid):.1f} s of CPU time"
        rows.append(Row("memory after a start with the limits full", f"{memory_mib(agent.pid)} MiB", start))
        with _step(agent, "a day for all keys"):
            repair = agent.api("/repairs", BACKFILL)["repair"]["id"]
            assert _final_state(agent, repair) == "success"
        for page in ("/overview", "/jobs", "/days?days=28", "/problems", "/replays", "/runs?limit=100"):
            with _step(agent, page):
                agent.api(page)
        with _step(agent, "a sweep"):
            clock.sweep_at(site.now_s() + 3600)
        peak = f"peak: {peak_memory_mib(agent.pid)} MiB"
        rows.append(Row("memory after loading a day for all keys, and a sweep", f"{memory_mib(agent.pid)} MiB", peak))
    return rows


@contextmanager
def _step(agent, what):
    before_s = cpu_s(agent.pid)
    yield
    note(what, cpu_s=cpu_s(agent.pid) - before_s, memory_mib=memory_mib(agent.pid), peak_mib=peak_memory_mib(agent.pid))


def _leave_samples(agent):
    """Start a backfill of all members, and cancel it after its first success."""
    repair = agent.api("/repairs", BACKFILL | {"parallel": 1})["repair"]["id"]
    until(lambda: agent.api("/runs?origin=replay&state=success&limit=1")["runs"], "the first run")
    agent.api(f"/replays/{repair}/cancel", {})
    assert _final_state(agent, repair) == "cancelled"


def _final_state(agent, repair):
    while (state := agent.api(f"/repairs/{repair}/wait?timeout=30")["repair"]["state"]) == "running":
        pass
    return state


def _fill(data_dir, deploy_every_days):
    """Add past nights to a stopped agent's table, and describe the result."""
    with (
        stored_state(data_dir) as (durable, history, rows),
        closing(BlobStore(data_dir / "blobs")) as blobs,
    ):
        past = Past(rows, blobs)
        members = sum(len(replay.plan.jobs) for replay in past.samples)
        runs = rows.limits.finished_max + SPARED_MAX - len(rows.finished)
        nights_with_runs = math.ceil(runs / members / (1 + LOOKBACK_DAYS))
        nights = max(nights_with_runs, math.ceil(KEPT_MAX / len(past.samples)))
        for night in range(nights):
            days_ago = nights - night + 1
            if night % deploy_every_days == 0:
                past.deploy()
            past.add_night(days_ago, with_runs=night >= nights - nights_with_runs)
        past.trim()
        table = Table(rows)
        replace_state(durable, history, table)
        size_mib = sum(map(len, table.image())) / 2**20
    return f"{len(rows.finished):,} runs and {len(rows.replays)} replays, in a snapshot of {size_mib:.0f} MiB"


class Past:
    """Adds rows to a table. Its samples are the replays of one backfill, and the row of a successful run."""

    def __init__(self, rows, blobs):
        self.samples = list(rows.replays.values())
        self._rows = rows
        self._blobs = blobs
        self._last_real_index = rows.index
        self._random = random.Random(1)
        self._run = next(row for row in rows.finished.values() if row.replay and row.state is RunState.SUCCESS)

    def deploy(self):
        """Give every job a new bundle. Bundles are JSON, so a space changes only their digests."""
        for number, sample in enumerate(self.samples):
            bundles = self._blobs.put_all([self._blobs.get(job.bundle) + b" " for job in sample.plan.jobs])
            jobs = [
                replace(job, bundle=bundle, run=codec.encode(replace(codec.run_of(job), bundle=bundle)))
                for job, bundle in zip(sample.plan.jobs, bundles, strict=True)
            ]
            self.samples[number] = replace(sample, plan=replace(sample.plan, jobs=tuple(jobs)))

    def add_night(self, days_ago, *, with_runs):
        """Add the replays that reload the days before a night, and optionally all runs of that night."""
        night_ms = round(1000 * NIGHT.timestamp()) - days_ago * DAY_MS
        reloaded = range(night_ms - LOOKBACK_DAYS * DAY_MS, night_ms, DAY_MS)
        parts = tuple(ids.REPLAY + self._new_id() for _ in self.samples)
        for part, sample in zip(parts, self.samples, strict=True):
            self._add_replay(sample, part, parts, reloaded)
            for job in sample.plan.jobs if with_runs else ():
                self._add_run(job, night_ms, night_ms, "")
                for tick_ms in reloaded:
                    self._add_run(job, tick_ms, night_ms, part)

    def _add_replay(self, sample, replay_id, parts, ticks):
        jobs = tuple(replace(job, stretches=((ticks[0], ticks[-1]),), total=len(ticks)) for job in sample.plan.jobs)
        terms = replace(sample.plan.repair, parts=parts, backfill=None, again=(), automatic=True)
        progress = Progress(exhausted=True, made=len(ticks), counts={"success": len(ticks)})
        self._rows.replays[replay_id] = replace(
            sample,
            id=replay_id,
            plan=replace(sample.plan, jobs=jobs, repair=terms),
            progress=(progress,) * len(jobs),
            state=ReplayState.SUCCESS,
            whole=True,
            cancelled_by=None,
        )

    def _add_run(self, job, tick_ms, night_ms, replay_id):
        rows = self._rows
        rows.index += 1
        run_id = self._new_id()
        origin = Origin.REPLAY if replay_id else Origin.SCHEDULE
        rows.ticks[tick_key(job.project, job.job, tick_ms, replay_id or origin)] = run_id
        rows.finished[run_id] = replace(
            self._run,
            job=job.job,
            scheduled_at_ms=tick_ms,
            origin=origin,
            index=rows.index,
            finished_at_ms=night_ms,
            changed_index=self._run.changed_index and self._run.changed_index + rows.index - self._run.index,
            replay=replay_id,
        )

    def _new_id(self):
        return ids.spelled(self._random.getrandbits(ids.BITS))

    def trim(self):
        """Drop the oldest copies beyond the limits, and spare the oldest runs that remain."""
        rows = self._rows
        real = len(self.samples)
        for replay_id in list(rows.replays)[real : real + len(rows.replays) - KEPT_MAX]:
            del rows.replays[replay_id]
        copies = [run_id for run_id, row in rows.finished.items() if row.index > self._last_real_index]
        excess = len(rows.finished) - rows.limits.finished_max - SPARED_MAX
        for run_id in copies[:excess]:
            del rows.finished[run_id]
        rows.ticks = {tick: run_id for tick, run_id in rows.ticks.items() if run_id in rows.finished}
        rows.spared = {run_id: rows.finished[run_id].index for run_id in copies[excess : excess + SPARED_MAX]}
