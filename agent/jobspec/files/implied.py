"""The settings that follow from how a job is started."""

from __future__ import annotations

from dataclasses import replace

from agent.jobspec.jobspec import JobSpec


def with_implied_behavior(job: JobSpec) -> JobSpec:
    """Return a job with the limit and the alerts that its trigger, or its lack of one, calls for."""
    return _with_failure_alerts(_with_serial_runs(job))


def _with_serial_runs(job: JobSpec) -> JobSpec:
    """Limit a job with `trigger.success` to one run at a time. Its queued run stands for all successes so far."""
    behavior = job.behavior
    if not (job.trigger and job.trigger.success):
        return job
    if behavior.max_active_runs or behavior.overlap:
        return job
    return replace(job, behavior=replace(behavior, max_active_runs=1))


def _with_failure_alerts(job: JobSpec) -> JobSpec:
    """Send an on-demand job's failures to its `problem` endpoints. Its runs leave no missing data to report."""
    behavior = job.behavior
    if job.schedule.text or job.schedule.continuous or job.trigger:
        return job
    events = {entry.on for entry in behavior.notify} | {entry.on for entry in behavior.webhook}
    if events & {"failure", "job_failure"}:
        return job
    notify = tuple(replace(entry, on="failure") if entry.on == "problem" else entry for entry in behavior.notify)
    webhook = tuple(replace(entry, on="failure") if entry.on == "problem" else entry for entry in behavior.webhook)
    return replace(job, behavior=replace(behavior, notify=notify, webhook=webhook))
