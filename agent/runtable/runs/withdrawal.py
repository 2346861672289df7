"""What deleting, disabling or rolling back a job does to its unfinished runs (docs/design/deployments.md)."""

from __future__ import annotations

from collections.abc import Iterable

from agent.runtable.rows.audit import BY_APPLY, Audit, By
from agent.runtable.rows.deployment_rows import KEPT_PER_NAMESPACE, Deployments
from agent.runtable.rows.model import AttemptState, Instance, InstanceKind, InstanceState, Reason, Run
from agent.runtable.runs import lifecycle
from agent.runtable.table import Table


def cancel_queued(table: Table, project: str, job: str, by: By, why: str) -> None:
    """Cancel the runs of a job whose work has not begun."""
    for run in _runs(table, project, job):
        if not _has_worked(run):
            _cancel(table, run, by, why)


def job_deleted(table: Table, project: str, job: str, by: By) -> None:
    """Let only the runs whose work has begun finish, without retries. Half a load can be worse than a whole one."""
    row = table.rows.triggered.get(f"{project}/{job}")
    is_continuous = row is not None and row.starts.continuous
    for run in _runs(table, project, job):
        retries = [instance for instance in run.instances if _awaits_retry(instance)]
        active = sum(not one.final and one.state is not InstanceState.PENDING for one in run.instances if not one.items)
        if is_continuous or not _has_worked(run) or (retries and len(retries) == active):
            _cancel(table, run, by, "its job was deleted")
        else:
            run.no_retries = True
            lifecycle.stop(table, run, retries, Reason.CANCELLED)
            table.woken.append(run.id)


def rolled_back(table: Table, run_ids: Iterable[str]) -> None:
    """Cancel runs that have an undone version, if they still wait for their time."""
    for run in map(table.rows.runs.get, run_ids):
        if run is not None and run.waits_for_time and not run.ending:
            _cancel(table, run, By(BY_APPLY), "its deployment was rolled back")


def is_withdrawn(table: Table, run: Run) -> bool:
    """Return whether a run for later has ended without starting, and has since lost its job, its key or its version.

    A retry must not bring it back: it would do what a deletion or a rollback has cancelled it for.
    """
    if run.start_at_ms is None or (run.begun and run.reason is not Reason.LATE):
        return False
    if run.job not in table.rows.jobs.get(run.project, ()):
        return True
    schedule = table.rows.schedules.get(f"{run.project}/{run.job}")
    has_lost_key = schedule is not None and run.scheduled_at_ms > schedule.terms.ticks.through_ms
    return has_lost_key or _may_be_rolled_back(table, run)


def _may_be_rolled_back(table: Table, run: Run) -> bool:
    """Return whether a deployment from before a run's request has been undone since, or that is no longer known."""
    records = table.rows.deployments.get(run.project, Deployments()).records
    since = [
        record
        for record in records
        if record.stamp.at_ms > run.created_at_ms and {"", run.namespace}.intersection(record.namespaces)
    ]
    undone = {record.undoes for record in since if record.undoes}
    return len(since) >= KEPT_PER_NAMESPACE or not undone.issubset(record.stamp.number for record in since)


def _runs(table: Table, project: str, job: str) -> list[Run]:
    """Return a job's runs that are not ending. A passenger follows the lead of its batch."""
    runs = (table.rows.runs[run_id] for run_id in sorted(table.listing.newest(project, job)))
    return [run for run in runs if not run.ending and not run.is_passenger]


def _has_worked(run: Run) -> bool:
    """Return whether a run has had an attempt that may have changed something, since an operator last cleared it."""
    attempts = (attempt for instance in run.instances if _is_work(instance) for attempt in instance.current)
    return any(not attempt.blocked and not attempt.waited for attempt in attempts)


def _is_work(instance: Instance) -> bool:
    return instance.plan.kind not in {InstanceKind.SENSOR, InstanceKind.APPROVAL} and not instance.plan.is_generated


def _awaits_retry(instance: Instance) -> bool:
    last = instance.current[-1] if instance.current else None
    return not instance.final and last is not None and last.state is AttemptState.FAILED and last.counts


def _cancel(table: Table, run: Run, by: By, why: str) -> None:
    run.cancelled_by = by.who
    run.audit.append(Audit(table.rows.time_ms, by.who, by.via, f"cancel: {why}", by.address))
    lifecycle.end_early(table, run, Reason.CANCELLED, teardown=False, close_lost=False)
    table.woken.append(run.id)
