"""The steps that a job's function waits for only because it runs last. Skipping one also skips the function."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from agent.jobspec.jobspec import JobSpec
from agent.runtable.rows.model import InstancePlan
from agent.worker.start.wanted import NoInput, Wanted, wanted_by


def with_side_steps(job: JobSpec, plans: Iterable[InstancePlan]) -> Iterator[InstancePlan]:
    """Yield the plans of a run, with `side_steps` set for the job's function."""
    for plan in plans:
        yield replace(plan, side_steps=_side_steps(job)) if plan.is_result else plan


def _side_steps(job: JobSpec) -> tuple[str, ...]:
    assert job.steps
    function = job.steps[-1]
    if function.trigger_rule is not None:  # its author has decided what a skip means
        return ()
    try:
        wanted = wanted_by(job, function.instance) or Wanted()
    except NoInput:  # its attempt reports that
        return ()
    return tuple(name for name in function.after if name not in {*wanted.steps, *wanted.after, wanted.item})
