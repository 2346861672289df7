"""The state of a job as users read and set it, and that of an asset as the tasks of DAGs do."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime
from typing import Any, Final

import msgspec

from agent.errors import Refusal
from agent.jobspec import state
from agent.jobspec.jobspec import JobSpec
from agent.runtable import commands as c
from agent.runtable.rows.model import Run
from agent.runtable.rows.state_rows import NO_STATE, ROW_BYTES_MAX, Shelf, StoredState, asset_key
from agent.runtable.runs.state_hooks import shelf_for
from agent.runtable.ticks.triggered import watcher_of
from agent.service.auth.caller import Caller
from agent.service.context import Context, SuppressRefusal, one_line
from agent.service.jobs.catalog import Catalog
from agent.util.ids import AttemptKey
from agent.util.timestamps import moment

TRIES_MAX: Final = 20  # of a change of an asset that other tasks change too


class StateValueView(msgspec.Struct, frozen=True, kw_only=True):
    """The state of a job.

    - `version`: grows with each change. With 0, the job has its first values, and `updated_at` is null.
    - `run`: the run that has made the last change; null if a user has.
    """

    value: dict[str, Any]
    version: int
    run: str | None
    updated_at: datetime | None


class States:
    """The use cases. They raise Refusal."""

    def __init__(self, context: Context, catalog: Catalog) -> None:
        self._context = context
        self._catalog = catalog

    async def of_job(self, project: str, name: str) -> StateValueView:
        """Return the state of an applied job."""
        job = await self._job(project, name)
        row = self._row(f"{project}/{job.name}")
        value = state.present(job, state.decoded(row.value))
        at = None if row.at_ms is None else moment(row.at_ms)
        return StateValueView(value=value, version=row.version, run=row.run or None, updated_at=at)

    async def set_job(self, project: str, name: str, value: state.State, version: int, caller: Caller) -> None:
        """Replace a version of a job's state. Missing keys get their first values."""
        context = self._context
        why = one_line(caller.why)
        job = await self._job(project, name)
        _check(state.present(job, {}), value)
        if not why:
            raise Refusal("invalid", "reason: required for the audit log", 422)
        by = caller.by(context.agent)
        key = f"{project}/{job.name}"
        await context.propose(c.PutState(context.now_ms(), key, version, state.encoded(value), None, by, why))

    def of_asset(self, run: Run, asset: str) -> state.State:
        """Return the state of an asset in a run's namespace."""
        return state.decoded(self._row(asset_key(run.project, run.namespace, asset)).value)

    async def change_asset(self, run: Run, writer: AttemptKey, asset: str, changes: state.State | None) -> None:
        """Set keys of an asset's state at once. A value of None deletes its key, and no changes delete all."""
        for _ in range(TRIES_MAX):
            row = self._row(asset_key(run.project, run.namespace, asset))
            merged = {} if changes is None else state.decoded(row.value) | changes
            value = {key: one for key, one in merged.items() if one is not None}
            _check(value, value)
            with SuppressRefusal("state_moved"):
                command = c.PutState(self._context.now_ms(), asset, row.version, state.encoded(value), writer)
                await self._context.propose(command)
                return
        raise Refusal("overloaded", "many tasks change the state of this asset; try again", 429, retry_after_s=1)

    def rows(self, run: Run, shelf: Shelf, *, prefix: str = "", name: str | None = None) -> dict[str, StoredState]:
        """Return the rows of a run's shelf whose names start with `prefix`, or only the one called `name`."""
        table = self._context.replica.table
        key = shelf_for(table, run, shelf)
        if key is None:
            raise Refusal("unknown_job", f"the job {run.job} has been deleted", 404)
        stored = table.rows.shelves.get(key, {})
        if name is not None:
            return {name: stored[name]} if name in stored else {}
        return {one: row for one, row in stored.items() if one.startswith(prefix)}

    async def put_row(self, writer: AttemptKey, shelf: Shelf, name: str, value: object, version: int) -> None:
        """Replace a version of a row on an attempt's shelf. A missing row has version 0, and None deletes the row."""
        context = self._context
        data = msgspec.json.encode(value)
        if len(data) > ROW_BYTES_MAX:
            raise Refusal("invalid", f"value: the row has {len(data)} bytes, and the limit is {ROW_BYTES_MAX}", 422)
        await context.propose(c.PutState(context.now_ms(), name, version, data, writer, shelf=shelf))

    def _row(self, key: str) -> StoredState:
        return self._context.replica.table.rows.states.get(key, NO_STATE)

    async def _job(self, project: str, name: str) -> JobSpec:
        """Return the job whose state a name stands for. For a job without its own, that can be its watcher."""
        job = (await self._catalog.job_blob(self._catalog.job(project, name))).job
        if job.feeds:
            return replace(job, state=job.feeds.state)
        if not job.state and (watcher := watcher_of(self._catalog.table.rows, project, name)):
            return await self._job(project, watcher)
        if not job.state:
            raise Refusal("no_state", f"job {name} has no state; declare its keys in `state`, and apply it", 404)
        return job


def _check(known: state.State, value: state.State) -> None:
    try:
        state.changed(known, value)
    except ValueError as error:
        raise Refusal("invalid", f"value: {error}", 422) from error
