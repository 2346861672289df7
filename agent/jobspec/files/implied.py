"""The settings that follow from how a job is started."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from typing import Final

from agent.jobspec.files.node_reader import Reader
from agent.jobspec.instances import tasks_of
from agent.jobspec.jobspec import EndpointSpec, JobSpec, NeedsTicks, NotifySpec, Overlap, WebhookSpec
from agent.jobspec.needed_ticks import past_kind
from agent.jobspec.python_calls import is_from_airflow

_FAILURES: Final = ("failure", "job_failure")


def with_implied_behavior(job: JobSpec) -> JobSpec:
    """Return a job with the limit and the alerts that its trigger, or its lack of one, calls for."""
    job = _with_serial_runs(job)
    is_on_demand = not (job.schedule.text or job.schedule.continuous or job.trigger)
    return with_failure_alerts(job) if is_on_demand else job


def runs_after_successes(job: JobSpec) -> bool:
    """Return whether a job has `trigger.success`. Its queued run stands for all successes so far."""
    return bool(job.trigger and job.trigger.success)


def refreshes_on_schedule(job: JobSpec) -> bool:
    """Return whether a job has a schedule and needs only its latest tick. A DAG follows Airflow's rules instead."""
    return bool(job.schedule.text) and not is_from_airflow(job) and past_kind(job).closes_earlier


def builds_whole_models(job: JobSpec) -> bool:
    """Return whether every run of a job builds the same dbt models, so that two runs at once would collide."""
    return job.behavior.needs_ticks is NeedsTicks.LATEST and any(task.name == "dbt" for task in tasks_of(job).values())


def _with_serial_runs(job: JobSpec) -> JobSpec:
    """Limit a job whose runs all do the same work to one run at a time, unless it sets a limit or an overlap."""
    behavior = job.behavior
    if behavior.max_active_runs or behavior.overlap or behavior.one_per:
        return job
    if refreshes_on_schedule(job) and not runs_after_successes(job):
        return replace(job, behavior=replace(behavior, overlap=Overlap.LATEST))
    if runs_after_successes(job) or builds_whole_models(job) or job.schedule.entries:
        return replace(job, behavior=replace(behavior, max_active_runs=1))
    return job


def check_overlap(job: JobSpec, reader: Reader) -> None:
    """Reject `overlap: latest` where a later tick cannot do the work of an earlier one."""
    if job.behavior.overlap is not Overlap.LATEST:
        return
    if not refreshes_on_schedule(job):
        message = "`latest` skips ticks, so it is only for a scheduled job that needs only its latest tick"
        reader.child("behavior").problem("overlap", message, hint="use `queue`")
    elif (job.behavior.max_active_runs or 1) > 1:
        message = "`latest` runs one at a time, which conflicts with `max_active_runs`"
        reader.child("behavior").problem("overlap", message, hint="use `queue`")


def with_failure_alerts(job: JobSpec) -> JobSpec:
    """Send a job's failures to its `problem` endpoints, for runs that leave no missing data to report."""
    behavior = job.behavior
    channels = [channel for entry in behavior.notify if entry.on in _FAILURES for channel in entry.channels]
    endpoints = [endpoint for entry in behavior.webhook if entry.on in _FAILURES for endpoint in entry.endpoints]
    notify = tuple(_notify_on_failure(entry, channels) for entry in behavior.notify)
    webhook = tuple(_webhook_on_failure(entry, endpoints) for entry in behavior.webhook)
    return replace(job, behavior=replace(behavior, notify=notify, webhook=webhook))


def _notify_on_failure(entry: NotifySpec, subscribed: Collection[str]) -> NotifySpec:
    """Turn a `problem` entry into a `failure` entry for those of its channels that get no failures yet."""
    others = tuple(channel for channel in entry.channels if channel not in subscribed)
    return replace(entry, on="failure", channels=others) if entry.on == "problem" and others else entry


def _webhook_on_failure(entry: WebhookSpec, subscribed: Collection[EndpointSpec]) -> WebhookSpec:
    """Do the same for endpoints. One URL with two bodies counts as two endpoints."""
    others = tuple(endpoint for endpoint in entry.endpoints if endpoint not in subscribed)
    return replace(entry, on="failure", endpoints=others) if entry.on == "problem" and others else entry
