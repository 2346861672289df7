"""`hooks[].after`: the order of hooks of one type."""

from __future__ import annotations

import pytest

from agent.jobspec import bundle as bundles
from agent.jobspec.bundle import Bundle, plan
from agent.jobspec.checks.job_checks import check_job
from agent.jobspec.errors import Problem
from tests.jobspec.specs import job

JOB = """
version: 3
name: refresh
owner: me
task: {name: shell, config: {SCRIPT: choose}}
hooks:
"""
BRANCH = """
  - {name: shell, instance: publish, after: [full, delta], trigger_rule: none_failed, config: {SCRIPT: publish}}
  - {name: shell, instance: full, skip_exit_code: 99, config: {SCRIPT: 'full {{ .tasks.shell.outputs.way }}'}}
  - {name: shell, instance: delta, skip_exit_code: 99, config: {SCRIPT: 'delta'}}
"""


def bundle(hooks: str) -> Bundle:
    spec = job(JOB + hooks)
    return Bundle(job=spec, project="p", namespace="n", plugins=bundles.used_plugins(spec, {}), variables={})


def problems(hooks: str) -> list[Problem]:
    return list(check_job(job(JOB + hooks), {}, "job.yaml"))


def test_hooks_run_in_the_order_that_the_job_names() -> None:
    assert problems(BRANCH) == []
    assert [(one.name, one.after) for one in plan(bundle(BRANCH))] == [
        ("shell", ()),
        ("full", ("shell",)),
        ("delta", ("shell",)),
        ("publish", ("shell", "full", "delta")),
    ]


@pytest.mark.parametrize(
    ("hooks", "key", "part"),
    [
        ("  - {name: shell, instance: a, after: [b], config: {SCRIPT: a}}\n", "hooks[0].after", "unknown hook 'b'"),
        (
            "  - {name: shell, instance: a, hooktype: pre, config: {SCRIPT: a}}\n"
            "  - {name: shell, instance: b, after: [a], config: {SCRIPT: a}}\n",
            "hooks[1].after",
            "a is a pre hook",
        ),
        (
            "  - {name: shell, instance: a, after: [b], config: {SCRIPT: a}}\n"
            "  - {name: shell, instance: b, after: [a], config: {SCRIPT: a}}\n",
            "hooks",
            "a -> b -> a",
        ),
    ],
)
def test_an_order_that_cannot_be_is_refused(hooks: str, key: str, part: str) -> None:
    (problem,) = problems(hooks)
    assert (problem.key, part in problem.message) == (key, True), problem
