"""The pause of a cluster that was restored with `--paused`, and its end (docs/design/cluster.md, "Recovery").

Only a new generation begins a pause. No agent runs the loops that act until it has ended (`agent/daemon/main.py`), so
no deadline fires meanwhile.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.handlers.catalog import record_change
from agent.runtable.notify.notification_delivery import GIVE_UP_MS
from agent.runtable.rows.agent_rows import FormerAgent, Pause, SavedCluster
from agent.runtable.rows.model import InstanceState, Run, TableImage
from agent.runtable.runs import sensors
from agent.runtable.runs.lifecycle import TEARDOWN_MS
from agent.runtable.table import Table
from agent.runtable.ticks import held_watchers, schedules

FORMER_MAX: Final = 2048  # agents (P12)


def saved_cluster(rows: TableImage) -> SavedCluster:
    """Return what must have stopped before a later generation of this table may work."""
    durable = (agent for agent in rows.agents.values() if not agent.ephemeral)  # the others cannot work without them
    agents = tuple(FormerAgent(agent.id, agent.address, agent.http) for agent in durable)
    if rows.pause is None:
        return SavedCluster(agents, alone=len(rows.agents) == 1, runs=len(rows.runs))
    return replace(rows.pause.saved, agents=(*rows.pause.saved.agents, *agents)[:FORMER_MAX])


def begin(table: Table, saved: SavedCluster) -> None:
    """Pause a new generation. If the saved cluster was paused too, the pause keeps its start time."""
    rows = table.rows
    rows.pause = Pause(rows.time_ms if rows.pause is None else rows.pause.since_ms, saved)


def resume(table: Table, cmd: c.ResumeCluster) -> str:
    """Start whatever has waited since a restore: the watchers, or the whole cluster."""
    rows = table.rows
    if rows.pause is None and not held_watchers.paths(rows):
        return "not_paused"
    held_watchers.release(table)
    if rows.pause is not None:
        _end(table, rows.pause, assume_stopped=cmd.assume_stopped)
    record_change(table, cmd.by, f"resume the cluster{' (assumed stopped)' if cmd.assume_stopped else ''}")
    return "ok"


def _end(table: Table, pause: Pause, *, assume_stopped: bool) -> None:
    """End the pause. Its ticks get no run, because the saved cluster may have run them. No time limit ends in it."""
    rows = table.rows
    rows.generation_ms = rows.time_ms
    rows.pause = None
    if assume_stopped and pause.saved.alone:
        rows.hold_ms = 0
    schedules.restored(table)
    for run in rows.runs.values():
        _restart_run(table, run, pause.since_ms)
        _restart_waits(table, run, pause.since_ms)
        table.size_later(run)
    for event in tuple(rows.events.values()):
        if event.give_up_ms > pause.since_ms:
            table.add_event(replace(event, give_up_ms=rows.time_ms + GIVE_UP_MS))


def _restart_run(table: Table, run: Run, since_ms: int) -> None:
    """Start the time of a run again, unless it was over when the pause began."""
    now_ms = table.rows.time_ms
    if (run.end_due_ms or 0) <= since_ms:
        return
    if run.teardown_until_ms:
        run.teardown_until_ms = now_ms + TEARDOWN_MS
    else:
        run.deadline_ms = now_ms + (run.queue_timeout_ms if run.held else run.timeout_ms)
    table.deadlines.add_run(run)


def _restart_waits(table: Table, run: Run, since_ms: int) -> None:
    """Start the time of a run's gates, sensors and waits for a slot again, unless it was over when the pause began."""
    now_ms = table.rows.time_ms
    for number, gate in enumerate(run.gates):
        if (gate.due_ms or 0) > since_ms:
            assert gate.plan.timeout_ms is not None
            gate.due_ms = now_ms + gate.plan.timeout_ms
            table.index_gate(run, number)
    for instance in run.instances:
        if instance.until_ms > since_ms and not instance.final:
            sensors.begin(table, run, instance)
        if instance.state is InstanceState.SCHEDULED and (instance.due_ms or 0) > since_ms:
            instance.due_ms = instance.until_ms or now_ms + run.queue_timeout_ms
            table.deadlines.add_instance(run, instance)
