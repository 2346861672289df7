"""The keys by which agents know inputs and Python functions."""

from __future__ import annotations

import pytest

from agent.jobspec import python_calls, task_outputs
from agent.jobspec.checks.job_checks import check_job
from agent.jobspec.files.job import JobSpec, dump_job, parse_job
from prime import _task, _values

JOB = "version: 3\nname: load\nowner: me\ndependencies: [{job: orders}, {job: other/orders}]\n"


def job_with(text: str, config: str = "SCRIPT") -> JobSpec:
    job = parse_job(f"{JOB}task: {{name: shell, config: {{{config}: x}}}}\n{text}", "job.yaml").job
    assert job is not None
    return job


@pytest.mark.parametrize(("name", "keys"), [("orders", []), ("ordres", ["inputs"]), ("other/orders", ["inputs"])])
def test_an_input_is_an_upstream_of_the_same_project(name: str, keys: list[str]) -> None:
    job = job_with(f"inputs: [{name}]")
    assert [problem.key for problem in check_job(job, {}, "job.yaml")] == keys
    assert parse_job(dump_job(job), "job.yaml").job == job


@pytest.mark.parametrize(
    ("config", "rules", "actions"),
    [("SCRIPT", "", []), ("PRIME_CALL", "", ["fail"]), ("PRIME_CALL", "{exit_code: 65, action: retry}", ["retry"])],
)
def test_a_function_fails_without_a_retry_unless_its_job_has_a_rule(config: str, rules: str, actions: object) -> None:
    job = job_with(f"behavior: {{retry: {{rules: [{rules}]}}}}", config)
    assert [rule.action for rule in python_calls.task_retry(job).rules] == actions


def test_the_package_has_the_numbers_of_the_agent() -> None:
    theirs = python_calls.NO_RETRY, task_outputs.OUTPUTS_BYTES_MAX, task_outputs.DEPTH_MAX, task_outputs.RETURN_KEY
    assert theirs == (_task.NO_RETRY, _values.BYTES_MAX, _values.DEPTH_MAX, _values.RETURN_KEY)
