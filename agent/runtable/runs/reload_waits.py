"""A scheduled build's wait for the `compare_data` reloads of its upstream jobs (docs/design/unchanged.md).

A reload that overlaps a build counts as a change, even if it writes the same rows. The waiting run keeps its place, and
its instances stay pending. The first one holds the deadline of the wait, at which the run starts anyway (P1).
"""

from __future__ import annotations

from typing import Final

from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.model import QUEUEING, Instance, InstanceState, Origin, Run
from agent.runtable.runs import sensors
from agent.runtable.table import Table
from agent.runtable.ticks import job_names, repeated_ticks

WAIT_MAX_MS: Final = 3_600_000


def is_waiting(run: Run) -> bool:
    """Return whether a run is waiting for reloads."""
    first = _first_work(run)
    return first is not None and first.state is InstanceState.PENDING and first.due_ms is not None


def holds(table: Table, run: Run) -> bool:
    """Start, continue or end the wait of a run that is past its gates. Return whether it waits."""
    first = _first_work(run)
    if first is None or first.state is not InstanceState.PENDING:
        return False
    now_ms = table.rows.time_ms
    if not (_may_wait(table, run) and reloading_jobs(table, run)):
        if first.due_ms is not None:
            end(table, run, first)
        return False
    if first.due_ms is None:
        first.since_ms = now_ms
        first.due_ms = now_ms + _limit_ms(run)
        table.deadlines.add_instance(run, first)
    run.deadline_ms = first.due_ms + run.timeout_ms
    table.deadlines.add_run(run)
    return True


def end(table: Table, run: Run, first: Instance) -> None:
    """End the wait. The run's timeout counts from now."""
    first.due_ms = None
    run.deadline_ms = table.rows.time_ms + run.timeout_ms
    table.deadlines.add_run(run)


def forget(run: Run) -> None:
    """Drop any wait of a run that may not begin, for example because a repair has claimed it meanwhile."""
    first = _first_work(run)
    if first is not None and first.state is InstanceState.PENDING:
        first.due_ms = None


def reloading_jobs(table: Table, run: Run) -> list[str]:
    """Return the direct upstream jobs (`project/job`) with `compare_data` that are rerunning successful ticks."""
    paths = {job_names.meant(table, "/".join(key)) for key in table.graph.upstreams((run.project, run.job))}
    return sorted(path for path in paths if _compares_data(table, path) and _is_reloading(table, path))


def wake_builds(table: Table, job: JobKey) -> None:
    """Let `apply` check the runs that may have waited for the reloads of a job."""
    project, name = job
    path = f"{project}/{name}"
    if not _compares_data(table, path):
        return
    names = [name, *(former.name for former in table.rows.records[path].names)]
    readers = {reader for each in names for reader in table.graph.downstreams((project, each))}
    table.woken += sorted(run.id for reader in readers for run in waiting_runs(table, reader))


def waiting_runs(table: Table, job: JobKey) -> list[Run]:
    """Return the runs of a job that are waiting for reloads."""
    runs = (table.rows.runs[run_id] for run_id in table.concurrency.active(job))
    return list(filter(is_waiting, runs))


def _first_work(run: Run) -> Instance | None:
    """Return the first instance after the sensors, or None unless the schedule created the run."""
    if run.origin is not Origin.SCHEDULE:
        return None
    return next((instance for instance in run.instances if instance.plan.sensor is None), None)


def _may_wait(table: Table, run: Run) -> bool:
    """Return whether a build is about to start for the first time. With `start_within`, a wait could fail it."""
    schedule = table.rows.schedules.get(f"{run.project}/{run.job}")
    if schedule is None or not schedule.terms.supersedes:
        return False
    if run.retried or run.ending or run.start_within_ms is not None:
        return False
    is_untouched = all(instance.plan.sensor or instance.state is InstanceState.PENDING for instance in run.instances)
    return is_untouched and sensors.verdict(run) is InstanceState.SUCCESS


def _limit_ms(run: Run) -> int:
    """Return the longest wait. Unless the job queues its runs, the build must start well before its next tick."""
    queues = run.max_active == 1 and run.overlap in QUEUEING
    if queues or run.previous_ms is None:
        return WAIT_MAX_MS
    return min(WAIT_MAX_MS, (run.scheduled_at_ms - run.previous_ms) // 2)


def _compares_data(table: Table, path: str) -> bool:
    return path in table.rows.records and table.rows.schedules[path].terms.compare_data


def _is_reloading(table: Table, path: str) -> bool:
    """Return whether a job is rerunning a successful tick, or a repair of its stale ticks has more to start."""
    project, _, name = path.partition("/")
    for replay_id, position in table.replaying.of_jobs.get((project, name), {}).items():
        replay = table.rows.replays[replay_id]
        terms = replay.plan.repair
        if terms is not None and terms.stale and not replay.progress[position].exhausted:
            return True
    runs = (table.rows.runs[run_id] for run_id in table.concurrency.active((project, name)))
    return any(run.replay and repeated_ticks.is_repeat(table, run) for run in runs)
