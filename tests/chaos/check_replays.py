"""Checks of replays: each tick has one run that counts, a cancel also ends the runs, and every replay ends."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Final

from agent.runtable import codec
from agent.runtable import commands as c
from agent.runtable.rows.model import RUN_FINAL, RunState, tick_key
from agent.runtable.rows.replay_rows import Replay, ReplayState, Reprocess
from agent.runtable.table import Table
from tests.chaos.check_waits import Tick, TickState
from tests.chaos.jobs import HOUR_MS, PROJECT, SOURCE
from tests.chaos.machine import Step
from tests.simulator.invariants import Violation

GOOD: Final = frozenset({RunState.SUCCESS, RunState.SKIPPED})


class ReplayChecks:
    """going, ended: the ids of replays, as clients may name them."""

    def __init__(self, ticks: Mapping[Tick, TickState]) -> None:
        """ticks: what `check_waits` knows of them."""
        self._ticks = ticks
        self._runs: dict[tuple[str, int, str, int], str] = {}  # (replay, round, job, tick) -> run
        self._known: set[str] = set()
        self.going: list[str] = []
        self.ended: list[str] = []

    def look(self, table: Table, command: codec.AnyCommand | None, steps: Sequence[Step]) -> None:
        """After each entry. command: None = it was refused."""
        for new in (step.new for step in steps if step.old is None and step.new.replay):
            if new.id in self._known:
                continue  # brought back
            self._known.add(new.id)
            replay = table.rows.replays[new.replay]
            key = (replay.id, replay.round, new.job, new.scheduled_at_ms)
            if self._runs.setdefault(key, new.id) != new.id:
                raise Violation(f"a tick has one run (P2): {new.id} is another than {self._runs[key]}, of {key}")
            if not new.final and (replay.final or replay.cancelled_by is not None):
                raise Violation(f"a replay that was ended makes no run more: {new.id} of {replay.id}")
        if isinstance(command, c.ReplayTicks) and command.replay_id in table.rows.replays:
            self._passed_by(table.rows.replays[command.replay_id], command)
        if isinstance(command, c.CancelReplay):
            _check_cancelled(table, command.replay_id)
        if (
            isinstance(command, c.CreateReplay | c.CreateRepair | c.EndRepairPart | c.CancelReplay | c.ResumeReplay)
            or steps
        ):
            replays = table.rows.replays.values()
            self.going = [one.id for one in replays if not one.final]
            self.ended = [one.id for one in replays if one.final]

    def _passed_by(self, replay: Replay, command: c.ReplayTicks) -> None:
        """A tick that was looked at for the first time and given no run has one that is good enough.

        None is where what it waits for was run again. A job downstream has runs for what waits for this replay alone.
        """
        plan, job, cursor = replay.plan, replay.plan.jobs[command.job].job, replay.progress[command.job].cursor
        if replay.round > 1 or cursor is None:
            return
        good = {Reprocess.NONE: RUN_FINAL, Reprocess.FAILED: GOOD, Reprocess.COMPLETED: ()}[plan.reprocess]
        for tick_ms in command.ticks:
            if plan.comes_after(tick_ms, cursor) or (replay.id, 1, job, tick_ms) in self._runs:
                continue
            tick = self._ticks.get((PROJECT, job, tick_ms), TickState())
            awaited = [at for at in (tick_ms - HOUR_MS, tick_ms) if command.job and plan.jobs[0].has(at)]
            renewed = any((replay.id, 1, SOURCE, at) in self._runs for at in awaited)
            if not tick.going and (renewed or tick.last not in good) and (awaited or not command.job):
                raise Violation(f"each tick has its run (P1): {replay.id} passes by {job} {tick_ms}, which has {tick}")

    def check_end(self, table: Table) -> None:
        """Everything has come to rest. Raises Violation."""
        for replay in table.rows.replays.values():
            if not replay.final:
                raise Violation(f"accepted means it will end (P1): replay {replay.id}")
            if replay.plan.repair is None:  # the model warehouse checks which ticks a repair runs
                _check_ticks(table, replay)


def _check_cancelled(table: Table, replay_id: str) -> None:
    """R24: a cancel is one of its runs as well."""
    left = [run.id for run in table.rows.runs.values() if run.replay == replay_id and not run.ending]
    if left:
        raise Violation(f"a cancelled replay's runs end (R24): {left} of {replay_id} go on")


def _check_ticks(table: Table, replay: Replay) -> None:
    """Each tick of each job has exactly one run that counts, or had one before where that is enough."""
    rows = table.rows
    for job, progress in zip(replay.plan.jobs, replay.progress, strict=True):
        ticks = [at for first, last in job.stretches for at in range(-(-first // HOUR_MS) * HOUR_MS, last + 1, HOUR_MS)]
        counting = [rows.ticks.get(tick_key(job.project, job.job, tick_ms, replay.id)) for tick_ms in ticks]
        states = Counter(str(rows.finished[run_id].state) for run_id in counting if run_id is not None)
        if states != Counter(progress.counts):
            raise Violation(f"the counts of a replay (P1): {replay.id}, {job.job}: {progress}, its ticks {states}")
        whole = replay.state is not ReplayState.CANCELLED and not replay.stopped
        if whole and len(ticks) != sum(states.values()) + progress.passed:
            raise Violation(f"each tick has its run (P1): {replay.id}, {job.job}: {progress}, its ticks {states}")
