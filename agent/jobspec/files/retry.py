"""The readers of `behavior.retry` and `hooks[].retry`."""

from __future__ import annotations

from dataclasses import replace

from msgspec import UNSET, UnsetType

from agent.jobspec.files.node_reader import RETRIES_MAX, Reader
from agent.jobspec.jobspec import (
    RETRY_COUNT,
    RETRY_DELAY_S,
    WAIT_S_MIN,
    HookRetrySpec,
    HookSpec,
    JobSpec,
    RetryAction,
    RetryRule,
    RetrySpec,
    StepSpec,
)


def read_job_retry(behavior: Reader) -> RetrySpec:
    """Read the `retry` of a job's `behavior`. Without the block there are no retries."""
    reader = behavior.child("retry")
    if not behavior.has("retry"):
        return RetrySpec()
    retry = RetrySpec(
        count=reader.integer("count", RETRY_COUNT, maximum=RETRIES_MAX),
        delay_s=reader.duration("delay", RETRY_DELAY_S, allow_zero=True),
        exponential_backoff=reader.boolean("exponential_backoff", False),
        max_delay_s=reader.duration("max_delay", None),
        rules=_retry_rules(reader),
    )
    reader.close()
    return retry


def read_hook_retry(hook: Reader) -> HookRetrySpec | UnsetType:
    """Read the `retry` of a hook. It has no defaults: those of the job may come from its project, for each run."""
    reader = hook.child("retry")
    if not hook.has("retry"):
        return UNSET
    retry = HookRetrySpec(
        count=reader.integer("count", None, maximum=RETRIES_MAX),
        delay_s=reader.duration("delay", None, allow_zero=True),
        exponential_backoff=reader.boolean("exponential_backoff", False) if reader.has("exponential_backoff") else None,
        max_delay_s=reader.duration("max_delay", None),
        rules=_retry_rules(reader) if reader.has("rules") else None,
    )
    reader.close()
    return retry


def with_explicit_zero(job: JobSpec, reader: Reader) -> JobSpec:
    """Pass a job's own `count: 0` on to the hooks and steps that set only other keys of `retry`.

    A parsed job cannot tell that 0 from a missing block, beside which they get the default count.
    """
    if job.behavior.retry.count or not reader.child("behavior").has("retry"):
        return job
    steps = job.steps and tuple(map(_without_retries, job.steps))
    return replace(job, steps=steps, hooks=tuple(map(_without_retries, job.hooks)))


def inherits_count(spec: HookSpec | StepSpec) -> bool:
    """Return whether a hook or a step has a `retry` block without a count."""
    return spec.retry is not UNSET and spec.retry.count is None


def _without_retries[SpecT: (HookSpec, StepSpec)](spec: SpecT) -> SpecT:
    return replace(spec, retry=replace(spec.retry, count=0)) if spec.retry and inherits_count(spec) else spec


def _retry_rules(retry: Reader) -> tuple[RetryRule, ...]:
    rules: dict[int, RetryRule] = {}
    for reader in retry.children("rules"):
        exit_code = reader.integer("exit_code", None, minimum=1, maximum=255)
        action = reader.choice("action", RetryAction, None)
        delay_s = reader.duration("delay", None, allow_zero=True)
        for key in ("exit_code", "action"):
            if not reader.has(key):
                reader.missing(key, "each rule requires `exit_code` and `action`")
        if action is RetryAction.WAIT and delay_s is not None and delay_s < WAIT_S_MIN:
            reader.problem("delay", f"expected at least {WAIT_S_MIN:g}s with `action: wait`")
        if exit_code in rules:
            reader.problem("exit_code", f"duplicate rule for exit code {exit_code}")
        if exit_code is not None and action is not None:
            rules.setdefault(exit_code, RetryRule(exit_code=exit_code, action=action, delay_s=delay_s))
        reader.close()
    return tuple(rules.values())
