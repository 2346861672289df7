"""The checks of the jobs downstream of a job that runs on events."""

from __future__ import annotations

import json

import pytest

from agent.jobspec.bundle import timing_bundle
from agent.jobspec.check_names import Check
from agent.jobspec.checks.event_readers import late_events, misses_late_events
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.errors import Severity
from agent.project.checks.offline_checks import validate
from agent.project.folder import load_folder
from tests.jobspec.specs import job
from tests.project.trees import write

PROJECT = "version: 1\nproject: {name: shop}\nnamespaces: [{name: main, job: {path: jobs}}]\n"
DAILY = {"interval": "0 2 * * *", "start_date": "2026-01-01"}
SUCCESS = {"trigger": {"success": ["load"]}}
NEEDS = {"dependencies": [{"job": "load"}]}
TASK = {"name": "shell", "config": {"SCRIPT": "true"}}
FILES = {"trigger": {"files": {"pattern": "/in/*.csv", "ordered": True}}}


def text(name, **keys):
    return json.dumps({"version": 3, "name": name, "owner": "me", "task": TASK, **keys})


def problems_of(root, load, report):
    jobs = {"jobs/load/job.yaml": text("load", **load), "jobs/report/job.yaml": text("report", **report)}
    write(root, {"optimus.yaml": PROJECT, **jobs})
    return validate(load_folder(root)).problems


@pytest.mark.parametrize(
    ("load", "report", "expected"),
    [
        (FILES, SUCCESS, []),
        (FILES, NEEDS | {"schedule": DAILY}, [Check.EVENT_DEPENDENCY]),
        (FILES, {"dependencies": [{"job": "shop/load"}], "schedule": DAILY}, [Check.EVENT_DEPENDENCY]),
        (FILES, NEEDS | {"schedule": DAILY, "allow": ["event_dependency"]}, []),
        (FILES, NEEDS, []),
        ({"schedule": DAILY}, NEEDS | {"schedule": DAILY}, []),
    ],
)
def test_a_scheduled_job_that_waits_for_an_event_job_is_rejected(tmp_path, load, report, expected):
    problems = problems_of(tmp_path, load, report)
    assert [(problem.check, problem.severity) for problem in problems] == [
        (check, Severity.ERROR) for check in expected
    ]


def test_a_job_after_an_event_job_is_told_to_use_a_trigger(tmp_path):
    (problem,) = problems_of(tmp_path, FILES, {"schedule": {"after": "load"}})
    assert "trigger: {success: [load]}" in problem.message


def daily(size="1d", **behavior):
    task = TASK | ({"window": {"size": size}} if size else {})
    return job(text("report", schedule=DAILY, task=task, behavior=behavior))


@pytest.mark.parametrize(
    ("spec", "misses"),
    [
        (daily(), True),
        (daily(on_stale="run"), True),
        (daily(lookback="3d"), False),
        (daily(on_stale="ignore"), False),
        (daily(needs_ticks="latest"), False),
        (daily(size="3d"), False),
        (daily(size=""), False),
    ],
)
def test_only_a_job_that_reads_each_day_once_misses_late_events(spec, misses):
    assert misses_late_events(spec, DataWindows.of(timing_bundle(spec, "shop", "", {}))) is misses


def test_a_lookback_is_only_suggested_to_a_job_that_can_have_one():
    assert "lookback" in late_events(daily(), "load", "raw.sales").hint
    assert "lookback" not in late_events(daily(depends_on_past=True), "load", "raw.sales").hint
