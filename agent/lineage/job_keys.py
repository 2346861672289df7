"""The two spellings of a job, and the access to its rows.

A `key` is a `JobKey`: the pair of a project and a job's name. A `path` is the same as the text `project/job`. The run
table stores the rows of a job under its path, so code that works with keys reads them through the functions here.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Final

from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.catalog_rows import Job, tested_project
from agent.runtable.rows.gate_rows import GatePlan
from agent.runtable.rows.model import FinishedRow, Run
from agent.runtable.rows.replay_rows import Replay
from agent.runtable.rows.schedule_rows import Schedule
from agent.runtable.rows.tick_rows import TickRecord
from agent.runtable.table import Table
from agent.runtable.ticks import job_names

KEPT_MAX: Final = 50_000  # keys in memory (P12)
_NO_RECORD: Final = TickRecord()

path_of: Final = "/".join
"""Returns the path of a job for its key. Loops over all jobs call it, so it is not wrapped in a function."""


@lru_cache(maxsize=KEPT_MAX)
def job_of(path: str) -> JobKey:
    """Return the key of a job for its path."""
    project, _, name = path.partition("/")
    return project, name


def job_named(project: str, name: str) -> JobKey:
    """Return the job that a file in `project` names as `job` or `project/job`.

    A test runs in a copy of its project. There, `shop/orders` refers to the job in the copy of `shop`.
    """
    if "/" not in name:
        return project, name
    named_project, name = job_of(name)
    return (project if named_project == tested_project(project) else named_project), name


def relative_name(project: str, key: JobKey) -> str:
    """Return the name of a job as used within `project`: other projects' jobs have their project in front."""
    return key[1] if key[0] == project else "/".join(key)


def path_in(row: Run | FinishedRow | GatePlan) -> str:
    """Return the path of the job that a run belongs to, or that a gate waits for."""
    return f"{row.project}/{row.job}"


# -- rows --------------------------------------------------------------------------------------------------------------


def applied_job(table: Table, key: JobKey) -> Job | None:
    """Return the row of a job, or None if the job is not applied."""
    project, name = key
    return table.rows.jobs.get(project, {}).get(name)


def schedule_of(table: Table, key: JobKey) -> Schedule | None:
    """Return the schedule of a job, or None if it has never had one."""
    return table.rows.schedules.get(path_of(key))


def record_of(table: Table, key: JobKey) -> TickRecord:
    """Return the tick record of a job. It is empty if the job has never had a schedule."""
    return table.rows.records.get(path_of(key), _NO_RECORD)


def has_entries(table: Table, key: JobKey) -> bool:
    """Return whether entries of an applied job's `cron` set params."""
    row = applied_job(table, key)
    return row is not None and row.has_entries


def has_record(table: Table, key: JobKey) -> bool:
    """Return whether a job has a tick record, because it has or once had a schedule."""
    return record_of(table, key) is not _NO_RECORD


def replays_of(table: Table, key: JobKey) -> list[tuple[Replay, int]]:
    """Return the running replays, repairs and backfills of a job, each with the job's position in its plan."""
    positions = table.replaying.of_jobs.get(key, {})
    return [(table.rows.replays[replay_id], position) for replay_id, position in positions.items()]


# -- renamed jobs ------------------------------------------------------------------------------------------------------


def key_meant(table: Table, stored_path: str) -> JobKey:
    """Return the job that has a path now, or else the last one that had it before a rename."""
    return job_of(job_names.meant(table, stored_path))


def present_key(table: Table, stored_path: str, at_ms: int) -> JobKey:
    """Return the present key of the job that had a path at a time."""
    return job_of(job_names.known_as(table, stored_path, at_ms))


def present_path(table: Table, run: Run) -> str:
    """Return the present path of the job of a run. The job may have been renamed since the run was created."""
    return job_names.known_as(table, path_in(run), run.created_at_ms)
