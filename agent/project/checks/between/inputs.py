"""The checks of `inputs`, through which a job receives the return values of others."""

from __future__ import annotations

from collections.abc import Iterator

from agent.jobspec.checks.batch_checks import consumed_batches
from agent.jobspec.checks.batch_templates import KEY as BATCH_KEY
from agent.jobspec.errors import Problem
from agent.jobspec.needed_ticks import followed_input
from agent.project.checks.between.job_set import Finding, JobSet, warning


def foreign_inputs(jobs: JobSet) -> Iterator[Finding]:
    """Yield an error for each input from another namespace."""
    for key, spec in jobs.checked_specs():
        for name in spec.inputs or ():
            producer = jobs.jobs.get((jobs.project, name))
            if producer is not None and producer.bundle.namespace != jobs.jobs[key].bundle.namespace:
                message = f"{name} is in another namespace; return values cannot be passed between namespaces"
                yield Finding(spec.name, Problem("", 1, 1, "inputs", message))


def batched_inputs(jobs: JobSet) -> Iterator[Finding]:
    """Yield an error for each consumer of a job with `batch_size`, which has no value per tick."""
    specs = {name: job.spec for (project, name), job in jobs.jobs.items() if project == jobs.project}
    for consumer, producer, message in consumed_batches(specs):
        if (jobs.project, producer) in jobs.checked:
            yield Finding(producer, Problem("", 1, 1, BATCH_KEY, message))
        elif (jobs.project, consumer) in jobs.checked:
            yield Finding(consumer, Problem("", 1, 1, "inputs", message))


def missed_batches(jobs: JobSet) -> Iterator[Finding]:
    """Warn about each scheduled job that reads the batches of a cursor, and has no `needs_ticks`.

    No later run repeats a batch, so such a reader needs all its ticks.
    """
    for key, spec in jobs.checked_specs():
        has_chosen = spec.behavior.needs_ticks or spec.state
        if has_chosen or not spec.schedule.text:
            continue
        for producer in spec.inputs or ():
            if cursor := cursor_in(jobs, producer):
                text = (
                    f"{spec.name} can miss return values from {producer} while {cursor}'s state advances past them; "
                    f"run it `after` {producer} with `needs_ticks: all`, or set `needs_ticks: latest` "
                    "if it only needs the latest value"
                )
                yield warning(key, "inputs", text)


def cursor_in(jobs: JobSet, name: str) -> str:
    """Return the job with state whose batches are in the values of a job, or "". That can be the job itself."""
    seen = set()
    while name not in seen and (job := jobs.jobs.get((jobs.project, name))) is not None:
        if job.spec.state:
            return name
        seen.add(name)
        name = followed_input(jobs.project, job.spec)
    return ""
