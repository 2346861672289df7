"""The check for steps that were written as a sequence, as in GitHub Actions, but that run concurrently."""

from __future__ import annotations

from collections.abc import Iterator

from agent.jobspec.check_names import Check, advisory
from agent.jobspec.checks.mistakes.job_code import JobCode
from agent.jobspec.errors import Problem


def unordered_steps(code: JobCode) -> Iterator[Problem]:
    """Yield a warning if steps share a working directory, but none of them waits for another one.

    Hooks are a reason to share the directory without an order, because they can prepare or read the steps' files.
    """
    job = code.job
    steps = job.steps or ()
    shares_between_steps = bool(job.workdir) and len(steps) > 1 and not job.hooks
    if shares_between_steps and not any(step.after for step in steps):
        first, second = steps[0].instance, steps[1].instance
        message = f"the steps share a folder but run concurrently, so {second} can start before {first} has finished"
        yield advisory(Check.UNORDERED_STEPS, f"steps.{second}", message, f"add `after: [{first}]`")
