"""The checks that keep an Airflow asset watcher from losing messages (docs/design/dags.md#asset-watchers)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from agent.errors import Refusal
from agent.runtable.table import Table
from agent.runtable.ticks.triggered import watcher_of
from prime._dag_contract import trigger_digest


def refuse_shared_triggers(table: Table, project: str, namespaces: Mapping[str, str]) -> None:
    """Raise Refusal("exists") if another namespace runs the trigger of one of these jobs. namespaces: by job."""
    wanted = {digest: job for job in namespaces if (digest := trigger_digest(job))}
    if not wanted:
        return
    for name, row in table.rows.jobs.get(project, {}).items():
        job = wanted.get(trigger_digest(name))
        if job in (None, name) or row.namespace == namespaces[job] or not watcher_of(table.rows, project, name):
            continue
        problem = f"{job} has the same trigger as a DAG in {row.namespace}, so each would get only some events"
        raise Refusal("exists", f"{problem}; move the DAGs into one namespace", 409)


def replacement_notes(table: Table, project: str, job: str) -> Iterator[str]:
    """Yield a note for each applied publisher of a new one's asset. Incomplete sets know a producer by its name."""
    own = trigger_digest(job)
    for name in filter(trigger_digest, table.rows.jobs.get(project, ())):
        has_same_asset = name.replace(trigger_digest(name), own) == job
        if has_same_asset and name != job:
            loss = "its events no longer count towards incomplete `&` conditions; send those messages again"
            yield f"if {job} replaces {name}, {loss}"


def refuse_reading(table: Table, project: str, name: str) -> None:
    """Raise Refusal("stale") if a job is a publisher whose trigger may still acknowledge messages."""
    watcher = trigger_digest(name) and watcher_of(table.rows, project, name)
    if watcher and next(table.listing.newest(project, watcher), None):
        cure = f"run `prime job disable {name} --reason TEXT`, and wait for its watcher to stop"
        raise Refusal("stale", f"deleting {name} now would lose the messages that its trigger reads; {cure}", 409)
