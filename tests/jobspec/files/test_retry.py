"""The retries of a hook, and what it takes from its job."""

from __future__ import annotations

from dataclasses import replace

import pytest

from agent.jobspec.files.job import dump_job, parse_job
from agent.jobspec.jobspec import HookRetrySpec, RetryAction, RetryRule, RetrySpec
from tests.jobspec.specs import job

HEAD = "version: 3\nname: load\nowner: me\ntask: {name: shell}\n"
RULE = RetryRule(exit_code=65, action=RetryAction.FAIL)
OF_JOB = RetrySpec(count=5, delay_s=7, exponential_backoff=True, max_delay_s=90, rules=(RULE,))


@pytest.mark.parametrize(
    ("written", "of_job", "expected"),
    [
        ("{count: 0}", OF_JOB, replace(OF_JOB, count=0)),
        ("{delay: 0s, max_delay: 1s}", OF_JOB, replace(OF_JOB, delay_s=0, max_delay_s=1)),
        ("{exponential_backoff: false, rules: []}", OF_JOB, replace(OF_JOB, exponential_backoff=False, rules=())),
        ("{rules: [{exit_code: 65, action: fail}]}", RetrySpec(), RetrySpec(count=3, rules=(RULE,))),
        ("{}", RetrySpec(), RetrySpec(count=3)),
    ],
)
def test_a_hook_overrides_the_keys_that_it_has_written(written: str, of_job: RetrySpec, expected: RetrySpec) -> None:
    spec = job(f"{HEAD}hooks: [{{name: shell, retry: {written}}}]\n")
    retry = spec.hooks[0].retry
    assert isinstance(retry, HookRetrySpec)
    assert retry.over(of_job) == expected
    assert job(dump_job(spec)) == spec


@pytest.mark.parametrize(
    ("of_job", "counts"),
    [("{count: 0}", [0, 2, 0]), ("{count: 1}", [1, 2, 1]), ("{delay: 1s}", [3, 2, 3]), ("null", [3, 2, 0])],
)
@pytest.mark.parametrize(
    "instances",
    [
        "task: {name: shell}\nhooks: [{name: a, retry: {delay: 1s}}, {name: b, retry: {count: 2}}, {name: c}]",
        "steps: {a: {task: shell, retry: {delay: 1s}}, b: {task: shell, retry: {count: 2}}, c: {task: shell}}",
    ],
)
def test_only_a_job_without_a_block_leaves_the_default_count(instances: str, of_job: str, counts: list[int]) -> None:
    spec = job(f"version: 3\nname: load\nowner: me\nbehavior: {{retry: {of_job}}}\n{instances}")
    assert [spec.retry_of(one).count for one in spec.steps or spec.hooks] == counts
    assert job(dump_job(spec)) == spec


def test_wrong_values_are_reported_at_the_keys_of_the_hook() -> None:
    text = f"{HEAD}hooks: [{{name: shell, retry: {{count: 100, rules: [{{exit_code: 1}}]}}}}]\n"
    keys = [problem.key for problem in parse_job(text, "job.yaml").problems]
    assert keys == ["hooks[0].retry.count", "hooks[0].retry.rules[0].action"]
