"""Shell operators in ARGS are rejected, because no shell reads that value."""

from __future__ import annotations

import json

import pytest

from agent.jobspec.checks.job_checks import check_job
from agent.plugins import shipped
from tests.jobspec.specs import job


def rejected_keys(task, **keys):
    spec = job(json.dumps({"version": 3, "name": "scrape", "owner": "me", "task": task, **keys}))
    return [problem.key for problem in check_job(spec, shipped(), "job.yaml") if "`run`" in problem.hint]


@pytest.mark.parametrize("plugin", ["python", "dbt"])
@pytest.mark.parametrize(
    "arguments",
    [
        "> prices.csv",
        "--all >>prices.csv",
        "--all 2>&1",
        "--all &> log",
        "< input.csv",
        "--all | gzip",
        "--day {{ .START_DATE }} && echo done",
        "--all || true",
        "--all; python next.py",
        "'a b' ; true",
        "--all &",
        "--all\n> prices.csv",
    ],
)
def test_an_unquoted_operator_is_rejected(plugin, arguments):
    assert rejected_keys({"name": plugin, "config": {"ARGS": arguments}}) == ["task.config.ARGS"]


@pytest.mark.parametrize(
    "arguments",
    [
        "--separator '|' --end \";\" --sign \\>",
        "--where='price > 5 && tax' --title \"a | b;\"",
        "--separator=; --other=| --last a\\;",
        "--url https://shop.example/?a=1&b=2 --filter price>5 --pattern a|b",
        "--version >=2.0 --owner <none> --tag #1",
        '--day {{ .START_DATE | printf "%s" }} {{ if gt 2 1 }}--all{{ end }}',
        "{{ if true }}'{{ else }}\"{{ end }}",
    ],
)
def test_quoted_operators_and_ordinary_arguments_are_accepted(arguments):
    assert not rejected_keys({"name": "python", "config": {"ARGS": arguments}})


def test_args_in_env_are_checked_only_if_the_task_reads_them():
    assert rejected_keys({"name": "python"}, env={"ARGS": "> out"}) == ["env.ARGS"]
    assert not rejected_keys({"name": "shell", "config": {"SCRIPT": "eval load $ARGS", "ARGS": "> out"}})
