"""The warnings about a scheduled job downstream of an *event job*, which has a trigger and no schedule.

An event job has no ticks, so other jobs can neither wait for its days nor notice that one of them has changed.
"""

from __future__ import annotations

from collections.abc import Container, Iterator

from agent.jobspec.check_names import Check, warning_of
from agent.jobspec.coverage.rolling import is_rolling
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.errors import Problem
from agent.jobspec.instances import tasks_of
from agent.jobspec.jobspec import JobSpec, OnStale
from agent.jobspec.python_calls import is_dag


def is_event_job(job: JobSpec | None) -> bool:
    """Return whether only a trigger starts a job."""
    return job is not None and bool(job.trigger) and not job.schedule.text


def why_not_followed(name: str) -> str:
    """Return why an event job starts none of the jobs that run after it, and what to do."""
    remedy = f"{_use_trigger('`after`', name)}, or give the downstream job its own schedule"
    return f"{name} runs on events, and only scheduled runs start the jobs after it; {remedy}"


def endless_waits(project: str, job: JobSpec, event_jobs: Container[str]) -> Iterator[Problem]:
    """Yield a warning for each dependency on an event job. Those of other projects are named `project/job`."""
    if not job.schedule.text:
        return
    followed = job.schedule.after.removeprefix(f"{project}/")  # it gets `why_not_followed`
    for index, dependency in enumerate(job.dependencies):
        name = dependency.job.removeprefix(f"{project}/")
        if name in event_jobs and name != followed:
            message = f"{name} runs on events, which never satisfy a dependency, so scheduled runs wait for it in vain"
            hint = f"remove the dependency; to run after each event, {_use_trigger('the schedule', name)}"
            yield warning_of(Check.EVENT_DEPENDENCY, f"dependencies[{index}].job", message, hint)


def _use_trigger(replaced: str, name: str) -> str:
    trigger = f"`trigger: {{success: [{name.rpartition('/')[2]}]}}`"
    return f"replace {replaced} with {trigger}, which works within a namespace and without a window"


def misses_late_events(job: JobSpec, windows: DataWindows) -> bool:
    """Return whether a job needs the data of each window, but reads each window only once."""
    if job.behavior.lookback or job.behavior.on_stale is OnStale.IGNORE or is_dag(job):
        return False
    return windows.has_length and not (windows.latest or is_rolling(windows))


def late_events(job: JobSpec, writer: str, table: str) -> Problem:
    """Return the warning for such a job, which reads a table that an event job writes."""
    message = (
        f"{writer} writes {table} on events, so a day that has already run "
        "is neither rerun nor listed as stale when more of its data arrives"
    )
    hint = f"rerun such days with `prime backfill {job.name} --day DAY --again`"
    can_reload = not (job.behavior.depends_on_past or any(task.approval for task in tasks_of(job).values()))
    if can_reload:
        hint = f"set `lookback` to the longest delay that you expect; beyond that, {hint}"
    return warning_of(Check.LATE_EVENTS, "task.window", message, hint)
