"""What a run waits for that takes the place of an ended one."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import structs

from agent.jobspec.bundle import Bundle
from agent.runtable.rows.gate_rows import FIRST_GATES, GateKind, GatePlan
from agent.runtable.rows.model import Origin, Run
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.service.queries import Queries
from agent.service.submit.gates import ticks_gates
from agent.util.timestamps import moment


class RetryGates:
    """Gives a new run the dependencies that are applied now, checked in the way that the ended run checked its own."""

    def __init__(self, context: Context, catalog: Catalog, queries: Queries) -> None:
        self._context = context
        self._catalog = catalog
        self._queries = queries

    async def has_waited(self, run: Run) -> bool:
        """Return whether a run has checked its job's dependencies. Manual runs and replays may have skipped that."""
        if run.origin is Origin.SCHEDULE:
            return True
        replay = self._context.replica.table.rows.replays.get(run.replay)
        if replay is not None and replay.plan.gated:  # its replay also waits for jobs outside itself
            return True
        if any(_is_checked_dependency(gate.plan) for gate in run.gates):
            return True
        if any(instance.plan.sensor for instance in run.instances):
            return True
        if run.origin is not Origin.REPLAY:  # such as a manual run, and nothing shows that it has waited
            return False
        bundle = await self._queries.bundle(run)
        return not bundle.dependencies  # it had nothing to skip

    async def of(self, run: Run, bundle: Bundle, *, waits: bool) -> tuple[GatePlan, ...]:
        """Return the gates of a run with a new bundle in place of an ended run. waits: it checks dependencies."""
        if run.origin is Origin.REPLAY:
            return await self._in_replay(run, bundle, waits=waits)
        if not waits:
            return ()
        scheduled = run.origin is Origin.SCHEDULE
        at = moment(run.scheduled_at_ms)
        # `strict` refuses a dependency with too many ticks. A scheduled run then awaits only its own time instead.
        return await ticks_gates(self._catalog, bundle, at, strict=not scheduled, scheduled=scheduled)

    async def _in_replay(self, run: Run, bundle: Bundle, *, waits: bool) -> tuple[GatePlan, ...]:
        """Return the gates in place of a replay's run. It always waits for the upstream jobs in the same replay.

        waits: it also waits for its other upstream jobs.
        """
        old_gates = [gate.plan for gate in run.gates if gate.plan.kind is not GateKind.PAST]
        within_replay = {(gate.project, gate.job): gate for gate in old_gates if gate.replay}
        is_repair = self._is_of_repair(run, old_gates)
        at = moment(run.scheduled_at_ms)
        gates = []
        for gate in await ticks_gates(self._catalog, bundle, at, strict=False, scheduled=is_repair):
            old_gate = within_replay.get((gate.project, gate.job))
            if old_gate is not None:  # that upstream job is in the same replay
                gates.append(structs.replace(gate, replay=run.replay) if waits else old_gate)
            elif waits:
                gates.append(gate)
        return tuple(gates)

    def _is_of_repair(self, run: Run, gates: Sequence[GatePlan]) -> bool:
        """Return whether the replay of a run is a repair. If it is deleted, gates like a scheduled run's show that."""
        replay = self._context.replica.table.rows.replays.get(run.replay)
        if replay is not None:
            return replay.plan.repair is not None
        # Only scheduled runs and repairs have this rule for the ticks of a disabled schedule.
        return any(gate.disabled for gate in gates)


def _is_checked_dependency(gate: GatePlan) -> bool:
    """Return whether a run has this gate only if it checks dependencies. Gates within a replay are always there."""
    # So are the FIRST_GATES, which wait for the job's own past, its paused DAG or the run's time.
    return gate.kind not in FIRST_GATES and not gate.replay
