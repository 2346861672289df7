"""The time zone of a window that names none."""

from __future__ import annotations

from dataclasses import replace

from agent.jobspec.jobspec import INCREMENTAL, JobSpec
from agent.jobspec.python_calls import has_sources, is_from_airflow


def with_window_zone(job: JobSpec) -> JobSpec:
    """Return a job whose window has its schedule's time zone, unless it has its own.

    Windows of versions 1 and 2 are always in UTC, and DAGs follow Airflow. A function's incremental window needs no
    zone, because `intervals.py` gives it that of its ticks.
    """
    window = job.task.window
    if window is None or window.location or job.schedule.location == "UTC":
        return job
    if (job.version < 3 and not window.preset) or is_from_airflow(job):
        return job
    if window.preset == INCREMENTAL and has_sources(job):
        return job
    return replace(job, task=replace(job.task, window=replace(window, location=job.schedule.location)))
