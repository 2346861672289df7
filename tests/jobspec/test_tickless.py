"""`@continuous` and `trigger.success`: the keys that they reject, and the checks between jobs."""

from __future__ import annotations

import pytest

from agent.jobspec.checks.trigger_checks import Links, conflicts
from agent.jobspec.files.job import dump_job, parse_job

HEAD = "version: 3\nname: poll\nowner: me\ntask: {name: shell}\n"
WINDOWED = HEAD.replace("shell", "shell, window: {size: 1d}")
CONTINUOUS = "schedule: {interval: '@continuous'}\n"
SUCCESS = "trigger: {success: [early]}\n"


def errors(text: str) -> list[str]:
    return [problem.key for problem in parse_job(text, "job.yaml").problems]


def between(*changed: str, is_complete: bool = True, **keys: str) -> list[tuple[str, str]]:
    """Return where the errors between some jobs are reported. The job `other` is in its own namespace."""
    links = {}
    for name, text in keys.items():
        job = parse_job(HEAD.replace("poll", name) + text, "job.yaml").job
        assert job is not None
        links[name] = Links.of("p", "n" if name != "other" else "m", job)
    return [(one.job, one.key) for one in conflicts(links, changed or links, is_complete=is_complete)]


def test_a_continuous_job_needs_no_start_date_has_no_ticks_and_is_written_back() -> None:
    job = parse_job(HEAD + CONTINUOUS + "params: {size: {default: x}}", "job.yaml").job
    assert job is not None
    assert (job.schedule.continuous, job.schedule.text) == (True, "")
    assert parse_job(dump_job(job), "job.yaml").job == job


@pytest.mark.parametrize(
    "text",
    [
        WINDOWED + CONTINUOUS,
        HEAD + CONTINUOUS + SUCCESS,
        HEAD + CONTINUOUS + "dependencies: [{job: early}]",
        HEAD + CONTINUOUS + "behavior: {catch_up: true}",
        HEAD + CONTINUOUS + "behavior: {max_active_runs: 2}",
        HEAD + CONTINUOUS + "params: {size: {}}",
        HEAD + "schedule: {interval: ['@continuous', '@daily'], start_date: 2026-01-01}",
        HEAD + "schedule: {interval: '@continuous', after: early}",
    ],
)
def test_a_continuous_job_rejects_what_needs_ticks(text: str) -> None:
    assert errors(text) == ["schedule.interval"]


@pytest.mark.parametrize(
    "text", [WINDOWED, HEAD + "dependencies: [{job: late}]\n", HEAD + "behavior: {overlap: skip}\n"]
)
def test_the_success_trigger_rejects_what_would_lose_a_run_or_its_data(text: str) -> None:
    assert errors(text + SUCCESS) == ["trigger.success"]


@pytest.mark.parametrize(
    "early", [CONTINUOUS, "partitions: [eu]\nschedule: {interval: '@daily', start_date: 2026-01-01}"]
)
def test_an_unsuitable_upstream_job_is_reported_at_the_job_that_changes(early: str) -> None:
    assert between(report=SUCCESS, early=early) == [("report", "trigger.success")]
    assert between("early", report=SUCCESS, early=early) == [("early", "")]
    assert between("third", report=SUCCESS, early=early, third="") == []


def test_an_upstream_job_must_exist_in_the_same_namespace() -> None:
    assert between(report=SUCCESS, early="") == []
    assert between(report=SUCCESS) == [("report", "trigger.success")]
    assert between(report=SUCCESS, is_complete=False) == []
    assert between(report="trigger: {success: other}", other="") == [("report", "trigger.success")]


def test_jobs_cannot_start_each_other() -> None:
    assert between("early", report=SUCCESS, early="trigger: {success: report}") == [("early", "trigger.success")]
    assert between(early=SUCCESS) == [("early", "trigger.success")]


def test_no_job_can_wait_for_a_continuous_one() -> None:
    assert between(report="dependencies: [{job: early}]", early="") == []
    assert between(report="schedule: {after: p/early}", early=CONTINUOUS) == [("report", "dependencies")]
    assert between("early", report="dependencies: [{job: early}]", early=CONTINUOUS) == [("early", "schedule.interval")]
