"""Which outputs and values of earlier work an instance reads. `prime job exec` uses this on any system."""

from __future__ import annotations

import msgspec

from agent.jobspec.instances import task_called
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.python_calls import step_kind
from prime._contract import VALUES


class NoInput(ValueError):
    """An input has no value. The message says why, and what to do."""


class Wanted(msgspec.Struct, frozen=True):
    """The config `PRIME_VALUES`: the jobs and steps whose values a function reads, and the step with its item.

    after: the steps that a job's own function explicitly waits for.
    """

    jobs: tuple[str, ...] = ()
    steps: tuple[str, ...] = ()
    item: str = ""
    after: tuple[str, ...] = ()


def has_inputs(job: JobSpec) -> bool:
    """Return whether an instance of a job can have inputs."""
    return bool(job.inputs) or any(step_kind(step.config).values is not None for step in job.steps or ())


def wanted_by(job: JobSpec, name: str) -> Wanted | None:
    """Return the values that an instance reads; None if it is no function. Raises NoInput."""
    task = task_called(job, name)
    values = step_kind(task.config).values if task else None
    try:
        return None if values is None else msgspec.json.decode(values, type=Wanted)
    except msgspec.DecodeError as error:
        raise NoInput(f"the config {VALUES} is invalid: {error}; apply the job again") from error


def jobs_read(job: JobSpec, wanted: Wanted | None) -> list[str]:
    """Return the `inputs` of a job that an instance gets. A function does without those that only others read."""
    if wanted is None or not job.inputs:
        return [*(job.inputs or ())]
    of_steps = (wanted_by(job, step.instance) for step in job.steps or ())
    of_others = {name for other in of_steps if other is not None for name in other.jobs} - {*wanted.jobs}
    return [name for name in job.inputs or () if name not in of_others]
