"""Notes about lost and silent agents for which runs wait. The ticks of these runs need not be open yet."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from agent.runtable.assignment.placement import fits, may_run
from agent.runtable.table import Table
from agent.service.auth.reach import Reach
from agent.service.problems.scopes import Scope
from agent.util.pacing import Steps

NOTES_MAX: Final = 10  # (P12)


def needs_agents(table: Table) -> bool:
    """Return whether some work is on an agent, or waits for one."""
    return bool(table.ready) or any(table.assigned.values())


def absence_notes(table: Table, silent: Collection[str], scope: Scope, reach: Reach) -> Steps[list[str]]:
    """Return a note for each absent agent that has attempts of some jobs, or alone could run their instances."""
    agents = list(table.rows.agents.values())
    absent = {agent.id: agent for agent in agents if agent.lost or agent.id in silent}
    waiting = {name: list(table.assigned.get(name, ())) for name in sorted(absent)}
    if absent:
        for need, queues in list(table.waiting.needs.items()):
            if not need.barred and not any(may_run(agent, need) for agent in agents if agent.id not in absent):
                for name in (name for name, agent in absent.items() if fits(agent, need)):
                    waiting[name] += (key for queue in queues.values() for key in queue.keys)
            yield
    notes = []
    for name, instances in waiting.items():
        own = []
        for run in filter(None, map(table.rows.runs.get, {run_id for run_id, _instance in instances})):
            if reach.has(run.project, run.namespace) and scope.has(table, f"{run.project}/{run.job}"):
                own.append(run.id)
            yield
        if own:
            state = "is lost" if absent[name].lost else "does not respond"
            runs = "1 run waits" if len(own) == 1 else f"{len(own)} runs wait"
            notes.append(f"agent {name} {state}, and {runs} for it; see `prime run explain {min(own)}`")
    return notes[:NOTES_MAX]
