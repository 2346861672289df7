"""The check for steps that were written as a sequence, as in GitHub Actions, but that run concurrently."""

from __future__ import annotations

from collections.abc import Container, Iterator, Sequence
from itertools import pairwise

from agent.jobspec.check_names import Check, warning_of
from agent.jobspec.errors import Problem
from agent.jobspec.jobspec import JobSpec, StepSpec


def unordered_steps(job: JobSpec, written_keys: Container[str]) -> Iterator[Problem]:
    """Yield a problem if steps share a working directory, but lack the order in which they are written.

    Hooks are a reason to share the directory without an order, because they can prepare or read the steps' files.
    written_keys: the keys in the job's file, because a spec does not tell `after: []` from no `after`.
    """
    steps = job.steps or ()
    shares_between_steps = bool(job.workdir) and len(steps) > 1 and not job.hooks
    if shares_between_steps and (pair := _unordered_pair(steps, written_keys)):
        first, second = pair
        message = f"the steps share a folder but run concurrently, so {second} can start before {first} has finished"
        hint = f"add `after: [{first}]` to {second}, or `after: []` if it may run concurrently"
        yield warning_of(Check.UNORDERED_STEPS, f"steps.{second}", message, hint)


def _unordered_pair(steps: Sequence[StepSpec], written_keys: Container[str]) -> tuple[str, str] | None:
    """Return a step without `after` and the step above it, if no step has an order or that one ends a sequence."""
    awaited = {name for step in steps for name in step.after}
    for first, second in pairwise(steps):
        has_place = second.after or second.instance in awaited or f"steps.{second.instance}.after" in written_keys
        if not has_place and (first.after or not awaited):
            return first.instance, second.instance
    return None
