"""The start date of a schedule that has none, which is allowed as long as the job's past does not matter."""

from __future__ import annotations

from dataclasses import replace

from agent.jobspec.files.node_reader import Reader
from agent.jobspec.jobspec import JobSpec, NeedsTicks
from agent.jobspec.timing import time_lists
from agent.jobspec.timing.schedules import NO_START


def with_start(job: JobSpec, schedule: Reader) -> JobSpec:
    """Return a job with the default start date if it needs one. Report an error if it may not have that default."""
    if not job.schedule.interval or _is_start_given(schedule):
        return job
    if reason := _why_start_matters(job):
        cure = "set its first day as `start: YYYY-MM-DD`"
        schedule.problem("start_date", f"a job with {reason} requires a start date", hint=cure)
        return job
    return replace(job, schedule=replace(job.schedule, start_date=NO_START))


def _is_start_given(schedule: Reader) -> bool:
    """Return whether a schedule has a start date, valid or not."""
    return schedule.has("start_date") and not schedule.is_blank("start_date")


def _why_start_matters(job: JobSpec) -> str:
    """Return the setting that makes a job's past runs count, or that takes its run times from the start date."""
    if job.schedule.entries:  # they imply `needs_ticks: all`, but nothing runs their past
        return ""
    window = job.task.window
    behavior = job.behavior
    settings = {
        "a window": window is not None and (window.size or window.preset),
        "`times`": time_lists.is_list(job.schedule.interval),
        "@once": "@once" in job.schedule.interval.lower(),
        "`catch_up`": behavior.catch_up,
        "`depends_on_past`": behavior.depends_on_past,
        "`needs_ticks: all`": behavior.needs_ticks is NeedsTicks.ALL,
        "`compare_data`": behavior.compare_data,  # this and the next imply `needs_ticks: all`
        "`batch_size`": behavior.batch_size,
    }
    return next((name for name, is_set in settings.items() if is_set), "")
