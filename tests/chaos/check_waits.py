"""Checks of waiting runs and what they share: limits, gates, slots, pools, the share of replays.

They use what runs were given, what has ended and how endpoints responded, and not the indexes of the table.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from agent.jobspec.render.template_context import rfc3339
from agent.runtable import codec
from agent.runtable import commands as c
from agent.runtable.rows.agent_rows import Agent
from agent.runtable.rows.gate_rows import Gate, GateKind, GateState, TriggerRule
from agent.runtable.rows.model import Instance, InstanceState, Origin, Overlap, Run, RunState
from agent.runtable.table import Table
from tests.chaos.machine import Step
from tests.simulator.invariants import Violation

if TYPE_CHECKING:
    from tests.chaos.cluster import ChaosCluster

Tick = tuple[str, str, int]
OF_TICKS = (Origin.SCHEDULE, Origin.REPLAY, Origin.EXTERNAL)


@dataclass(slots=True)
class TickState:
    """going: runs of a tick that have not ended. last: how the newest ended. succeeded_at: the entry of a success."""

    going: set[str] = field(default_factory=set)
    last: RunState | None = None
    succeeded_at: int = 0

    @property
    def good(self) -> bool:
        """Whether who waits for it may begin."""
        return not self.going and self.last is RunState.SUCCESS


class WaitChecks:
    """See the module."""

    def __init__(self, cluster: ChaosCluster) -> None:
        self._cluster = cluster
        self.ticks: defaultdict[Tick, TickState] = defaultdict(TickState)
        self._open: set[tuple[str, int]] = set()  # gates: the run, and its place there

    def look(self, table: Table, command: codec.AnyCommand | None, steps: Sequence[Step]) -> None:
        """After each entry. command: None = it was refused."""
        self._note_ticks(table.rows.index, steps)
        for step in steps:
            self._gates(table, step.new)
            self._waits_free(step.new)
            if step.new.max_active:
                self._cluster.world.limits[step.new.id] = step.new.job, step.new.max_active
        for job in {(one.new.project, one.new.job) for one in steps if one.new.max_active}:
            self._limit(table, job)
        for step in steps:
            if step.old is None and step.new.max_active and not isinstance(command, c.ClearRun | c.ClearRuns):
                self._overlap(table, step.new)
        if isinstance(command, c.Assign):
            self._given(table, command)

    # -- limits (R2) -------------------------------------------------------------------------------------------------

    def _limit(self, table: Table, job: tuple[str, str]) -> None:
        runs = [run for run in table.rows.runs.values() if (run.project, run.job) == job]
        most = max((run.max_active for run in runs), default=0)
        given = [run.id for run in runs if not (run.held or run.lends) and any(one.attempts for one in run.instances)]
        if len(given) > most:
            raise Violation(f"as many of a job as there may be (R2): {given} of {job}, which may have {most}")

    def _overlap(self, table: Table, new: Run) -> None:
        others = [run for run in table.rows.runs.values() if run.job == new.job and run.id != new.id]
        active = [run.id for run in others if not run.held]
        if new.overlap is Overlap.SKIP:
            skipped = new.state is RunState.SKIPPED and new.shut_by is None
            if new.held or (skipped and len(active) < new.max_active):
                raise Violation(f"overlap: skip (R2): {new.id} is {new.state}, held {new.held}, beside {active}")
        elif new.overlap is Overlap.CANCEL_PREVIOUS and not (new.final or new.ending):
            going = [run.id for run in others if not run.ending]
            if len(going) >= new.max_active:
                raise Violation(f"overlap: cancel_previous (R2): {going} go on beside {new.id}")

    # -- gates -------------------------------------------------------------------------------------------------------

    def _note_ticks(self, index: int, steps: Sequence[Step]) -> None:
        for new in (step.new for step in steps if step.new.origin in OF_TICKS):
            tick = self.ticks[new.project, new.job, new.scheduled_at_ms]
            if new.final:
                tick.going.discard(new.id)
                tick.last = new.state
                tick.succeeded_at = index if new.state is RunState.SUCCESS else tick.succeeded_at
            else:
                tick.going.add(new.id)

    def _gates(self, table: Table, run: Run) -> None:
        for number, gate in enumerate(run.gates):
            key = run.id, number
            if gate.state is not GateState.OPEN:
                self._open.discard(key)
            elif key not in self._open:
                self._open.add(key)
                if not self._met(table.rows.index, run, gate):
                    raise Violation(f"a gate opens when what it waits for is met: {run.id}, {gate}")

    def _met(self, index: int, run: Run, gate: Gate) -> bool:
        assert gate.plan.rule is TriggerRule.ALL_SUCCESS
        if gate.plan.kind is GateKind.TIME:
            return self._cluster.checks.newest.rows.time_ms >= gate.plan.at_ms
        if gate.plan.kind is GateKind.RUN:
            return self._cluster.checks.final.get(gate.plan.run_id) is RunState.SUCCESS
        if gate.plan.kind is GateKind.HTTP:
            at = datetime.fromtimestamp(run.scheduled_at_ms / 1000, UTC)
            return f"/{rfc3339(at)}" in self._cluster.endpoints.opened
        ticks = [self.ticks[gate.plan.project, gate.plan.job, at_ms] for at_ms in gate.plan.ticks_ms]
        if run.replay and gate.plan.disabled is not None:  # a repair does without ticks from before the schedule began
            ticks = [tick for tick in ticks if tick != TickState()]
        return all(tick.good or tick.succeeded_at == index for tick in ticks)

    def _waits_free(self, run: Run) -> None:
        """P10: what waits has no slot."""
        waits = run.held or any(gate.waits for gate in run.gates)
        for instance in run.instances:
            idle = instance.state in (InstanceState.PENDING, InstanceState.UP_FOR_RETRY)
            if (waits or idle) and instance.open_attempt is not None:
                raise Violation(f"waiting is free (P10): {run.id}/{instance.plan.name} waits, and has a slot")

    # -- what is shared ----------------------------------------------------------------------------------------------

    def _given(self, table: Table, command: c.Assign) -> None:
        """What was just given out was there to be given: a place, a slot of its agent, of its pool, of replays."""
        run = table.rows.runs[command.run_id]
        instance = run.instance(command.instance)
        assert instance is not None
        if run.held or any(gate.state is not GateState.OPEN for gate in run.gates):
            raise Violation(f"nothing is handed out of what waits: {run.id}, {run.gates}")
        taken = list(_taken(table))
        agent = table.rows.agents[command.agent]
        if sum(one.open_attempt.agent == agent.id for _run, one in taken if one.open_attempt) > agent.slots:
            raise Violation(f"an agent has {agent.slots} slots: {agent.id} is given more")
        if instance.plan.pool:
            slots = table.rows.projects[run.project].slots.get(instance.plan.pool, 0)
            if sum(one.plan.pool_slots for _run, one in taken if one.plan.pool == instance.plan.pool) > slots:
                raise Violation(f"the pool {instance.plan.pool} has {slots} slots, and more are taken")
        if run.origin is Origin.REPLAY:
            share = max(1, sum(map(_slots, table.rows.agents.values())) // 2)
            if sum(one.origin is Origin.REPLAY for one, _instance in taken) > share:
                raise Violation(f"replays take half of the slots at most (R16): {share}, and more are taken")


def _slots(agent: Agent) -> int:
    return 0 if agent.lost or agent.draining else agent.slots


def _taken(table: Table) -> Iterator[tuple[Run, Instance]]:
    """All that has a slot."""
    return ((run, one) for run in table.rows.runs.values() for one in run.instances if one.open_attempt is not None)
