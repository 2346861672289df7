"""Repairs under one reconciler that lives as long as a leader, and random stories with every kind of change."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from random import Random

from agent.days.reconciler.headway import Stock
from agent.days.reconciler.reconciler import AGAIN_MS, QUIET_MS, Reconciler
from agent.errors import Refusal
from agent.leader.replay_scheduler import ticks_after
from agent.runtable import commands as c
from agent.runtable.indexes.change_list import ChangeList
from agent.runtable.rows.model import Reason
from agent.runtable.rows.replay_rows import ReplayPlan
from agent.runtable.rows.tick_rows import StaleEdit
from agent.runtable.runs.namespace_room import room
from agent.runtable.ticks.stale_ticks import examined
from agent.util.value_file import Held
from tests.runtable.hourly import at, on
from tests.runtable.repairing import Repairing, Source, _result, repaired
from tests.runtable.teams import govern, policy

JOBS = "abcdef"
HOURS = range(6)
STEPS = 60


@dataclass
class _FailingSource(Source):
    """A source that cannot read the history of one job."""

    broken: str = ""

    async def inheritance(self, job, tick_ms, above):
        if job.job == self.broken:
            raise Refusal("unavailable", "the history cannot be read", 503)
        return await super().inheritance(job, tick_ms, above)


class Leader(Repairing):
    """A driver that keeps its reconciler, and checks no invariants.

    Attributes:
        sizes: the bytes of the value that each run of a job returns.
        visits: those of all passes so far.
        is_examining: the queued results count as examined at once.
    """

    def __init__(self, awaits, sizes=None, bytes_max=10**9):
        super().__init__(awaits=awaits)
        self.sizes = sizes or {}
        self.visits = 0
        self.is_examining = True
        self.examined = 0
        self.stock = Stock({}, {}, bytes_max, ChangeList())
        self.source = _FailingSource(self.table, awaits)
        self.reconciler = Reconciler(self.source, lambda: self.stock)

    def say(self, command, *, checked=False):
        return super().say(command, checked=checked)

    def proposals(self):
        if self.is_examining:
            self.examined = self.table.rows.results_count
        commands = _result(self.reconciler.proposals(self.table, self.now_ms, self.examined))
        self.visits += self.reconciler.visited
        return commands

    def complete(self, run, reason=None):
        """Let a run that has begun end, and store its value."""
        if run.job in self.sizes and reason is None:
            self.store(run.job, run.scheduled_at_ms, self.sizes[run.job])
        self.go("bq2bq", reason, run.id)

    def store(self, job, tick_ms, size):
        key = ("p", job)
        self.stock.values.setdefault(key, {})[str(tick_ms)] = Held("", "p", "n", job, "", tick_ms, self.now_ms, size)
        self.stock.sizes[key] = max(size, self.stock.sizes.get(key, 0))
        self.stock.changes.add(f"p/{job}")


class Story:
    """Six jobs with random dependencies, whose repairs meet random changes. The leader acts after each one."""

    def __init__(self, seed, leader_type=Leader):
        rng = self._rng = Random(seed)
        awaits = {job: [above for above in JOBS[:place] if rng.random() < 0.3] for place, job in enumerate(JOBS)}
        sizes = {job: rng.randint(1, 3) for job in JOBS if rng.random() < 0.5} if seed % 2 else {}
        self.leader = leader_type(awaits, sizes, rng.choice([6, 12, 20, 1000]))
        self.leader.found(slots=1000)
        for job in (*JOBS, "outside"):
            self.leader.put(job)
        self.leader.now_ms = at(10)
        self._outside_hour = 0
        self._names = (f"r{number}-" for number in range(STEPS + 1))

    def play(self):
        """Return how many jobs the guard has found."""
        rare = (self._replay, self._stop, self._resume, self._govern, self._run_by_hand, self._cancel_run, self._break)
        rare += (self._examine, self._mark_stale, self._change_values, self._open_gates, self._apply)
        actions = (*rare, *[self._repair, self._wait, self._advance_replays] * 2, *[self._complete] * 14)
        self._repair()
        for _ in range(STEPS):
            self.leader.lead()
            with suppress(IndexError):  # the action has nothing to choose from
                self._rng.choice(actions)()
        self.leader.lead()
        return self.leader.reconciler.missed

    def _repair(self):
        rng = self._rng
        hours = HOURS[rng.randrange(3) : rng.randint(3, 6)]
        jobs = [repaired(job, *hours, at_once=rng.choice([0, 0, 1])) for job in JOBS if rng.random() < 0.7]
        latest = (0,) if rng.random() < 0.2 else ()
        terms = {"parallel": rng.randint(1, 4), "stale": rng.random() < 0.5, "latest": latest}
        self.leader.say(self.leader.command(jobs, name=next(self._names), **terms))

    def _replay(self):
        jobs = tuple(repaired(job, *HOURS[self._rng.randrange(5) :]) for job in self._rng.sample(JOBS, 2))
        self.leader.say(c.CreateReplay(self.leader.now_ms, next(self._names), ReplayPlan(jobs), "me", "a1", "", "", 1))

    def _advance_replays(self):
        table = self.leader.table
        for replay in [table.rows.replays[replay_id] for replay_id in table.replaying.ready]:
            cursor = replay.progress[0].cursor
            ticks = tuple(ticks_after(replay.plan, 0, cursor))
            gates = ((on("outside", self._outside_hour),),) if ticks and self._rng.random() < 0.3 else ()
            is_done = len(ticks) <= 1
            self.leader.say(
                c.ReplayTicks(self.leader.now_ms, replay.id, 0, replay.round, cursor, ticks[:1], is_done, gates)
            )

    def _stop(self):
        self.leader.stop(self._rng.choice(list(self.leader.table.rows.replays)))

    def _resume(self):
        self.leader.resume(self._rng.choice(list(self.leader.table.rows.replays)), failed=True)

    def _govern(self):
        govern(self.leader, n=policy(unfinished_runs=self._rng.choice([1, 2, 100])))

    def _run_by_hand(self):
        """Give a tick a run outside of the repairs, which may wait for a job that no repair knows."""
        gates = (on("outside", self._outside_hour),) if self._rng.random() < 0.5 else ()
        if room(self.leader.table, "p", "n"):
            self.leader.accept(self._rng.choice(JOBS), self._rng.choice(HOURS), *gates)

    def _open_gates(self):
        if room(self.leader.table, "p", "n"):
            self.leader.ran("outside", self._outside_hour)
            self._outside_hour += 1

    def _cancel_run(self):
        self.leader.cancel(self._rng.choice(list(self.leader.table.rows.runs)))

    def _complete(self):
        run = self._rng.choice([run for run in self.leader.table.rows.runs.values() if run.begun])
        self.leader.complete(run, Reason.EXIT_CODE if self._rng.random() < 0.15 else None)

    def _wait(self):
        self.leader.now_ms += self._rng.choice([1, QUIET_MS, AGAIN_MS])

    def _break(self):
        self.leader.source.broken = self._rng.choice([*JOBS, *[""] * 6])

    def _examine(self):
        self.leader.is_examining = not self.leader.is_examining

    def _mark_stale(self):
        """Change a tick record without any run."""
        leader = self.leader
        job = self._rng.choice(JOBS)
        edit = StaleEdit(f"p/{job}", at(-1), at(self._rng.choice(HOURS)), "p/a", stale=self._rng.random() < 0.5)
        head = examined(leader.table)
        leader.say(c.FoundStale(leader.now_ms, head, head, (edit,)))

    def _apply(self):
        self.leader.put(self._rng.choice(JOBS), supersedes=self._rng.random() < 0.5)

    def _change_values(self):
        """Delete the values of a job, or let one arrive from another agent."""
        job = self._rng.choice(list(self.leader.sizes))
        if self._rng.random() < 0.5:
            self.leader.store(job, at(self._rng.choice(HOURS)), self._rng.randint(1, 4))
        else:
            self.leader.stock.values.pop(("p", job), None)
            self.leader.stock.changes.add(f"p/{job}")
