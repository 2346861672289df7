"""The results of work that ended by itself while its agent was stopped, and declared lost (docs/design/leases.md)."""

from __future__ import annotations

from collections.abc import Iterable

from agent.runtable.rows.agent_rows import Agent
from agent.runtable.rows.model import Attempt, AttemptState, Instance, InstanceState, Reason, Run, Slot
from agent.runtable.runs import lifecycle
from agent.runtable.table import Table
from agent.util.ids import AttemptKey


def reopen(table: Table, agent: Agent, finished: Iterable[AttemptKey]) -> list[str]:
    """Reopen the attempts that a returning agent can report, and return their runs. agent: with its new epoch."""
    changed = []
    for run_id, name, number in finished:
        run = table.rows.runs.get(run_id)
        instance = None if run is None else run.instance(name)
        if run is None or instance is None or not _waits_for_rerun(table, run, instance):
            continue
        attempt = instance.attempts[-1]
        if (attempt.number, attempt.agent, attempt.epoch) == (number, agent.id, agent.epoch - 1):
            _reopen(table, run, instance, attempt, agent.epoch)
            changed.append(run_id)
    return changed


def _waits_for_rerun(table: Table, run: Run, instance: Instance) -> bool:
    """Return whether nothing has happened to an instance since its last attempt was lost.

    A run with a workspace has given it up, so later steps would miss the attempt's files.
    """
    if (run.id, instance.plan.name) not in table.ready or not instance.current:
        return False
    lacks_files = run.workspace is not None and instance.plan.needs_files
    return instance.attempts[-1].reason is Reason.AGENT_LOST and not lacks_files


def _reopen(table: Table, run: Run, instance: Instance, attempt: Attempt, epoch: int) -> None:
    has_started = attempt.started_at_ms is not None
    attempt.state = AttemptState.RUNNING if has_started else AttemptState.ASSIGNED
    attempt.epoch = epoch
    attempt.slot = Slot.LENT  # its work is over, and its pool may have been filled since
    attempt.lends_pool = True
    attempt.finished_at_ms = attempt.reason = attempt.outputs = None
    attempt.message = ""
    attempt.counts = True
    attempt.facts = {name: value for name, value in attempt.facts.items() if name != "lost"}
    lifecycle.set_state(table, run, instance, InstanceState.RUNNING if has_started else InstanceState.SCHEDULED)
