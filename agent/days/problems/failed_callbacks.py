"""The callbacks of DAGs that have failed. They are often a team's only alerts, and they change no run's state.

A DAG has callbacks for a success and for a failure, and the newest call of each kind counts. So if the alert for
Monday's failed run could not be sent, Tuesday's successful run does not close that problem. The history is the only
record, and a note on the run dismisses one.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from agent.days.problems.problem_views import FailedCallbackView
from agent.days.problems.problems import PATIENCE_S
from agent.days.problems.scopes import Scope
from agent.days.problems.survey.endings import AGAIN_S, Endings
from agent.days.problems.survey.run_causes import how_it_failed
from agent.errors import Refusal
from agent.lineage.job_keys import job_of, path_in
from agent.runtable.indexes.change_list import Follower
from agent.runtable.rows.audit import Action, closing_actions
from agent.runtable.rows.catalog_rows import Role
from agent.runtable.rows.model import InstanceState, Run, RunState
from agent.service.actions.run_actions import RunActions
from agent.service.auth.caller import Caller
from agent.service.context import Context
from agent.service.queries import Queries
from agent.store.errors import LogsError
from agent.store.history.history import RunFilter
from agent.util.clock import loop_time
from agent.util.timestamps import moment
from prime._dag_contract import CALLBACKS

log = logging.getLogger("agent.service.problems.failed_callbacks")

RUNS_MAX: Final = 100  # of one DAG and one state, among which the newest call is sought (P12)
_CALLBACK_OF: Final = {RunState.FAILED: "on_failure_callback", RunState.SUCCESS: "on_success_callback"}


@dataclass(slots=True)
class FailedCallback:
    """The newest call of a DAG's callback, which has failed. Its view gets the lines of the log once that is read."""

    view: FailedCallbackView
    next_read_s: float = 0.0  # when to try to read the log


class FailedCallbacks:
    """The use cases. They read the runs of a DAG again only after one of them has ended or changed."""

    def __init__(self, context: Context, queries: Queries, actions: RunActions, endings: Endings) -> None:
        self._context = context
        self._queries = queries
        self._actions = actions
        self._endings = endings
        self._known: dict[str, list[FailedCallback]] = {}  # by `project/job`; a DAG without an entry must be read
        self._changes = Follower()
        self._history_state: object = None
        self._reading = asyncio.Lock()

    async def of(self, scopes: Sequence[Scope], caller: Caller) -> list[FailedCallback]:
        """Return the failed callbacks of the DAGs in some scopes that a caller may read, newest first.

        The projects of tests do not count. The result for each DAG is cached until its runs change.
        """
        table = self._context.replica.table
        found = []
        async with self._reading:
            await self._forget_changed()
            for path in list(table.rows.dags):
                project, job = job_of(path)
                if table.is_test(project) or not any(scope.has(table, path) for scope in scopes):
                    continue
                if path not in self._known:
                    self._known[path] = await self._read(project, job)
                found += self._known[path]
        readable = [one for one in found if caller.rights.allows(Role.VIEWER, one.view.project, one.view.namespace)]
        return sorted(readable, key=lambda one: one.view.failed_at, reverse=True)

    async def _forget_changed(self) -> None:
        """Forget the DAGs that were deleted, and those of which a run has ended, was retried or got a note."""
        replica = self._context.replica
        rows = replica.table.rows
        if not rows.dags:
            self._known.clear()
            return
        pruned = await asyncio.to_thread(replica.history.pruned)
        history_state = (pruned, replica.history.missing)  # retention deletes runs, and a new agent fetches them
        changed_runs = self._changes.take(replica.table.run_changes)
        if changed_runs is None or history_state != self._history_state:  # it is unknown which runs have changed
            self._history_state = history_state
            self._known.clear()
            return
        for run_id in changed_runs:
            if (row := rows.finished.get(run_id)) is not None:
                self._known.pop(path_in(row), None)
        for path, callbacks in list(self._known.items()):
            if path not in rows.dags or any(one.view.run in changed_runs for one in callbacks):
                del self._known[path]

    async def _read(self, project: str, job: str) -> list[FailedCallback]:
        """Return the failed callbacks of a DAG from the history: at most one for failures, and one for successes.

        Only the newest call of each kind counts, and not if an operator has dismissed it.
        """
        found = []
        for state, callback in _CALLBACK_OF.items():
            run = await self._deciding_run(RunFilter(project=project, job=job, state=state.value))
            if run is None or _is_dismissed(run):
                continue
            hook = run.instance(CALLBACKS)  # the hook that calls the DAG's callbacks
            if hook is not None and hook.state is InstanceState.FAILED:
                view = FailedCallbackView(
                    run=run.id,
                    project=project,
                    namespace=run.namespace,
                    job=job,
                    callback=callback,
                    failed_at=moment(hook.since_ms),
                    instance=CALLBACKS,
                    why=how_it_failed(hook).released,
                    why_text=how_it_failed(hook).text,
                    output="",
                    command=f"prime run logs {run.id} --instance {CALLBACKS}",
                )
                found.append(FailedCallback(view))
        return found

    async def _deciding_run(self, like: RunFilter) -> Run | None:
        """Return the newest run that shows whether the callback works. That is nearly always the newest of all."""
        for limit in (1, RUNS_MAX):
            page = await self._queries.page(like, limit)
            deciding = next(filter(_decides, page.runs), None)
            if deciding is not None or page.next_cursor is None:
                return deciding
        return None

    async def views(self, callbacks: Sequence[FailedCallback]) -> list[FailedCallbackView]:
        """Return failed callbacks as clients see them. It waits a moment for the last lines of their logs."""
        try:
            async with asyncio.timeout(PATIENCE_S):
                for one in callbacks:
                    await self._read_output(one)
        except TimeoutError:
            log.debug("the logs of failed callbacks are not all read")
        return [one.view for one in callbacks]

    async def _read_output(self, one: FailedCallback) -> None:
        """Give a failed callback the last line of its log, unless it has that or the last try was within AGAIN_S."""
        if one.view.output or loop_time() < one.next_read_s:
            return
        one.next_read_s = loop_time() + AGAIN_S  # an agent that does not respond must not delay each request
        try:
            run = await self._queries.run(one.view.run)
            hook = run.instance(CALLBACKS)
            if hook is not None and hook.last is not None:
                lines = await self._endings.error_lines(run, hook, hook.last)
                one.view = replace(one.view, output=lines.output, exception=lines.exception)
        except (Refusal, LogsError, OSError) as error:
            log.debug("a last line is not available", extra={"run": one.view.run, "error": str(error)})

    async def dismiss(self, callbacks: Sequence[FailedCallback], caller: Caller, *, dry_run: bool) -> int:
        """Close failed callbacks with the caller's reason, and return the log index. Raises Refusal."""
        for one in callbacks:
            caller.rights.require(Role.OPERATOR, one.view.project, one.view.namespace)
        if not dry_run:
            for one in callbacks:
                await self._actions.close_failure(one.view.run, Action.CALLBACK_DISMISSED, caller.why, caller)
        return self._context.replica.applied_index


def _decides(run: Run) -> bool:
    """Return whether a run has called its callbacks, or shows that the DAG has none. An imported run does neither."""
    hook = run.instance(CALLBACKS)
    if hook is None:
        return bool(run.instances)  # an imported run has no instances
    return hook.state in (InstanceState.SUCCESS, InstanceState.FAILED)


def _is_dismissed(run: Run) -> bool:
    """Return whether an operator has dismissed the callback of a run since its last retry."""
    return Action.CALLBACK_DISMISSED in closing_actions(run.audit)
