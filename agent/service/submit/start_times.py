"""When a requested run starts: at once, or at the time in `start_at` (docs/reference/schedules.md#later-starts)."""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import Final, NoReturn

from agent.errors import Refusal
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.python_calls import is_dag
from agent.jobspec.timing.cron import load_location
from agent.runtable import levels
from agent.service.context import Context, RunRequest
from agent.util.timestamps import moment

TOLERANCE: Final = timedelta(minutes=1)  # for a caller's clock, and for times without seconds
AHEAD_MAX: Final = timedelta(days=31)
WITHIN_S: Final = 3600.0  # unless the job sets `start_within`


def check_time(context: Context, project: str, request: RunRequest) -> None:
    """Raise Refusal if a request's start is out of range, or if it has none and its scheduled time lies ahead."""
    now = moment(context.now_ms())
    start = request.later_start
    if start is None:
        is_unclear = request.start_at is None and not context.replica.table.is_test(project)
        if is_unclear and request.scheduled_at is not None and request.scheduled_at > now + TOLERANCE:
            _refuse_future(request.scheduled_at)
        return
    context.replica.refuse_newer(levels.LATER_STARTS, "a later start")
    if start < now - TOLERANCE:
        _refuse(f"{start.isoformat()} is in the past", "choose a later time, or start the run now")
    if start > now + AHEAD_MAX:
        _refuse(f"{start.isoformat()} is more than {AHEAD_MAX.days} days ahead", "use `schedule.times` instead")


def _refuse_future(at: datetime) -> NoReturn:
    text = f"the scheduled time {at.isoformat()} is in the future, but it only selects data, so the run would start now"
    hint = "to wait until then, use --start-at (`start_at`) instead; to start now, add --start-at now"
    raise Refusal("invalid", text, 422, hint=hint)


def refuse_in_pipeline(request: RunRequest) -> None:
    """Raise Refusal if a pipeline is to start later."""
    if request.later_start is not None:
        _refuse("a pipeline cannot start later", "start one job later, and give the others `trigger.success`")


def refuse_conflicts(job: JobSpec, request: RunRequest) -> None:
    """Raise Refusal if a run is to start later, and its job or its other options do not allow that."""
    if request.later_start is None:
        return
    if request.ad_hoc:
        _refuse("a spec that is not applied cannot start later", "apply the job, and run it by name")
    if request.check_dependencies:
        _refuse("a run that starts later cannot wait for its dependencies", "omit one of the two options")
    if job.state:
        _refuse(f"{job.name} has `state`, which may move before the run starts", "add that time to its schedule")
    if job.schedule.continuous:
        _refuse(f"{job.name} is continuous, so it has no room for another run", "set `schedule.start_date` instead")
    if request.pausable and is_dag(job):
        _refuse(f"a task cannot start the DAG {job.name} later", "use TriggerDagRunOperator with a `logical_date`")


def _refuse(text: str, hint: str) -> NoReturn:
    raise Refusal("invalid", f"start_at: {text}", 422, hint=hint)


def within_ms(job: JobSpec) -> int:
    """Return how long after its time a run may start."""
    return round(1000 * (job.behavior.start_within_s or WITHIN_S))


def start_note(job: JobSpec, start: datetime, now: datetime) -> str:
    """Return the note that says when an accepted run starts, in its job's time zone."""
    zone = load_location(job.schedule.location)
    local = start.astimezone(zone)
    clock = f"{local:%T}" if local.second else f"{local:%R}"
    return f"starts at {local:%F} {clock} {zone.key}, in {_roughly(start - now)}, with the code that is applied now"


def _roughly(span: timedelta) -> str:
    """Return a duration in its two largest units, such as `6h 40m`."""
    seconds = max(0, round(span.total_seconds()))
    if seconds < 60:
        return f"{seconds}s"
    hours, minutes = divmod(round(seconds / 60), 60)
    days, hours = divmod(hours, 24)
    parts = [(days, "d"), (hours, "h")] if days else [(hours, "h"), (minutes, "m")]
    return " ".join(f"{number}{unit}" for number, unit in parts if number)
