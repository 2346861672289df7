"""`keep`: its entries, the limits that it implies, and the jobs that can have it."""

from __future__ import annotations

import json

import pytest

from agent.jobspec.bundle import Bundle, used_plugins
from agent.jobspec.checks.keep_checks import keep_problems
from agent.jobspec.files.job import ParsedJob, dump_job, parse_job
from agent.jobspec.jobspec import Overlap
from agent.jobspec.keep import covers, journals_of, overlaps
from agent.jobspec.limits import ENTRIES_MAX
from agent.plugins import shipped

SHELL = {"task": "shell", "config": {"SCRIPT": "true"}}
KEEP = {"keep": ["prices.db"]}
UNABLE = {
    "partitions": {"partitions": ["eu", "us"]},
    "workdir": {"workdir": "shared"},
    "a container": {"steps": {"a": {"task": "container", "config": {"IMAGE": "etl"}}}},
    "Python in Docker": {"steps": {"a": {"task": "python", "executor": "docker"}}},
    "SQL": {"steps": {"a": {"task": "sql", "config": {"QUERY": "select 1"}}}},
}


def parsed(own: dict, inherited: dict | None = None) -> ParsedJob:
    text = json.dumps({"version": 3, "name": "job", "owner": "me", "steps": {"a": SHELL}, **own})
    return parse_job(text, "job.yaml", [("this.yaml", json.dumps(inherited))] if inherited else [])


def problem_keys(own: dict) -> list[str]:
    read = parsed(own)
    if read.job is None:
        return [problem.key for problem in read.problems]
    bundle = Bundle(job=read.job, project="p", namespace="n", plugins=used_plugins(read.job, shipped()))
    return [problem.key for problem in keep_problems(bundle)]


def test_a_job_with_keep_runs_one_task_at_a_time():
    job = parsed({"keep": ["./data/", "data", "a//b.db", "./"]}).job
    assert (job.keep, job.behavior.max_active_runs, job.behavior.max_active_steps) == (("data", "a/b.db", "."), 1, 1)
    assert parse_job(dump_job(job), "job.yaml").job == job
    assert problem_keys(KEEP) == []


def test_a_scheduled_job_still_queues_only_its_latest_tick():
    job = parsed(KEEP | {"schedule": {"start_date": "2024-01-01", "interval": "*/5 * * * *"}}).job
    assert job.behavior.overlap is Overlap.LATEST


@pytest.mark.parametrize("behavior", [{"max_active_runs": 2}, {"max_active_steps": 2}, {"overlap": "allow"}])
def test_a_setting_that_lets_tasks_overlap_is_rejected(behavior):
    assert problem_keys(KEEP | {"behavior": behavior}) == [f"behavior.{key}" for key in behavior]


@pytest.mark.parametrize(
    "entry",
    ["*.db", "a?.db", "../a", "/a", "", ".venv", "a/.tmp-b/c", ".prime-a", "~/.cache", "$DATA/a", "{{ .proj.a }}.db"],
)
def test_an_entry_that_would_keep_nothing_is_rejected(entry):
    assert [key[:4] for key in problem_keys({"keep": [entry]})] == ["keep"]


@pytest.mark.parametrize("entry", ["q-shm", ".tmpl", "data/.prime-x", "node_modules"])
def test_an_entry_may_resemble_a_temporary_name(entry):
    assert parsed({"keep": [entry]}).job.keep == (entry,)


def test_too_many_entries_are_rejected():
    assert problem_keys({"keep": list(map(str, range(ENTRIES_MAX + 1)))}) == ["keep"]


@pytest.mark.parametrize("keys", UNABLE.values(), ids=UNABLE)
def test_a_job_that_cannot_keep_files_is_rejected_unless_it_only_inherits_the_key(keys):
    assert problem_keys(KEEP | keys) == ["keep"]
    assert parsed(keys, KEEP).job == parsed(keys).job


def test_a_script_inherits_the_key_unless_it_clears_it():
    assert (parsed({}, KEEP).job.keep, bool(parsed({"keep": []}, KEEP).job.keep)) == (("prices.db",), False)


def test_an_empty_list_of_files_is_stored_because_it_also_declines_kept_files():
    job = parsed({"files": []}, {"files": ["lib"]}).job
    assert (job.files, parsed({}).job.files == (), parse_job(dump_job(job), "job.yaml").job) == ((), False, job)


def test_an_entry_covers_what_is_below_it_and_the_journals_of_a_database():
    assert all(covers(["a/b"], path) for path in ("a/b", "a/b/c/d", *journals_of("a/b")))
    assert not any(covers(["a/b"], path) for path in ("a", "a/bc", "a/b-old", "c/a/b"))
    assert (covers(["."], "x/y"), overlaps(["a/b"], "a"), overlaps(["a/b"], "a/c")) == (True, True, False)
