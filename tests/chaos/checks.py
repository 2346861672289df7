"""Checks of the promises on each log entry, when the first agent applies it."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from agent.replication.history_writer import rows_of
from agent.replication.replica import REPEATABLE
from agent.runtable import codec
from agent.runtable import commands as c
from agent.runtable.apply import Applied
from agent.runtable.rows.model import Origin, Run, RunState, tick_key
from agent.runtable.table import Table
from consensus.messages import Entry, EntryKind
from tests.chaos import check_shutdowns
from tests.chaos.check_approvals import ApprovalChecks
from tests.chaos.check_notifications import NotificationChecks
from tests.chaos.check_replays import ReplayChecks
from tests.chaos.check_schedules import ScheduleChecks
from tests.chaos.check_states import StateChecks
from tests.chaos.check_waits import WaitChecks
from tests.chaos.clocks import Clocks
from tests.chaos.machine import Step
from tests.simulator.invariants import Violation

if TYPE_CHECKING:
    from tests.chaos.cluster import ChaosCluster


SAID_TWICE: Final = (  # of which the second does nothing, whenever it comes
    *REPEATABLE,
    c.Assign,
    c.Adopt,
    c.AdvanceTime,
    c.ClearRun,
    c.GateAnswered,
    c.ReplayTicks,
    c.StartRepairTick,
    c.StartRepairBatch,
    c.EndRepairPart,
    c.TickOverdue,
    c.ScheduleTicks,
    c.StartTriggered,
    c.Delivered,
    c.NotDelivered,
    c.PutState,
    c.Decide,
)


class Checks:
    """index: the last entry that anybody has applied. final: how each run has ended. tests: those that were tests.

    said: the newest entries that may be said twice.

    begun, waiting: how many runs have not ended, of those that have begun and of the others. unfinished: their ids.
    has_jobs: whether users can run something.  newest: a table that has all which anybody has applied.
    """

    def __init__(self, cluster: ChaosCluster) -> None:
        self._cluster = cluster
        self.index = 0
        self.final: dict[str, RunState] = {}
        self.ended: dict[str, Run] = {}  # as each has ended last
        self.tests: set[str] = set()
        self.run_of_key: dict[str, str] = {}
        self.answers: dict[str, str] = {}  # key -> the run, pipeline or replay that a client was told of
        self.runs_of: dict[str, tuple[str, ...]] = {}  # of each pipeline
        self.begun = self.waiting = 0
        self.unfinished: list[str] = []
        self.said: deque[bytes] = deque(maxlen=300)
        self.has_jobs = False
        self.newest: Table | None = None
        self.counts: Counter[str] = Counter()
        self.waits = WaitChecks(cluster)
        self.replays = ReplayChecks(self.waits.ticks)
        self.notices = NotificationChecks(cluster)
        self.schedules = ScheduleChecks()
        self.states = StateChecks()
        self.approvals = ApprovalChecks()
        self.clocks = Clocks(cluster)

    def answered(self, key: str, run_id: str) -> None:
        """P2: a client was told that its request has this run."""
        if self.answers.setdefault(key, run_id) != run_id:
            self._cluster.broke(Violation(f"same request, same run (P2): {key} is {self.answers[key]} and {run_id}"))

    def applied_first(self, table: Table, entry: Entry, applied: Applied, steps: Sequence[Step]) -> None:
        """See `machine.Judge`."""
        self.index, self.newest = entry.index, table
        command = codec.decode(entry.data) if entry.kind is EntryKind.NORMAL and entry.data else None
        if command is None:
            return
        self.counts[f"{type(command).__name__} {applied.code}"] += 1
        if isinstance(command, SAID_TWICE):
            self.said.append(entry.data)
        if self._cluster.trace is not None:
            self._cluster.note(f"applied {entry.index}: {applied.code} {command}")
        self._ended(entry.index, command, applied, steps)
        if applied.finished:
            self._cluster.history.append(rows_of(entry.index, applied.finished))
            self.ended |= {one.run.id: one.run for one in applied.finished}
        if isinstance(command, c.SubmitRun | c.SubmitPipeline | c.CreateReplay):
            self._submitted(command, applied)
        elif isinstance(command, c.AgentLost | c.AssumeStopped) and applied.ok:
            self._lost(command.agent, command.epoch)
        elif isinstance(command, c.AgentRemoved) and applied.ok:
            epoch = self._cluster.host(command.agent).ephemeral_epoch
            self._lost(command.agent, epoch, first=epoch)  # earlier epochs are agents with a loss of their own
        done = command if applied.ok else None
        if done is not None:
            self._cluster.autoscaler.check(table, done)
        self.waits.look(table, done, steps)
        self.replays.look(table, done, steps)
        self.notices.look(table, done, steps)
        self.schedules.look(table, done)
        self.states.look(table, applied)
        self.approvals.look(done, steps)
        check_shutdowns.look(self._cluster.world, done, steps)
        self.counts["approved starts"] = len(self.approvals.started)
        if self._cluster.chaos.clocks:
            self.clocks.look(table, done, steps)
        if steps:
            runs = table.rows.runs
            self.unfinished = list(runs)
            self.begun = sum(run.begun for run in runs.values())
            self.waiting = len(runs) - self.begun
        self.has_jobs = bool(table.rows.jobs)

    def _ended(self, index: int, command: codec.AnyCommand, applied: Applied, steps: Sequence[Step]) -> None:
        """P4: a run ends once, unless somebody has it run again."""
        if isinstance(command, c.ClearRun | c.ClearRuns):
            for step in steps:
                self.final.pop(step.new.id, None)
        for one in applied.finished:
            if one.run.id in self.final:
                raise Violation(f"final is final (P4): {one.run.id} ends again at {index}")
            self.final[one.run.id] = one.run.state
            if one.run.origin is Origin.TEST:
                self.tests.add(one.run.id)
            self.counts[f"runs that ended {one.run.state}"] += 1

    def _submitted(self, command: c.SubmitRun | c.SubmitPipeline | c.CreateReplay, applied: Applied) -> None:
        asked, key = _asked(command), command.request
        if isinstance(command, c.SubmitRun) and command.origin is Origin.SCHEDULE:
            key = tick_key(command.project, command.job, command.scheduled_at_ms, Origin.SCHEDULE)
        if applied.code == "ok" and isinstance(command, c.SubmitPipeline):
            self.runs_of[asked] = tuple(one.run_id for one in command.runs)
        if applied.code == "ok" and self.run_of_key.setdefault(key, asked) != asked:
            raise Violation(f"same request, same run (P2): {key} is accepted again")
        if applied.ok and self.run_of_key[key] != applied.run_id:
            raise Violation(f"same request, same run (P2): {key} gets {applied.run_id}")

    def _lost(self, agent: str, epoch: int, *, first: int = 0) -> None:
        """P3: whatever of that epoch could be fenced has ended before its loss counts."""
        engine = self._cluster.host(agent).engine
        for work in engine.works.values():
            if work.outcome is None and not work.waits and first <= work.intent.epoch <= epoch:
                text = f"{work.name} runs when {agent} is lost with epoch {epoch}"
                raise Violation(f"lost means stopped (P3): {text}")

    def left(self) -> list[str]:
        """P1: the runs that a client was told of, and that have not ended."""
        told = [run_id for one in self.answers.values() for run_id in self.runs_of.get(one, (one,))]
        return sorted(run_id for run_id in told if run_id not in self.final and run_id not in self.replays.ended)


def _asked(command: c.SubmitRun | c.SubmitPipeline | c.CreateReplay) -> str:
    if isinstance(command, c.SubmitPipeline):
        return command.pipeline
    return command.run_id if isinstance(command, c.SubmitRun) else command.replay_id
