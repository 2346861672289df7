"""The `requirements` key of a shell task, step or hook."""

from __future__ import annotations

import json

import msgspec
import pytest
from msgspec import UNSET

from agent.jobspec.files.job import parse_job
from agent.jobspec.files.job_dump import dump_job
from tests.jobspec.specs import job

HEAD = {"version": 3, "name": "load", "owner": "me"}
COMMAND = {"config": {"SCRIPT": "python load.py"}}


def with_task(**keys):
    return json.dumps(HEAD | {"task": {"name": "shell", **COMMAND, **keys}})


def test_steps_and_hooks_have_their_own_requirements():
    steps = {"a": {"task": "shell", **COMMAND, "requirements": "a/uv.lock"}, "b": {"task": "shell", **COMMAND}}
    hooks = [{"name": "shell", **COMMAND, "requirements": "Pipfile.lock"}]
    spec = job(json.dumps(HEAD | {"steps": steps, "hooks": hooks}))
    assert [one.requirements for one in (*spec.steps, *spec.hooks)] == ["a/uv.lock", UNSET, "Pipfile.lock"]
    assert job(dump_job(spec)) == spec


@pytest.mark.parametrize("text", ["etl/requirements.txt", "./etl/requirements.txt", "etl//requirements.txt"])
def test_a_path_has_one_spelling(text):
    assert job(with_task(requirements=text)).task.requirements == "etl/requirements.txt"


def test_a_job_without_the_key_stores_nothing_for_it():
    assert b"requirements" not in msgspec.json.encode(job(with_task()))


@pytest.mark.parametrize(("own", "expected"), [({}, "uv.lock"), ({"requirements": ""}, UNSET)])
def test_an_empty_string_overrides_inherited_requirements(own, expected):
    parsed = parse_job(with_task(**own), "jobs/load/job.yaml", [("this.yaml", "task: {requirements: ./uv.lock}")])
    assert parsed.job.task.requirements == expected


@pytest.mark.parametrize(
    ("value", "hint"),
    [
        ("../requirements.txt", "in the project"),
        ("/srv/requirements.txt", "in the project"),
        (".", "in the project"),
        ("{{ .proj.lock }}", "template"),
        ("a" * 300, "limit"),
        (["requests"], "path"),
        ("./requirements.txt", "jobs/load/requirements.txt"),
    ],
)
def test_only_a_path_from_the_project_file_is_accepted(value, hint):
    parsed = parse_job(with_task(requirements=value), "jobs/load/job.yaml")
    assert parsed.job is None
    assert [problem.key for problem in parsed.problems] == ["task.requirements"]
    assert hint in parsed.problems[0].message
