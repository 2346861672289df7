"""The check for steps that were written as a sequence, as in GitHub Actions, but that run concurrently."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import pairwise

from agent.jobspec.check_names import Check, warning_of
from agent.jobspec.checks.mistakes.job_code import JobCode
from agent.jobspec.errors import Problem
from agent.jobspec.jobspec import StepSpec


def unordered_steps(code: JobCode) -> Iterator[Problem]:
    """Yield a warning if steps share a working directory, but lack the order in which they are written.

    Hooks are a reason to share the directory without an order, because they can prepare or read the steps' files.
    """
    job = code.job
    steps = job.steps or ()
    shares_between_steps = bool(job.workdir) and len(steps) > 1 and not job.hooks
    if shares_between_steps and (pair := _unordered_pair(steps)):
        first, second = pair
        message = f"the steps share a folder but run concurrently, so {second} can start before {first} has finished"
        yield warning_of(Check.UNORDERED_STEPS, f"steps.{second}", message, f"add `after: [{first}]`")


def _unordered_pair(steps: Sequence[StepSpec]) -> tuple[str, str] | None:
    """Return the first two steps if no step has an order, or else the end of a sequence and a stray step below it."""
    awaited = {name for step in steps for name in step.after}
    if not awaited:
        return steps[0].instance, steps[1].instance
    for first, second in pairwise(steps):
        is_stray = not second.after and second.instance not in awaited
        if first.after and is_stray:
            return first.instance, second.instance
    return None
