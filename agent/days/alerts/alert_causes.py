"""The cause that an alert names: the error line of its failed attempt, or what holds up its run.

The leader looks it up at delivery, because the run table has no logs. An alert never fails for lack of its cause.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from dataclasses import replace
from typing import Final

from agent.days.problems.outlooks import Outlooks
from agent.days.problems.problems import Problems
from agent.days.tables.failed_models import FailedModels
from agent.errors import Refusal
from agent.jobspec.data_windows import DataDays, data_of
from agent.leader.notify.notice import NO_CAUSE, Batch, Cause
from agent.runtable.rows.model import Origin, Reason, Run, RunState
from agent.runtable.rows.notification_rows import Event, EventKind
from agent.runtable.views.explain_gates import gate_sentence
from agent.runtable.views.run_progress import ASKING, asks
from agent.service.auth.reach import Reach
from agent.service.context import Context
from agent.service.queries import Queries
from agent.service.run_labels import Label, RunLabels
from agent.service.tick_commands import command_for_ticks
from agent.store.errors import StoreError
from agent.util.error_lines import ErrorLines
from agent.util.table_names import short_name
from agent.util.text import listed
from agent.util.timestamps import milliseconds, moment, timestamp

log: Final = logging.getLogger("agent.service.alerts.alert_causes")

PATIENCE_S: Final = 5.0  # an alert waits no longer for its cause
TABLES_MAX: Final = 5
_OF_EXECUTION: Final = frozenset({EventKind.FAILURE, EventKind.SUCCESS, EventKind.RETRY, EventKind.SLA_MISS})
_WITH_CAUSE: Final = frozenset({EventKind.FAILURE, EventKind.RETRY, EventKind.SLA_MISS, EventKind.APPROVAL})


def reach_of_alerts(project: str, namespace: str) -> Reach:
    """Return what the alerts of a namespace may reveal. Of other jobs they have only the name and the owner."""
    return Reach(namespaces=frozenset({(project, namespace)}))


class AlertCauses:
    """The use case."""

    def __init__(
        self,
        context: Context,
        queries: Queries,
        problems: Problems,
        outlooks: Outlooks,
        models: FailedModels,
        labels: RunLabels,
    ) -> None:
        self._context = context
        self._models = models
        self._labels = labels
        self._queries = queries
        self._endings = problems.endings
        self._outlooks = outlooks
        self._days = problems.data_days

    async def _data(self, event: Event) -> DataDays | None:
        """Return the data of the run or the ticks of an event, or of the oldest tick of its problem."""
        if event.kind is EventKind.STALE:  # its text names the days, which may be those of several jobs
            return None
        at_ms = event.scheduled_at_ms
        own = f"{event.project}/{event.job}"
        if event.problem is not None:
            windows = await self._days.of_jobs(event.problem.jobs)
            at_ms = event.problem.since_ms
            return next(filter(None, (windows.of_period(key, at_ms, at_ms) for key in event.problem.jobs)), None)
        if event.run_id and event.kind is not EventKind.REPLAY:
            with suppress(Refusal, StoreError, OSError, TimeoutError):  # then its job has the answer
                async with asyncio.timeout(PATIENCE_S):
                    return (await self._days.of_runs([await self._queries.run(event.run_id)]))[event.run_id]
        return (await self._days.of_jobs([own])).of_period(own, at_ms, event.last_tick_ms if event.ticks else at_ms)

    async def _batch(self, event: Event) -> Batch | None:
        """Return the batch whose execution an event is about. A mark or a resolved failure concerns only one tick."""
        if not event.run_id or event.kind not in _OF_EXECUTION or event.reason == Reason.MARKED:
            return None
        try:
            async with asyncio.timeout(PATIENCE_S):
                run = await self._queries.run(event.run_id)
                if not run.batch_ticks:
                    return None
                data = data_of(await self._days.windows_of(run), run.first_tick_ms, run.scheduled_at_ms)
        except (Refusal, StoreError, OSError, TimeoutError) as error:
            log.warning("the batch of an alert is not available", extra={"event": event.id, "error": str(error)})
            return None
        return None if data is None else Batch(len(run.batch_ticks), data)

    async def _label(self, event: Event) -> Label:
        """Return the label of the run that an alert is about."""
        if not event.run_id or event.problem is not None or event.kind is EventKind.REPLAY:
            return Label()
        try:
            async with asyncio.timeout(PATIENCE_S):
                run = await self._queries.run(event.run_id)
                return (await self._labels.of([run]))[run.id] if run.origin is Origin.EVENT else Label()
        except (Refusal, StoreError, OSError, TimeoutError) as error:
            log.warning("the event of an alert is not available", extra={"event": event.id, "error": str(error)})
            return Label()

    async def of(self, event: Event) -> Cause:
        """Return the cause of an event and the days of its data, as far as they can be read now."""
        cause = replace(await self._cause(event), data=await self._data(event), batch=await self._batch(event))
        label = await self._label(event)
        cause = replace(cause, event_file=label.event_file or "", event_key=label.event_key or "")
        if not event.ticks:
            return cause
        key = f"{event.project}/{event.job}"
        windows = await self._days.of_jobs([key])
        table = self._context.replica.table
        command = command_for_ticks(table, windows, key, event.scheduled_at_ms, event.last_tick_ms)
        return replace(cause, command=command)

    async def _cause(self, event: Event) -> Cause:
        if not event.run_id or event.kind not in _WITH_CAUSE:
            return NO_CAUSE
        found = NO_CAUSE
        try:
            async with asyncio.timeout(PATIENCE_S):
                run = await self._queries.run(event.run_id)
                if event.kind is EventKind.APPROVAL:
                    return Cause(approval=_who_decides(run, event))
                if event.failed:
                    lines = await self._error_lines(run, event)
                    found = Cause(error=lines.output, exception=lines.exception)
                    damage = await self._models.of_run(run)
                    tables = [short_name(one.table, run.project) for one in damage.models] if damage.spared else []
                    return replace(found, tables=tuple(tables[:TABLES_MAX]), table_count=len(tables))
                if event.kind is EventKind.SLA_MISS and asks(run):
                    return Cause(approval=f"The run is {ASKING}.")
                if run.shut_by is not None:
                    windows = await self._days.of_jobs([f"{run.shut_by.plan.project}/{run.shut_by.plan.job}"])
                    found = Cause(upstream=gate_sentence(run.shut_by, windows.day).text)
                if run.state is RunState.UPSTREAM_FAILED or any(gate.waits for gate in run.gates):
                    return await self._root(run) or found
        except (Refusal, StoreError, OSError, TimeoutError) as error:
            log.warning("the cause of an alert is not available", extra={"event": event.id, "error": str(error)})
        return found

    async def _error_lines(self, run: Run, event: Event) -> ErrorLines:
        """Return the lines of the attempt that had failed at the time of an event. Later ones may exist by now."""
        instance = run.instance(event.failed)
        ended = [
            attempt
            for attempt in (instance.attempts if instance is not None else ())
            if not attempt.open and attempt.assigned_at_ms <= event.at_ms
        ]
        if event.kind is EventKind.RETRY:
            ended = [attempt for attempt in ended if attempt.number <= event.attempt]
        if instance is None or not ended or ended[-1].reason is None:
            return ErrorLines()
        return await self._endings.error_lines(run, instance, ended[-1])

    async def _root(self, run: Run) -> Cause | None:
        """Return the tick at the top of what holds up a run, if that is another run's."""
        outlook = await self._outlooks.of(run, reach_of_alerts(run.project, run.namespace))
        root = next((root for root in (outlook.roots if outlook else ()) if root.ticks.run != run.id), None)
        if root is None:
            return None
        ticks = root.ticks
        day = ticks.data.label if ticks.data else timestamp(milliseconds(ticks.last))
        tick = f"{ticks.project}/{ticks.job} {day}"
        what = f"{tick}: {ticks.kind.replace('_', ' ')}"
        return Cause(
            error=root.output,
            exception=root.exception,
            upstream=f"{what} ({root.why})",
            upstream_text=f"{what} ({root.why_text})",
        )


def _who_decides(run: Run, event: Event) -> str:
    """Return who may answer the question of an event, and until when. A late delivery can find it closed."""
    instance = run.instance(event.instance)
    if instance is None or instance.number != event.attempt or (question := instance.open_question) is None:
        return "This approval request is no longer open."
    until = moment(min(filter(None, (instance.due_ms, run.end_due_ms))))
    return f"{listed(question.by) or 'Any operator'} can approve or reject it until {until:%Y-%m-%d %H:%M} UTC."
