"""The commands that change the state of a job or an asset, or rows on a shelf (docs/design/tasks.md#state)."""

from __future__ import annotations

from typing import Final

from agent.runtable import commands as c
from agent.runtable.handlers.catalog import record_change
from agent.runtable.rows.audit import because
from agent.runtable.rows.model import InstanceState, Run
from agent.runtable.rows.state_rows import (
    ASSETS_BYTES_MAX,
    ASSETS_MAX,
    NO_ROW,
    NO_STATE,
    SHELF_BYTES_MAX,
    SHELF_ROWS_MAX,
    RowChange,
    Shelf,
    StoredState,
    asset_key,
    job_shelf,
    shelf_key,
)
from agent.runtable.runs import state_hooks
from agent.runtable.table import Table

_MISSING: Final = StoredState(NO_ROW)


def put(table: Table, cmd: c.PutState) -> str:
    """Replace a state if it still has the expected version."""
    if cmd.writer is None:
        return _set_by_user(table, cmd)
    if (attempt := table.open_attempt(*cmd.writer)) is None:
        return "stale"
    run = table.rows.runs[cmd.writer[0]]
    if cmd.shelf is not None:
        return _set_on_shelf(table, cmd, run, cmd.shelf)
    if cmd.key:
        return _set_asset(table, cmd, run)
    return "stale" if attempt.stop_wanted is not None else _save(table, cmd, run)


def _save(table: Table, cmd: c.PutState, run: Run) -> str:
    """Store the state of a run's job. The work is done, so a full table takes it too, as it takes a report."""
    old = state_hooks.stored_for(table, run)
    if old is None:
        return "unknown_job"
    if not old.continues(run.id, cmd.version):
        return "state_moved"
    if old.value != cmd.value:
        row = StoredState(cmd.value, old.version + 1, run.id, cmd.version, table.rows.time_ms)
        table.put_state(f"{run.project}/{run.job}", row)
    return "ok"


def _set_by_user(table: Table, cmd: c.PutState) -> str:
    rows = table.rows
    project, _, job = cmd.key.partition("/")
    if job not in rows.jobs.get(project, {}):
        return "unknown_job"
    if cmd.version != rows.states.get(cmd.key, NO_STATE).version:
        return "state_moved"
    loads = (state_hooks.load_of(rows.runs[run_id]) for run_id in table.listing.newest(project, job))
    if any(load is not None and load.state is not InstanceState.PENDING for load in loads):
        return "state_in_use"
    if table.bytes_used >= rows.limits.bytes_max:
        return "table_full"
    table.put_state(cmd.key, StoredState(cmd.value, cmd.version + 1, at_ms=rows.time_ms))
    table.take_shelf(job_shelf(project, job))
    record_change(table, cmd.by, because(f"set state/{cmd.key} to version {cmd.version + 1}", cmd.why))
    return "ok"


def _set_asset(table: Table, cmd: c.PutState, run: Run) -> str:
    """Store the state of an asset. An empty one has no row, so versions are log indexes, which never return."""
    rows = table.rows
    prefix = asset_key(run.project, run.namespace, "")
    if run.project not in rows.projects:
        return "unknown_project"
    key = prefix + cmd.key
    old = rows.states.get(key, NO_STATE)
    if cmd.version != old.version:
        return "state_moved"
    if len(cmd.value) > len(old.value):
        others = [len(row.value) for other, row in rows.states.items() if other.startswith(prefix) and other != key]
        if len(others) >= ASSETS_MAX or sum(others) + len(cmd.value) > ASSETS_BYTES_MAX:
            return "too_many_states"
    row = StoredState(cmd.value, rows.index, run.id, cmd.version, rows.time_ms)
    table.put_state(key, None if cmd.value == NO_STATE.value else row)
    return "ok"


def _set_on_shelf(table: Table, cmd: c.PutState, run: Run, shelf: Shelf) -> str:
    """Store or delete an extra row. As for assets, versions are log indexes."""
    rows = table.rows
    key = state_hooks.shelf_for(table, run, shelf)
    if key is None:
        return "unknown_job"
    stored = rows.shelves.get(key, {})
    old = stored.get(cmd.key, _MISSING)
    if old.value == cmd.value and (old is _MISSING or old.continues(run.id, cmd.version)):
        return "ok"
    if cmd.version != old.version:
        return "state_moved"
    if cmd.value == NO_ROW:
        table.put_on_shelf(key, cmd.key, None)
        return "ok"
    grows = old is _MISSING or len(cmd.value) > len(old.value)
    if grows and not _fits(stored, cmd.key, cmd.value):
        return "shelf_full"
    if grows and table.bytes_used >= rows.limits.bytes_max:
        return "table_full"
    table.put_on_shelf(key, cmd.key, StoredState(cmd.value, rows.index, run.id, cmd.version, rows.time_ms))
    return "ok"


def _fits(stored: dict[str, StoredState], name: str, value: bytes) -> bool:
    others = [len(other) + len(row.value) for other, row in stored.items() if other != name]
    return len(others) < SHELF_ROWS_MAX and sum(others) + len(name) + len(value) <= SHELF_BYTES_MAX


def put_rows(table: Table, cmd: c.PutStateRows) -> str:
    """Apply a user's changes together. As for tasks, versions are log indexes."""
    rows = table.rows
    job = rows.jobs.get(cmd.project, {}).get(cmd.job)
    if job is None or job.namespace != cmd.namespace:
        return "unknown_job"
    for shelf in dict.fromkeys(change.shelf for change in cmd.changes):
        stored = rows_of(table, cmd.project, cmd.namespace, cmd.job, shelf)
        if code := _refusal(shelf, stored, [change for change in cmd.changes if change.shelf is shelf]):
            return code
    if table.bytes_used >= rows.limits.bytes_max:
        return "table_full"
    for change in cmd.changes:
        row = None if change.value == NO_ROW else StoredState(change.value, rows.index, at_ms=rows.time_ms)
        if change.shelf is None:
            table.put_state(asset_key(cmd.project, cmd.namespace, change.name), row)
        else:
            table.put_on_shelf(shelf_key(change.shelf, cmd.project, cmd.namespace, cmd.job), change.name, row)
    record_change(table, cmd.by, cmd.what)
    return "ok"


def rows_of(table: Table, project: str, namespace: str, job: str, shelf: Shelf | None) -> dict[str, StoredState]:
    """Return the rows on one of a job's shelves by name. Without a shelf, return the state of each asset."""
    if shelf is not None:
        return table.rows.shelves.get(shelf_key(shelf, project, namespace, job), {})
    prefix = asset_key(project, namespace, "")
    return {key.removeprefix(prefix): row for key, row in table.rows.states.items() if key.startswith(prefix)}


def _refusal(shelf: Shelf | None, stored: dict[str, StoredState], changes: list[RowChange]) -> str:
    """Return why some changes cannot be applied to the rows of one shelf; "" = they can."""
    if any(change.version != stored.get(change.name, _MISSING).version for change in changes):
        return "state_moved"
    changed = {name: row.value for name, row in stored.items()} | {change.name: change.value for change in changes}
    values = {name: value for name, value in changed.items() if value != NO_ROW}
    size = sum(map(len, values.values()))
    if shelf is None:
        return "too_many_states" if len(values) > ASSETS_MAX or size > ASSETS_BYTES_MAX else ""
    return "shelf_full" if len(values) > SHELF_ROWS_MAX or size + sum(map(len, values)) > SHELF_BYTES_MAX else ""
