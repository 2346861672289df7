"""The failed runs that nobody watches: of webhooks, of later starts, and of tasks that do not wait for the result.

They have no tick, so the history is their only record, and an audit entry closes one.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from dataclasses import replace
from operator import attrgetter
from typing import Final, NamedTuple

from agent.days.problems.event_names import event_name
from agent.days.problems.problem_views import FailedEventView
from agent.days.problems.problems import PATIENCE_S, REUSE_TIME_FACTOR, Basis, Kept
from agent.days.problems.resends import Resends
from agent.days.problems.scopes import Scope
from agent.days.problems.survey.causes import Cause
from agent.days.problems.survey.endings import Ending, Endings, RunEnd
from agent.errors import Refusal
from agent.jobspec.jobspec import EVENT
from agent.runtable.rows.audit import (
    BY_TASK,
    Action,
)
from agent.runtable.rows.catalog_rows import Role
from agent.runtable.rows.model import Origin, Run, RunState
from agent.runtable.ticks.triggered import watcher_of
from agent.service.actions.run_actions import RunActions
from agent.service.actions.run_again import as_named_now, may_be_event
from agent.service.auth.caller import Caller
from agent.service.context import Context
from agent.service.event_room import PAGE, READ_MAX, is_open_failure
from agent.service.queries import Queries
from agent.service.run_labels import RunLabels
from agent.store.errors import StoreError
from agent.store.history.history import RunFilter
from agent.util.clock import loop_time
from agent.util.text import printable
from agent.util.timestamps import moment

AT_ONCE: Final = 50  # dismissals that are proposed together
NAMES_MAX: Final = 3  # events that an alert names
NAME_CHARACTERS_MAX: Final = 150
_SUCCESS: Final = RunState.SUCCESS.value
_FAILED: Final = RunFilter(state=RunState.FAILED.value, origin=Origin.EVENT.value)


class FailedEvent(NamedTuple):
    """A failed run that is still open. `file` is the path of its event's file, once that has been read."""

    run_id: str
    project: str
    namespace: str
    job: str
    name: str
    received_ms: int
    created_ms: int
    ended_ms: int | None
    file: str = ""

    @classmethod
    def of(cls, run: Run) -> FailedEvent:
        """Return what a list needs of a run."""
        name = event_name(run)
        times = run.scheduled_at_ms, run.created_at_ms, run.finished_at_ms
        return cls(run.id, run.project, run.namespace, run.job, name, *times)

    @property
    def place(self) -> tuple[str, str, str]:
        """Its project, namespace and job."""
        return self.project, self.namespace, self.job


class FailedEvents:
    """The use cases."""

    def __init__(
        self, context: Context, queries: Queries, actions: RunActions, endings: Endings, labels: RunLabels
    ) -> None:
        self._context = context
        self._queries = queries
        self._actions = actions
        self._endings = endings
        self._labels = labels
        self._resends = Resends(queries, labels)
        self._kept: Kept[list[FailedEvent]] | None = None
        self._reading = asyncio.Lock()

    async def of(self, scopes: Sequence[Scope], caller: Caller, min_index: int) -> tuple[list[FailedEvent], int]:
        """Return the failed events in some scopes that a caller may read, newest first.

        The second result is the log index that the list includes, which is at least `min_index`.
        """
        kept = await self._all_events(min_index)
        selected_places = set()
        for place in {event.place for event in kept.result}:
            project, namespace, _job = place
            may_read = caller.rights.allows(Role.VIEWER, project, namespace)
            if may_read and any(scope.has_run(*place) for scope in scopes):
                selected_places.add(place)
        events = [event for event in kept.result if event.place in selected_places]
        return events, kept.basis.log_index

    async def _all_events(self, min_index: int) -> Kept[list[FailedEvent]]:
        """Return the failed events of the whole cluster, in a list that includes the log index `min_index`.

        The last list is used again for a moment if nothing has changed, and for longer if reading it was costly.
        """
        async with self._reading:
            basis = Basis(self._context.replica.applied_index)
            if self._kept is None or not self._kept.serves(basis, min_index, REUSE_TIME_FACTOR):
                began_s = loop_time()
                events = await self._read()
                self._kept = Kept(events, basis, loop_time(), loop_time() - began_s)
            return self._kept

    async def _read(self) -> list[FailedEvent]:
        """Read the open failed runs of webhooks, tasks and later starts from the history, newest first."""
        events = [FailedEvent.of(run) async for run in self._runs(_FAILED) if self._is_open(run)]
        events += await self._of_requests()
        return sorted(events, key=attrgetter("received_ms"), reverse=True)

    async def _unattended(self) -> AsyncIterator[Run]:
        """Yield the failed runs that tasks have started, and those that were requested for later."""
        # Failures before the upgrade that made such runs problems do not count.
        since_ms = self._context.replica.table.rows.task_runs_since_ms
        manual = replace(_FAILED, origin=Origin.MANUAL.value, ended_since_ms=since_ms)
        async for run in self._runs(replace(manual, requested_by=BY_TASK)):
            if run.requested_by.startswith(BY_TASK):
                yield run
        async for run in self._runs(manual):
            if run.start_at_ms is not None and not run.requested_by.startswith(BY_TASK):
                yield run

    async def _of_requests(self) -> list[FailedEvent]:
        """Return the open failures among the `_unattended` runs, or those that `retry --latest` put in their place."""
        events = []
        async for first in self._unattended():
            run: Run | None = first
            while run is not None and not self._is_open(run):  # follow its replacements to one that is still failed
                run = await self._successor(run)
            if run is not None:
                events.append(FailedEvent.of(run))
        return events

    async def _successor(self, run: Run) -> Run | None:
        """Return the run that has taken the place of a failed one, if the history still has it. A note has its id."""
        for entry in run.audit:
            parsed = entry.parse()
            if parsed.action != Action.EVENT_REPEATED:
                continue
            with suppress(Refusal):
                successor = await self._queries.run(parsed.argument)
                if successor.repeats == run.id:  # before 0.28.0, any operator could write such an entry
                    return as_named_now(self._context, successor)
        return None

    async def _runs(self, like: RunFilter) -> AsyncIterator[Run]:
        """Yield the newest READ_MAX runs that match a filter, under the present names of their jobs."""
        cursor = None
        for _ in range(READ_MAX // PAGE):
            page = await self._queries.page(like, PAGE, cursor)
            for run in page.runs:
                yield as_named_now(self._context, run)
            cursor = page.next_cursor
            if cursor is None:
                break

    async def awaited(self, run: Run, task: Caller) -> None:
        """Close a failed run, because a task of the job that has started it gets its result and deals with it.

        The requester of the run and the name of the calling `task` both have their job before the first slash.
        """
        starting_job = run.requested_by.partition("/")[0]
        waiting_job = task.name.partition("/")[0]
        if self._is_open(run) and starting_job == waiting_job:
            with suppress(Refusal):  # then it stays a problem
                await self._actions.close_failure(run.id, Action.EVENT_AWAITED, "", task)

    def _is_open(self, run: Run) -> bool:
        return is_open_failure(self._context.replica.table, run)

    async def views(self, events: Sequence[FailedEvent]) -> list[FailedEventView]:
        """Return failed events as clients see them. It waits a moment for causes that are not read yet."""
        runs = [RunEnd(event.run_id, event.ended_ms) for event in events]
        await self._endings.read(runs, len(runs), PATIENCE_S)
        named = [await self._with_file_name(event) for event in events]
        later_runs = await self._later_runs([event for event in named if event.file])
        keys = await self._partition_keys(events)
        return [self._view(event, later_runs.get(event.run_id), keys.get(event.run_id)) for event in named]

    async def _partition_keys(self, events: Sequence[FailedEvent]) -> dict[str, str | None]:
        """Return the key of each event's asset partition, by its run."""
        runs = []
        for event in events:
            with suppress(Refusal, StoreError):  # retention has just deleted it
                runs.append(await self._queries.run(event.run_id))
        return {run_id: label.partition_key for run_id, label in (await self._labels.of(runs)).items()}

    async def _later_runs(self, events: Sequence[FailedEvent]) -> dict[str, str]:
        """Return the run that has loaded each event's file since, by the failed run."""
        found = {}
        for project, job in {(event.project, event.job) for event in events}:
            own = [event for event in events if (event.project, event.job) == (project, job)]
            loads = await self._resends.loads_since(project, job, min(event.received_ms for event in own))
            for event in own:
                load = loads.get(event.file)
                if load is not None and load.scheduled_at_ms > event.received_ms:
                    found[event.run_id] = load.run_id
        return found

    async def last_success_ms(self, event: FailedEvent) -> int:
        """Return the creation time of the job's last successful run before an event, or 0."""
        earlier = RunFilter(project=event.project, job=event.job, state=_SUCCESS, until_ms=event.created_ms)
        return max((run.created_at_ms for run in await self._queries.summaries(earlier, 1)), default=0)

    async def newest_names(self, events: Sequence[FailedEvent]) -> str:
        """Return the files or keys of the newest of some failed events, as one line for an alert."""
        newest = sorted(events, key=attrgetter("received_ms"), reverse=True)[:NAMES_MAX]
        names = [printable((await self._with_file_name(event)).name) for event in newest]
        names = [f"…{name[-NAME_CHARACTERS_MAX:]}" if len(name) > NAME_CHARACTERS_MAX else name for name in names]
        rest = len(events) - len(newest)
        return "failed: " + ", ".join(names) + (f" and {rest} more" if rest else "")

    async def _with_file_name(self, event: FailedEvent) -> FailedEvent:
        """Name an event of `trigger.files` by its path, because its key is only a hash."""
        if not watcher_of(self._context.replica.table.rows, event.project, event.job):
            return event
        with suppress(Refusal, StoreError):  # the key must do
            bundle = await self._queries.bundle(await self._queries.run(event.run_id))
            file = bundle.params.get(EVENT) if bundle.job.trigger and bundle.job.trigger.files else None
            if isinstance(file, dict) and "path" in file:
                return event._replace(name=f"file {file['path']}", file=str(file["path"]))
        return event

    def _view(self, event: FailedEvent, later_run: str | None, partition_key: str | None) -> FailedEventView:
        """Return a failed event with its cause, as far as that has been read."""
        ending = self._endings.get(RunEnd(event.run_id, event.ended_ms)) or Ending()
        return FailedEventView(
            project=event.project,
            namespace=event.namespace,
            job=event.job,
            run=event.run_id,
            received_at=moment(event.received_ms),
            event=event.name,
            instance=ending.instance,
            why=ending.why or "the cause is still being determined",
            why_text=ending.why_text or Cause.UNREAD.text,
            output=ending.output,
            exception=ending.exception,
            command=f"prime run retry {event.run_id}",
            later_run=later_run,
            partition_key=partition_key,
        )

    async def named(self, run_ids: Sequence[str], caller: Caller) -> list[FailedEvent]:
        """Return the failed events with these runs. Raises Refusal("unknown_run", "unknown_problem")."""
        found = {}
        for run_id in run_ids:
            run = await self._queries.run(run_id, caller.rights)
            if not (may_be_event(run) and self._is_open(run)):
                text = f"run {run.id} is not a failed event run, or is already closed; see `prime problems`"
                raise Refusal("unknown_problem", text, 404)
            found[run.id] = FailedEvent.of(run)
        return list(found.values())

    async def dismiss(self, events: Sequence[FailedEvent], caller: Caller, *, dry_run: bool) -> int:
        """Close failed events with the caller's reason, and return the log index. Raises Refusal."""
        for event in events:
            caller.rights.require(Role.OPERATOR, event.project, event.namespace)
        if dry_run:
            return self._context.replica.applied_index
        for start in range(0, len(events), AT_ONCE):
            batch = events[start : start + AT_ONCE]
            notes = [
                self._actions.close_failure(event.run_id, Action.EVENT_DISMISSED, caller.why, caller) for event in batch
            ]
            for result in await asyncio.gather(*notes, return_exceptions=True):
                if isinstance(result, BaseException):
                    raise result
        return self._context.replica.applied_index
