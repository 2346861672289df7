"""The errors about scripts and functions that miss their window or their partition key."""

from __future__ import annotations

import json

import pytest

from agent.jobspec.bundle import Bundle, used_plugins
from agent.jobspec.checks.code_checks import code_problems
from agent.jobspec.checks.review import review
from agent.jobspec.file_archive import pack
from agent.plugins import shipped
from prime._contract import CALL, VALUES, call_text
from tests.jobspec.specs import job

BATCHED = {"behavior": {"batch_size": 10}}
PARTITIONED = {"partitions": ["eu", "us"]}
RUN = {"run": {"run": True}}


def rejected_keys(task, files, keys):
    return [problem.key for problem in errors_about(task, files, keys)]


def errors_about(task, files, keys):
    schedule = {"start_date": "2026-01-01", "interval": "0 2 * * *"}
    task = {"window": {"size": "1d"}} | task
    spec = job(json.dumps({"version": 3, "name": "load", "owner": "me", "schedule": schedule, "task": task} | keys))
    bundle = Bundle(job=spec, project="p", namespace="n", plugins=used_plugins(spec, shipped()))
    archive, _listing = pack({path: text.encode() for path, text in files.items()})
    problems = review(spec, code_problems(bundle, {}, "job.yaml", [archive]))
    assert all(problem.severity == "error" for problem in problems)
    return problems


def function(sources, **config):
    call = call_text("shop_jobs:load", "", [(json.dumps(name), json.dumps(one)) for name, one in sources.items()])
    return {"name": "python", "config": {"FILE": "-m prime._task", CALL: call, VALUES: "{}"} | config}


@pytest.mark.parametrize(
    ("script", "files", "is_wrong"),
    [
        ('load "$SCHEDULED_AT"', {}, True),
        ("load ${SCHEDULE_DATE}", {}, True),
        ("load $DSTART $DEND > {{ .SCHEDULE_DATE }}.csv", {}, True),
        ("load $DSTART $DEND > {{ .SCHEDULE_DATE }}.csv  # prime: ignore batch_size", {}, False),
        ("# until {{ .END_DATE }}\nload {{ .START_DATE }}", {}, True),
        ('END_DATE=$(date -d "$START_DATE + 1 day"); load $START_DATE $END_DATE', {}, True),
        ("END_DATE=${END_DATE:-today}; load $START_DATE $END_DATE", {}, False),
        ("sh bin/load.sh", {"bin/load.sh": "\ufeffload $START_DATE\r\n# not $END_DATE\r\n"}, True),
        ("sh bin/load.sh", {"bin/load.sh": "load $DSTART $DEND", "bin/other.sh": "echo $SCHEDULED_AT"}, False),
        ("sh a.sh", {"a.sh": ". ./b.sh", "b.sh": "load $DEND", "notes.txt": "$DSTART"}, True),
        (
            "python -m etl",
            {"etl/__main__.py": "from etl import days", "etl/days.py": "get('DSTART')", "x.sh": ""},
            True,
        ),
        ("python a.py", {"a.py": '"""Reads "DEND"."""\nimport os\nos.environ["DSTART"]'}, True),
        ("python a.py", {"a.py": "START_DATE = '2024-01-01'\nprint(START_DATE)"}, False),
        ("python a.py", {"a.py": "print 'DSTART'  # 'DEND'"}, True),
        pytest.param("python a.py", {"a.py": "get('DSTART')" + " + 1" * 500}, True, id="a long expression"),
    ],
)
def test_a_batched_script_is_rejected_unless_it_reads_its_whole_window(script, files, is_wrong):
    task = {"name": "shell", "config": {"SCRIPT": script}}
    assert rejected_keys(task, files, BATCHED) == ["behavior.batch_size"] * is_wrong
    assert rejected_keys(task, files, {}) == []


@pytest.mark.parametrize(
    ("source", "sources", "is_wrong"),
    [
        ("def load(run): replace(run.start, run.end)", RUN, False),
        ("async def load(run): return len(run.days)", RUN, False),
        ("def load(run): helper(run, run.start)", RUN, False),
        ("load = make_loader()", RUN, False),
        ("def load(run): replace(run.start)", RUN, True),
        ("def load(run): replace(run.day)", RUN, True),
        ("def load(run): helper(run, run.scheduled_at)", RUN, True),
        ("def load(run): print(run.id)", RUN, True),
        ("def load(): replace()", {}, True),
        ("def load(): replace(os.environ['DSTART'], os.environ['DEND'])", {}, False),
        ("# prime: ignore batch_size\n@job\ndef load(): replace()", {}, False),
        ("def other(): pass  # prime: ignore batch_size\n\n\ndef load(): replace()", {}, True),
    ],
)
def test_a_batched_function_is_rejected_unless_it_may_read_its_whole_window(source, sources, is_wrong):
    assert rejected_keys(function(sources), {"shop_jobs.py": source}, BATCHED) == ["behavior.batch_size"] * is_wrong


@pytest.mark.parametrize(
    ("task", "source", "is_wrong"),
    [
        (function(RUN), "def load(run): replace(run.day)", True),
        (function(RUN), "def load(run): replace(run.day)  # prime: ignore partitions", False),
        (function(RUN), "def load(run): replace(run.day, os.environ['PRIME_PARTITION'])", False),
        (function({"partition": {"partition": True}}), "def load(partition): pass", False),
        (function({}, TOKEN="{{ .partition_secret.TOKEN }}"), "def load(): pass", False),
        (function({}, URL='{{ index .proj (printf "url_%s" .partition) }}'), "def load(): pass", False),
        (function({}, STORE_ID="{{ .partition }}"), "def load(): pass", False),
        (function({}) | {"for_each": {"values": ["{{ .partition }}"]}}, "def load(): pass", False),
        (function({}) | {"for_each": {"values": ["{{ .nothing }}"]}}, "def load(): pass", False),
        ({"name": "python", "config": {CALL: '{"function": "shop_jobs:load"}'}}, "def load(): pass", True),
    ],
)
def test_a_partitioned_function_is_rejected_if_it_cannot_know_its_key(task, source, is_wrong):
    assert rejected_keys(task, {"shop_jobs.py": source}, PARTITIONED) == ["partitions"] * is_wrong


def test_an_upstream_value_can_stand_for_the_key():
    keys = PARTITIONED | {"dependencies": [{"job": "orders"}], "inputs": ["orders"]}
    assert (
        rejected_keys(function({"orders": {"job": "orders"}}), {"shop_jobs.py": "def load(orders): pass"}, keys) == []
    )


WINDOW_IN_ENV = BATCHED | {"env": {"FROM": "{{ .START_DATE }}", "TO": "{{ .END_DATE }}"}}


@pytest.mark.parametrize(
    ("script", "files", "is_wrong"),
    [
        ("load {{ .START_DATE }}", {}, True),
        ("load $FROM --into TOTALS  # not $TO", {}, True),
        ("load $FROM  # prime: ignore batch_size", {}, False),
        ("load $FROM ${TO}", {}, False),
        ("load {{ .START_DATE }} $TO", {}, False),
        ("python a.py $FROM", {"a.py": "import os; os.environ['TO']"}, False),
        ("opaque-program", {}, False),
    ],
)
def test_the_env_of_a_batched_job_counts_only_for_code_that_names_its_variables(script, files, is_wrong):
    found = errors_about({"name": "shell", "config": {"SCRIPT": script}}, files, WINDOW_IN_ENV)
    assert [problem.check for problem in found] == ["batch_window"] * is_wrong


@pytest.mark.parametrize(("source", "is_wrong"), [("replace(run.start)", True), ("get('FROM'), get('TO')", False)])
def test_the_env_of_a_batched_job_counts_only_for_functions_that_name_its_variables(source, is_wrong):
    found = errors_about(function(RUN), {"shop_jobs.py": f"def load(run): {source}"}, WINDOW_IN_ENV)
    assert [problem.check for problem in found] == ["batch_window"] * is_wrong


def test_an_error_that_does_not_depend_on_the_env_is_given_once_and_unchanged():
    task = {"name": "shell", "config": {"SCRIPT": "load $SCHEDULED_AT"}}
    assert errors_about(task, {}, WINDOW_IN_ENV) == errors_about(task, {}, BATCHED)
