"""Conversion of run table rows to the response types of the HTTP API."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import datetime

import msgspec

from agent.api.context import ApiContext
from agent.api.schemas import catalog_schema as c
from agent.api.schemas import run_schema as r
from agent.api.schemas import schedule_schema
from agent.api.schemas import schema as s
from agent.jobspec.errors import Problem
from agent.runtable.commands import InstanceEnded, InstanceStarted
from agent.runtable.rows.audit import Audit
from agent.runtable.rows.catalog_rows import Job, Project
from agent.runtable.rows.messages import display_text
from agent.runtable.rows.model import Attempt, Gate, Instance, InstanceKind, Run, Slot
from agent.runtable.rows.notification_rows import Event
from agent.runtable.rows.schedule_rows import Missed, Off
from agent.runtable.rows.triggered_rows import Triggered
from agent.runtable.ticks.triggered import WATCHER_SUFFIX, watched_by
from agent.runtable.views.explain import Explanation
from agent.runtable.views.explain_gates import GateExplanation, what_of
from agent.runtable.views.result_warnings import skip_warning
from agent.runtable.views.run_progress import asks
from agent.runtable.views.tick_names import in_wording
from agent.service.context import Accepted
from agent.service.data_days import JobWindows
from agent.service.jobs.schedules import ForeignTick, PastTicks, Schedules
from agent.service.schedules.status import ScheduleStatus
from agent.util.error_lines import ERROR_FACTS
from agent.util.pacing import in_slices
from agent.util.stamps import Stamp
from agent.util.timestamps import moment
from consensus.messages import NONE

Report = InstanceStarted | InstanceEnded


def maybe(at_ms: int | None) -> datetime | None:
    """Return the time of a timestamp, None for None."""
    return None if at_ms is None else moment(at_ms)


def run(row: Run, reports: Iterable[Report] = ()) -> r.RunView:
    """Convert a run with its instances and attempts. words: workers' reports that are not in the run table yet."""
    reported = {report.instance: _provisional_state(report) for report in reports}
    started_at_ms, finished_at_ms = row.reported_ms or (row.started_at_ms, row.finished_at_ms)
    return r.RunView(
        id=row.id,
        family=row.job.removesuffix(f".{row.partition}") if row.partition else None,
        partition=row.partition or None,
        project=row.project,
        namespace=row.namespace,
        job=row.job,
        scheduled_at=moment(row.scheduled_at_ms),
        origin=row.origin,
        requested_by=row.requested_by,
        via=row.via,
        state=row.state,
        reason=row.reason,
        created_at=moment(row.created_at_ms),
        started_at=maybe(started_at_ms),
        finished_at=maybe(finished_at_ms),
        deadline_at=moment(row.deadline_ms) if row.begun else None,
        start_at=maybe(row.start_at_ms),
        cancelled_by=row.cancelled_by,
        instances=[_instance(row, instance, reported.get(instance.plan.name)) for instance in row.instances],
        audit=[audit(entry) for entry in row.audit],
        pipeline=row.pipeline or None,
        gates=[_gate(gate) for gate in row.gates],
        replay=row.replay or None,
        repeats=row.repeats or None,
        batch=row.batch or None,
        batch_size=len(row.batch_ticks) or None,
        unchanged=row.unchanged and row.final,
        notifications=[
            r.UnsentView(event=unsent.kind, endpoint=unsent.endpoint, instance=unsent.instance or None)
            for unsent in row.unsent
        ],
    )


async def runs(context: ApiContext, rows: Sequence[Run], *, provisional: bool = False) -> list[r.RunView]:
    """Convert runs, with their labels and days of data. provisional: also with their workers' newest reports."""
    # The rows change in place, so they are read first. The response to a write then has the state of that moment.
    found = [run(row, context.gossip.provisional(row.id) if provisional else ()) async for row in in_slices(rows)]
    data = await context.service.data_days.of_runs(rows)
    labels = await context.service.run_labels.of(rows)
    replays = context.service.context.replica.table.rows.replays
    return [
        msgspec.structs.replace(
            view,
            data=data[row.id],
            replay_kind=replays[row.replay].kind if row.replay in replays else None,
            name=labels[row.id].name,
            params=labels[row.id].params,
            params_omitted=list(labels[row.id].omitted),
            original_names=labels[row.id].original_names,
            event_file=labels[row.id].event_file,
            event_key=labels[row.id].event_key,
            partition_key=labels[row.id].partition_key,
        )
        async for row, view in in_slices(zip(rows, found, strict=True))
    ]


def _gate(row: Gate) -> r.GateView:
    return r.GateView(
        kind=row.plan.kind,
        what=what_of(row, in_wording),
        state=row.state,
        since=moment(row.since_ms),
        until=maybe(row.due_ms),
        fan_in=row.plan.fan_in,
    )


def _provisional_state(report: Report) -> str:
    if isinstance(report, InstanceStarted) or report.question is not None:
        return "running"
    return "success" if report.reason is None else "failed"


def audit(row: Audit) -> s.AuditView:
    """Convert an entry of the audit log."""
    parsed = row.parse()
    return s.AuditView(
        at=moment(row.at_ms),
        who=row.who,
        via=row.via,
        what=row.text,
        address=row.address,
        action=parsed.action,
        argument=parsed.argument,
        instance=parsed.instance,
    )


def event(row: Event) -> s.EventView:
    """Convert a notification. row: as returned by `notification_delivery.as_seen`."""
    waits = row.ended_ms is None
    return s.EventView(
        id=row.id,
        event=row.kind,
        endpoint=row.endpoint,
        project=row.project,
        namespace=row.namespace,
        job=row.job,
        run=row.run_id,
        instance=row.instance or None,
        attempt=row.attempt or None,
        at=moment(row.at_ms),
        state=row.outcome,
        tries=row.tries,
        error=row.error or None,
        next=moment(row.next_due_ms) if waits else None,
        until=moment(row.give_up_ms) if waits else None,
        ended_at=maybe(row.ended_ms),
        audit=[audit(entry) for entry in row.audit],
    )


def _instance(run: Run, row: Instance, provisional: str | None) -> r.InstanceView:
    is_task = row.plan.kind is InstanceKind.TASK
    return r.InstanceView(
        name=row.plan.name,
        type="task" if is_task else "hook",
        hook_type=None if is_task else row.plan.kind.value,
        state=row.state,
        reason=row.reason,
        message=row.message,
        message_text=display_text(row),
        executor=row.plan.executor,
        since=moment(row.since_ms),
        until=maybe(row.due_ms),
        attempts=[_attempt(attempt) for attempt in row.attempts],
        provisional=provisional,
        items=row.items,
        for_each=row.plan.at_once is not None,
        dropped=row.dropped,
        cleared_attempts=row.clears,
        after=list(row.plan.after),
        decides=row.plan.decides,
        skip_warning=skip_warning(run, row) or None,
        memory_request_bytes=row.plan.memory_bytes or None,
        item_of=row.plan.item_of or None,
        item=msgspec.json.decode(row.plan.item) if row.plan.item else None,
    )


def _attempt(row: Attempt) -> r.AttemptView:
    return r.AttemptView(
        number=row.number,
        agent=row.agent,
        earlier_agents=list(row.earlier),
        state=row.state,
        exit_code=row.exit_code,
        reason=row.reason,
        message=row.message,
        message_text=display_text(row),
        started_at=maybe(row.started_at_ms),
        finished_at=maybe(row.finished_at_ms),
        stop_wanted=row.stop_wanted,
        facts={name: text for name, text in row.facts.items() if name not in ERROR_FACTS},
        outputs=row.outputs,
        waited=row.waited,
        lends_slot=row.open and row.slot is not Slot.TAKEN,
        lends_pool=row.open and row.lends_pool,
        usage=r.UsageView(**msgspec.structs.asdict(row.usage)) if row.usage else None,
    )


def accepted(done: Accepted) -> r.AcceptedAnswer:
    """Convert the result of a write to a run."""
    assert done.run is not None
    return r.AcceptedAnswer(run=run(done.run), index=done.index, duplicate=done.duplicate, notes=list(done.notes))


def applied(done: Accepted) -> s.AppliedView:
    """Convert the result of any other write."""
    return s.AppliedView(
        index=done.index, names=list(done.names), warnings=problems(done.warnings), notes=list(done.notes)
    )


def stamp(of: Stamp | None) -> s.StampView | None:
    """Convert the stamp of a deployment."""
    return None if of is None else s.StampView(of.number, of.by, moment(of.at_ms), of.commit, of.dirty)


def jobs_applied(done: Accepted) -> c.JobsAppliedView:
    """Convert the result of applying jobs."""
    return c.JobsAppliedView(
        index=done.index,
        names=list(done.names),
        jobs=list(done.names),
        unused_state=list(done.unused_state),
        cross_job_warnings=problems(done.cross_job_warnings),
        grouped_notes=list(done.grouped_notes),
        warnings=problems(done.warnings),
        notes=list(done.notes),
    )


def problems(items: Iterable[Problem]) -> list[s.ProblemView]:
    """Convert errors and warnings in submitted files."""
    return [s.ProblemView(**problem.as_dict()) for problem in items]


def job(project: str, name: str, row: Job, schedules: Schedules) -> c.JobView:
    """Convert an applied job."""
    starter = schedules.trigger(project, name)
    return c.JobView(
        name=name,
        project=project,
        namespace=row.namespace,
        owner=row.owner,
        description=row.description,
        interval=row.interval,
        task=row.task,
        updated_at=moment(row.updated_at_ms),
        schedule=schedules.state(project, name, row),
        dag=schedules.is_dag(project, name),
        paused=pause(schedules.pause(project, name)),
        family=row.family or None,
        partition=row.partition or None,
        trigger=trigger(name, starter),
        watcher_of=watched_by(name, starter) or None,
    )


def trigger(name: str, row: Triggered | None) -> schedule_schema.TriggerView | None:
    """Convert what starts a job, given its `trigger_of`."""
    if row is None:
        return None
    is_watched = row.starts.target == name
    return schedule_schema.TriggerView(
        continuous=row.starts.continuous and not is_watched,
        success=list(row.starts.success),
        watcher=name + WATCHER_SUFFIX if is_watched else None,
        disabled=pause(row.off),
    )


def pause(off: Off | None) -> schedule_schema.PauseView | None:
    """Convert the pause of a DAG."""
    if off is None:
        return None
    at = moment(off.at_ms)
    return schedule_schema.PauseView(reason=off.reason, message=off.text, disabled_at=at, disabled_by=off.who)


def schedule(status: ScheduleStatus, now_ms: int, days: JobWindows | None = None) -> schedule_schema.ScheduleView:
    """Convert the schedule of a job. days: for the data of its ticks."""
    timetable = status.timetable
    key = f"{status.project}/{status.name}"
    last, due, following = (
        None if at_ms is None or days is None else days.of(key, at_ms)
        for at_ms in (status.last_ms, status.due_ms, status.next_ms)
    )
    return schedule_schema.ScheduleView(
        project=status.project,
        namespace=status.job.namespace,
        job=status.name,
        family=status.job.family or None,
        partition=status.job.partition or None,
        interval=status.job.interval,
        location=(timetable.location or "UTC") if timetable is not None else None,
        state=status.state,
        reason=status.reason or None,
        message=status.message,
        disabled_at=maybe(status.since_ms),
        disabled_by=status.who,
        last_tick=maybe(status.last_ms),
        last_run=status.run_id or None,
        due_tick=maybe(status.due_ms),
        late_s=max(0, now_ms - status.due_ms) / 1000 if status.due_ms is not None else 0,
        next_tick=maybe(status.next_ms),
        last_data=last,
        due_data=due,
        next_data=following,
    )


def tick(row: PastTicks) -> schedule_schema.TickView:
    """Convert a tick with its run, or ticks without runs."""
    if isinstance(row, ForeignTick):
        at = moment(row.scheduled_at_ms)
        text = "its run belongs to another namespace"
        return schedule_schema.TickView(
            first=at, last=at, count=1, run=None, state=row.state, reason=None, message=text
        )
    if not isinstance(row, Run):
        return schedule_schema.TickView(
            first=moment(row.first_ms),
            last=moment(row.last_ms),
            count=row.count,
            run=None,
            state="missed",
            reason=row.reason if isinstance(row, Missed) else row.state,
            message=row.message if isinstance(row, Missed) else "",
        )
    at = moment(row.scheduled_at_ms)
    return schedule_schema.TickView(
        first=at, last=at, count=1, run=row.id, state=row.state, reason=row.reason, asking=asks(row)
    )


def project(name: str, row: Project, environment: str) -> c.ProjectView:
    """Convert a project."""
    namespaces = {
        namespace: c.NamespaceBody(config=scope.config, variables=scope.variables)
        for namespace, scope in row.namespaces.items()
    }
    return c.ProjectView(
        name=name,
        config=row.config,
        variables=row.variables,
        presets=row.presets,
        namespaces=namespaces,
        environment=environment,
    )


def explanation(row: Explanation) -> r.ExplanationView:
    """Convert the explanation of an instance."""
    return r.ExplanationView(
        instance=row.instance,
        state=row.state,
        why=row.why,
        since=moment(row.since_ms),
        until=maybe(row.until_ms),
        stalled=row.stalled,
    )


def gate_explanation(row: GateExplanation, gate: Gate, days: JobWindows) -> r.GateExplanationView:
    """Convert the explanation of a gate."""
    return r.GateExplanationView(
        kind=row.kind,
        fan_in=gate.plan.fan_in,
        what=row.what,
        state=row.state,
        why=row.why,
        since=moment(row.since_ms),
        until=maybe(row.until_ms),
        count=row.count,
        command=row.command,
        awaited=[
            r.AwaitedView(
                job=each.job,
                run=each.run_id or None,
                scheduled_at=maybe(each.scheduled_at_ms),
                state=each.state,
                asking=each.asking,
                data=None if each.scheduled_at_ms is None else days.of(each.job, each.scheduled_at_ms),
            )
            for each in row.awaited
        ],
    )


def meta(context: ApiContext) -> s.MetaView:
    """Return how fresh this agent's responses are."""
    replica = context.service.context.replica
    return s.MetaView(
        agent=context.agent_id,
        leader=leader(context),
        applied_index=replica.applied_index,
        age_ms=replica.age_ms(),
    )


def leader(context: ApiContext) -> str | None:
    """Return the id of the leader, None if this agent knows of none."""
    replica = context.service.context.replica
    node = replica.leader
    if node == replica.driver.node.id:
        return context.agent_id
    return next((row.id for row in replica.table.rows.agents.values() if row.node == node != NONE), None)
