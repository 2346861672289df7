"""The failed runs of events: those of webhooks, and those that a task has started without waiting for the result.

They have no tick, so the history is their only record, and a note closes one.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import takewhile
from operator import attrgetter
from typing import Final, NamedTuple

from agent.errors import Refusal
from agent.runtable.rows.audit import BY_TASK, EVENT_AWAITED, EVENT_DISMISSED, EVENT_REPEATED, because
from agent.runtable.rows.catalog_rows import Role
from agent.runtable.rows.model import Origin, Run, RunState
from agent.service.actions.run_actions import RunActions
from agent.service.actions.run_again import as_named_now, may_be_event
from agent.service.auth.caller import Caller
from agent.service.context import Context
from agent.service.problems.endings import Ending, Endings
from agent.service.problems.problem_views import FailedEventView
from agent.service.problems.problems import PATIENCE_S, SHARE, Kept
from agent.service.problems.scopes import Scope
from agent.service.queries import Queries
from agent.store.history.history import RunFilter
from agent.util.clock import loop_time
from agent.util.timestamps import moment

READ_MAX: Final = 10_000  # of the newest failed runs of events, closed or not (P12)
PAGE: Final = 100
AT_ONCE: Final = 50  # dismissals that are proposed together
_FAILED: Final = RunFilter(state=RunState.FAILED.value, origin=Origin.EVENT.value)
_NOTE: Final = "note: "
_CLOSING: Final = tuple(because("note", text) for text in (EVENT_DISMISSED, EVENT_REPEATED, EVENT_AWAITED))


class FailedEvent(NamedTuple):
    """A failed run that is still open."""

    run_id: str
    project: str
    namespace: str
    job: str
    name: str
    received_ms: int
    ended_ms: int | None

    @classmethod
    def of(cls, run: Run) -> FailedEvent:
        """Return what a list needs of a run."""
        name = event_name(run)
        return cls(run.id, run.project, run.namespace, run.job, name, run.scheduled_at_ms, run.finished_at_ms)

    @property
    def place(self) -> tuple[str, str, str]:
        """Its project, namespace and job."""
        return self.project, self.namespace, self.job


class FailedEvents:
    """The use cases."""

    def __init__(self, context: Context, queries: Queries, actions: RunActions, endings: Endings) -> None:
        self._context = context
        self._queries = queries
        self._actions = actions
        self._endings = endings
        self._kept: Kept[list[FailedEvent]] | None = None
        self._reading = asyncio.Lock()

    async def of(self, scopes: Sequence[Scope], caller: Caller, min_index: int) -> tuple[list[FailedEvent], int]:
        """Return those of some jobs that a caller may read, newest first, and the log index that they include.

        min_index: as for `Problems.census`.
        """
        async with self._reading:
            seen = self._context.replica.applied_index, 0
            if self._kept is None or not self._kept.serves(seen, min_index, SHARE):
                began_s = loop_time()
                self._kept = Kept(await self._read(), seen, loop_time(), loop_time() - began_s)
            found = self._kept.result
            index = self._kept.seen[0]
        places = {
            (project, namespace, job)
            for project, namespace, job in {one.place for one in found}
            if caller.rights.allows(Role.VIEWER, project, namespace)
            and any(_has(scope, project, namespace, job) for scope in scopes)
        }
        return [one for one in found if one.place in places], index

    async def _read(self) -> list[FailedEvent]:
        found = [FailedEvent.of(run) async for run in self._runs(_FAILED) if self._is_open(run)]
        return sorted((*found, *await self._of_tasks()), key=attrgetter("received_ms"), reverse=True)

    async def _of_tasks(self) -> list[FailedEvent]:
        """Return those that tasks have started, and the runs that `retry --latest` has put in their place."""
        rows = self._context.replica.table.rows
        manual = replace(_FAILED, origin=Origin.MANUAL.value, ended_since_ms=rows.task_runs_since_ms)
        found = []
        async for first in self._runs(replace(manual, requested_by=BY_TASK)):
            run: Run | None = first if first.requested_by.startswith(BY_TASK) else None
            while run is not None and not self._is_open(run):
                run = await self._successor(run)
            found += [] if run is None else [FailedEvent.of(run)]
        return found

    async def _successor(self, run: Run) -> Run | None:
        """Return the run that has taken the place of a failed one, if the history still has it."""
        prefix = because("note", EVENT_REPEATED)
        for entry in run.audit:
            if entry.what.startswith(prefix):
                with suppress(Refusal):
                    if (found := await self._queries.run(entry.what.removeprefix(prefix))).repeats == run.id:
                        return as_named_now(self._context, found)
        return None

    async def _runs(self, like: RunFilter) -> AsyncIterator[Run]:
        cursor = None
        for _ in range(READ_MAX // PAGE):
            page = await self._queries.page(like, PAGE, cursor)
            for run in page.runs:
                yield as_named_now(self._context, run)
            if (cursor := page.next_cursor) is None:
                break

    async def awaited(self, run: Run, task: Caller) -> None:
        """Close a failed run, because a task of the job that has started it gets its result and deals with it."""
        if self._is_open(run) and run.requested_by.partition("/")[0] == task.name.partition("/")[0]:
            with suppress(Refusal):  # then it stays a problem
                await self._actions.note(run.id, EVENT_AWAITED, task)

    def _is_open(self, run: Run) -> bool:
        """Return whether a run has failed, and nothing has closed it since its last retry."""
        row = self._context.replica.table.rows.finished.get(run.id)
        if run.state is not RunState.FAILED or (row is not None and row.replaced):
            return False
        notes = takewhile(lambda entry: entry.what.startswith(_NOTE), reversed(run.audit))
        return not any(entry.what.startswith(_CLOSING) for entry in notes)

    async def views(self, events: Sequence[FailedEvent]) -> list[FailedEventView]:
        """Return failed events as clients see them. It waits a moment for causes that are not read yet."""
        await self._endings.read([(one.run_id, one.ended_ms) for one in events], len(events), PATIENCE_S)
        found = []
        for one in events:
            ending = self._endings.get((one.run_id, one.ended_ms)) or Ending()
            found.append(
                FailedEventView(
                    project=one.project,
                    namespace=one.namespace,
                    job=one.job,
                    run=one.run_id,
                    received_at=moment(one.received_ms),
                    event=one.name,
                    instance=ending.instance,
                    why=ending.why or "the cause is not read yet",
                    output=ending.output,
                    command=f"prime run retry {one.run_id}",
                )
            )
        return found

    async def named(self, run_ids: Sequence[str], caller: Caller) -> list[FailedEvent]:
        """Return the failed events with these runs. Raises Refusal("unknown_run", "unknown_problem")."""
        found = {}
        for run_id in run_ids:
            run = await self._queries.run(run_id, caller.rights)
            if not (may_be_event(run) and self._is_open(run)):
                text = f"run {run.id} is no failed run of an event, or is closed already; `prime problems` lists them"
                raise Refusal("unknown_problem", text, 404)
            found[run.id] = FailedEvent.of(run)
        return list(found.values())

    async def dismiss(self, events: Sequence[FailedEvent], caller: Caller, *, dry_run: bool) -> int:
        """Close failed events with the caller's reason, and return the log index. Raises Refusal."""
        for event in events:
            caller.rights.require(Role.OPERATOR, event.project, event.namespace)
        text = f"{EVENT_DISMISSED}{caller.why}"
        dismissed_count = 0 if dry_run else len(events)
        for start in range(0, dismissed_count, AT_ONCE):
            notes = (self._actions.note(event.run_id, text, caller) for event in events[start : start + AT_ONCE])
            for result in await asyncio.gather(*notes, return_exceptions=True):
                if isinstance(result, BaseException):
                    raise result
        return self._context.replica.applied_index


def event_name(run: Run) -> str:
    """Return the words for the event of a run: with its key, its task, or the run that it repeats."""
    if run.requested_by.startswith(BY_TASK):
        return f"started by {run.requested_by.removeprefix(BY_TASK)}"
    return f"the event of run {run.repeats}" if run.repeats else run.audit[0].what.removeprefix("run: ")


def _has(scope: Scope, project: str, namespace: str, job: str) -> bool:
    """Return whether a run is in a scope. It stays in its namespace when its job is moved or deleted."""
    if scope.keys is not None and (project, job) not in scope.keys:
        return False
    return scope.project in (None, project) and scope.namespace in (None, namespace) and scope.job in (None, job)
