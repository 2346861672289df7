"""Notes about what jobs wait for in vain: a lost or silent agent, or a followed job that was deleted or unscheduled.

The ticks of runs that wait for an agent need not be open yet. A job that follows a deleted one gets no ticks at all.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final

from agent.days.problems.scopes import Scope
from agent.lineage.job_keys import applied_job, path_in, path_of
from agent.runtable.assignment.placement import fits, may_run
from agent.runtable.rows.agent_rows import Agent
from agent.runtable.table import Table
from agent.service.auth.reach import Reach
from agent.service.jobs.notes.followed_jobs import all_stranded
from agent.util.pacing import Steps
from agent.util.phrases import Sentence
from agent.util.text import listed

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
            state = "is lost" if absent[name].lost else "is not responding"
            runs = "1 run is waiting" if len(selected) == 1 else f"{len(selected)} runs are waiting"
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


def jobs_without_agent(table: Table) -> Steps[set[str]]:
    """Return the jobs with a waiting instance that no live agent fits."""
    live = [agent for agent in table.rows.agents.values() if not agent.lost]
    jobs: set[str] = set()
    for need, queues in list(table.waiting.needs.items()):
        if not any(fits(agent, need) for agent in live):
            run_ids = (run_id for queue in queues.values() for run_id, _instance in queue.keys)
            jobs.update(path_in(run) for run in map(table.rows.runs.get, run_ids) if run is not None)
        yield
    return jobs


def upstream_notes(table: Table, scope: Scope, reach: Reach) -> Steps[list[str]]:
    """Return a note for each deleted or unscheduled job, with the selected jobs that ran after it."""
    jobs_by_cause = yield from stranded_by_cause(table, scope, reach)
    notes = [f"no more runs of {listed(paths)}: {cause.text}" for cause, paths in jobs_by_cause.items()]
    return notes[:NOTES_MAX]


def stranded_by_cause(table: Table, scope: Scope, reach: Reach) -> Steps[dict[Sentence, list[str]]]:
    """Return the selected jobs that run after a deleted or unscheduled job, by the sentence that says so."""
    jobs_by_cause: dict[Sentence, list[str]] = {}
    # Jobs with `schedule.after` that get no runs because of the job `source` before them.
    stranded_jobs = yield from all_stranded(table, reach)
    for stranded in stranded_jobs:
        source = applied_job(table, stranded.source)
        has_no_ticks = source is None or not source.interval
        path = path_of(stranded.job)
        if has_no_ticks and scope.has(table, path):
            jobs_by_cause.setdefault(stranded.cause, []).append(path)
    return jobs_by_cause
