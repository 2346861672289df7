"""The defaults that follow from a job's edition, and the reader of its `allow` key."""

from __future__ import annotations

from dataclasses import replace

from msgspec import UNSET, UnsetType

from agent.jobspec.check_names import Check
from agent.jobspec.editions import JOB_VARIABLES, RULES, WINDOW_DATES, rules_of
from agent.jobspec.files.node_reader import Reader
from agent.jobspec.jobspec import Edition, JobSpec
from agent.jobspec.python_calls import step_kind
from agent.jobspec.yaml_document import nearest, shorten


def freed_names(edition: Edition | UnsetType, job: Reader) -> tuple[str, ...]:
    """Return the names of prime's environment variables that a job may set in `env` and `secrets`."""
    if not (edition and RULES[edition].frees_variable_names):
        return ()
    window = (job if job.has("steps") else job.child("task")).child("window")
    has_window = window.string("size", "") or window.string("preset", "")
    return (*JOB_VARIABLES, *(() if has_window else WINDOW_DATES))


def with_edition(job: JobSpec, edition: Edition | UnsetType, reader: Reader) -> JobSpec:
    """Return the job with its edition, the defaults that follow from it, and `allow`. Airflow's jobs get no edition."""
    allow = tuple(dict.fromkeys(reader.strings("allow")))
    for name in allow:
        if name not in list(Check):
            known = nearest(name, map(str, Check)) or f"; expected one of {', '.join(sorted(Check))}"
            reader.problem("allow", f"there is no check named {shorten(name)}{known}")
    is_from_airflow = any(step_kind(step.config).of_dag for step in job.steps or ())
    job = replace(job, edition=UNSET if is_from_airflow else edition, allow=allow or UNSET)
    return _with_failure_alerts(_with_serial_runs(job))


def _with_serial_runs(job: JobSpec) -> JobSpec:
    """Limit a job with `trigger.success` to one run at a time. Its queued run stands for all successes so far."""
    behavior = job.behavior
    if not (rules_of(job).serial_success_runs and job.trigger and job.trigger.success):
        return job
    if behavior.max_active_runs or behavior.overlap:
        return job
    return replace(job, behavior=replace(behavior, max_active_runs=1))


def _with_failure_alerts(job: JobSpec) -> JobSpec:
    """Send an on-demand job's failures to its `problem` endpoints. Its runs leave no missing data to report."""
    behavior = job.behavior
    is_on_demand = not (job.schedule.text or job.schedule.continuous or job.trigger)
    if not (rules_of(job).alerts_without_schedule and is_on_demand):
        return job
    events = {entry.on for entry in behavior.notify} | {entry.on for entry in behavior.webhook}
    if events & {"failure", "job_failure"}:
        return job
    notify = tuple(replace(entry, on="failure") if entry.on == "problem" else entry for entry in behavior.notify)
    webhook = tuple(replace(entry, on="failure") if entry.on == "problem" else entry for entry in behavior.webhook)
    return replace(job, behavior=replace(behavior, notify=notify, webhook=webhook))
