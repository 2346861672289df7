"""Notes about lost and silent agents for which runs wait. The ticks of these runs need not be open yet."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final

from agent.days.problems.scopes import Scope
from agent.lineage.job_keys import path_in
from agent.runtable.assignment.placement import fits, may_run
from agent.runtable.rows.agent_rows import Agent
from agent.runtable.table import Table
from agent.service.auth.reach import Reach
from agent.util.pacing import Steps

NOTES_MAX: Final = 10  # (P12)


def needs_agents(table: Table) -> bool:
    """Return whether some work is on an agent, or waits for one."""
    return bool(table.ready) or any(table.assigned.values())


def absence_notes(table: Table, silent: Collection[str], scope: Scope, reach: Reach) -> Steps[list[str]]:
    """Return a note for each lost or silent agent for which runs of the selected jobs wait."""
    absent = {agent.id: agent for agent in table.rows.agents.values() if agent.lost or agent.id in silent}
    if not absent:
        return []
    waiting = yield from waiting_runs(table, absent)
    notes = []
    for name, run_ids in waiting.items():
        selected = []
        for run in filter(None, map(table.rows.runs.get, run_ids)):  # a run can end between two steps
            if reach.has(run.project, run.namespace) and scope.has(table, path_in(run)):
                selected.append(run.id)
            yield
        if selected:
            state = "is lost" if absent[name].lost else "does not respond"
            runs = "1 run waits" if len(selected) == 1 else f"{len(selected)} runs wait"
            notes.append(f"agent {name} {state}, and {runs} for it; see `prime run explain {min(selected)}`")
    return notes[:NOTES_MAX]


def waiting_runs(table: Table, absent: Mapping[str, Agent]) -> Steps[dict[str, set[str]]]:
    """Return for each absent agent the runs that have an attempt on it, or an instance that no present agent fits."""
    present = [agent for agent in table.rows.agents.values() if agent.id not in absent]
    waiting = {}
    for name in sorted(absent):
        waiting[name] = {run_id for run_id, _instance in table.assigned.get(name, ())}
    # Waiting instances are queued by what they need of an agent, such as labels.
    for need, queues in list(table.waiting.needs.items()):
        # If a policy bars the work from all agents, the absence is not its obstacle.
        lacks_agent = not need.barred and not any(may_run(agent, need) for agent in present)
        for name, agent in absent.items():
            if lacks_agent and fits(agent, need):
                for queue in queues.values():
                    waiting[name].update(run_id for run_id, _instance in queue.keys)
        yield
    return waiting
