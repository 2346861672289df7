"""The use case that loads a DAG's results and status from Airflow (docs/design/capture.md, "Runs")."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from datetime import datetime
from itertools import batched
from typing import Annotated, Final, Literal

import msgspec

from agent.errors import Refusal
from agent.project.airflow.capture.successes import UnscheduledSuccess
from agent.runtable import commands as c
from agent.runtable import levels
from agent.runtable.indexes.gate_index import TICK_ORIGINS
from agent.runtable.rows.model import RUN_UNSUCCESSFUL, Origin, Run
from agent.runtable.rows.state_rows import RowChange, Shelf
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.ticks import tick_record
from agent.service.auth.caller import Caller
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.service.queries import Queries
from agent.service.schedules.captured_status import CapturedStatus, before_takeover, status_of, status_row
from agent.service.submit.runs import Runs
from agent.store.history.history import RunFilter
from agent.util.timestamps import milliseconds
from prime._dag_contract import IMPORTED_RESULTS_MAX, STATUS

AT_ONCE: Final = 25  # proposals that share a write to the log
PAGE: Final = 500  # runs of the history
UNSCHEDULED_MAX: Final = 100  # successes of one DAG (P12)

_Time = Annotated[datetime, msgspec.Meta(tz=True)]


class ImportedResult(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A finished run in Airflow. `scheduled_at` is its tick."""

    scheduled_at: _Time
    state: Literal["success", "failed"]
    started_at: _Time
    finished_at: _Time

    @property
    def times_ms(self) -> tuple[int, int]:
        """When it started and finished."""
        return max(0, milliseconds(self.started_at)), max(0, milliseconds(self.finished_at))


class RunImportBody(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """What a capture shows about a DAG. Send its results oldest first, in as many requests as they need.

    - `running`: Airflow has yet to finish some of its runs.
    - `unscheduled`: its last manual and asset-triggered successes, newest first. Every request replaces them.
    - `complete`: all its results and assets have been sent. Until then, the job cannot be taken over.
    """

    captured_at: _Time
    paused: bool
    running: bool = False
    results: Annotated[list[ImportedResult], msgspec.Meta(max_length=IMPORTED_RESULTS_MAX)] = []
    unscheduled: Annotated[tuple[UnscheduledSuccess, ...], msgspec.Meta(max_length=UNSCHEDULED_MAX)] = ()
    complete: bool = False


class RunImports:
    """The use case."""

    def __init__(self, context: Context, catalog: Catalog, queries: Queries, runs: Runs) -> None:
        self._context = context
        self._catalog = catalog
        self._queries = queries
        self._runs = runs

    async def load(self, project: str, name: str, sent: RunImportBody, caller: Caller) -> int:
        """Store a job's status and results, and return how many of these were new. It can be repeated.

        Raises Refusal("unknown_job", "stale", "feature_level").
        """
        self._catalog.job(project, name)
        self._context.replica.refuse_newer(levels.IMPORTED_TIMES, "importing a capture")
        await self._put_status(project, name, sent, caller, complete=sent.complete and not sent.results)
        known = await self._newest_runs(project, name, sent.results)
        new = [one for one in sent.results if self._is_new(project, name, one, known)]
        for some in batched(new, AT_ONCE, strict=False):
            reports = (
                self._runs.report(project, name, one.scheduled_at, one.state, caller, one.times_ms) for one in some
            )
            for outcome in await asyncio.gather(*reports, return_exceptions=True):
                if isinstance(outcome, BaseException):
                    raise outcome
        await self._put_status(project, name, sent, caller, complete=sent.complete)
        return len(new)

    async def _put_status(
        self, project: str, name: str, sent: RunImportBody, caller: Caller, *, complete: bool
    ) -> None:
        context = self._context
        old = status_of(context.replica.table, project, name)
        if old is not None and old.captured_at > sent.captured_at:
            text = f"a newer capture, from {old.captured_at:%Y-%m-%dT%H:%M:%SZ}, was already imported"
            raise Refusal("stale", text, 409, hint="use that capture, or take a new one")
        status = CapturedStatus(
            captured_at=sent.captured_at,
            paused=sent.paused,
            running=sent.running,
            complete=complete,
            was_active=not sent.paused or (old is not None and old.was_active),
            unscheduled=sent.unscheduled,
        )
        if status == old:
            return
        row = status_row(context.replica.table, project, name)
        change = RowChange(Shelf.IMPORTS, STATUS + name, 0 if row is None else row.version, msgspec.json.encode(status))
        namespace = self._catalog.job(project, name).namespace
        what = f"import the status of {project}/{name} from Airflow"
        by = caller.by(context.agent)
        await context.propose(c.PutStateRows(context.now_ms(), project, namespace, name, (change,), by, what))

    async def _newest_runs(self, project: str, name: str, results: Sequence[ImportedResult]) -> dict[int, Run]:
        """Return by tick the newest run that the job has in the period of some results."""
        ticks = [milliseconds(one.scheduled_at) for one in results]
        found: dict[int, Run] = {}
        if not ticks:
            return found
        like = RunFilter(project=project, job=name, scheduled_ms=range(min(ticks), max(ticks) + 1))
        cursor = None
        while True:
            page = await self._queries.page(like, PAGE, cursor)
            for run in page.runs:
                if run.origin in TICK_ORIGINS:
                    found.setdefault(run.scheduled_at_ms, run)
            if (cursor := page.next_cursor) is None:
                return found

    def _is_new(self, project: str, name: str, result: ImportedResult, known: dict[int, Run]) -> bool:
        """Return whether a result adds to what prime knows. It never undoes a success on prime, such as a repair."""
        table = self._context.replica.table
        tick_ms = milliseconds(result.scheduled_at)
        run = known.get(tick_ms)
        if run is None:  # the tick record outlasts the history
            recorded = tick_record.state_of(table, project, name, tick_ms)
            is_known_failure = result.state == "failed" and recorded is TickState.FAILED_ELSEWHERE
            return recorded not in (TickState.SUCCESS, TickState.FORGOTTEN) and not is_known_failure
        if run.origin is not Origin.EXTERNAL:
            return result.state == "success" and run.state in RUN_UNSUCCESSFUL
        if before_takeover(table, project, name) is None:  # an operator may have marked the run since
            return result.state == "success" and run.state != result.state
        return (run.state, run.reported_ms) != (result.state, result.times_ms)
