"""The `requirements` key of a shell task, step or hook."""

from __future__ import annotations

import json

import msgspec
import pytest
from msgspec import UNSET

from agent.jobspec.bundle import Bundle, used_plugins
from agent.jobspec.checks.requirements_checks import requirements_problems
from agent.jobspec.file_archive import files_problems, pack
from agent.jobspec.files.job import parse_job
from agent.jobspec.files.job_dump import dump_job
from agent.jobspec.render.launch import launch
from agent.jobspec.requirements import archives_for, declarations, entry_for, without_requirements
from agent.plugins import shipped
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
        (".prime-requirements/a.txt", "reserved"),
        (["requests"], "path"),
        ("./requirements.txt", "jobs/load/requirements.txt"),
    ],
)
def test_only_a_path_from_the_project_file_is_accepted(value, hint):
    parsed = parse_job(with_task(requirements=value), "jobs/load/job.yaml")
    assert parsed.job is None
    assert [problem.key for problem in parsed.problems] == ["task.requirements"]
    assert hint in parsed.problems[0].message


def bundle(text):
    spec = job(text)
    return Bundle(job=spec, project="p", namespace="n", plugins=used_plugins(spec, shipped()))


@pytest.mark.parametrize(
    ("keys", "is_accepted"),
    [
        ({}, True),
        ({"executor": "docker"}, False),
        ({"executor": "kubernetes"}, False),
        ({"name": "container"}, False),
        ({"name": "python"}, False),
    ],
)
def test_only_a_shell_command_on_the_host_can_have_requirements(keys, is_accepted):
    problems = requirements_problems(bundle(with_task(requirements="a.txt", **keys)))
    assert [problem.key for problem in problems] == ([] if is_accepted else ["task.requirements"])


def test_the_installation_precedes_the_command_that_would_run_without_it():
    plain, with_packages = (
        launch(bundle(with_task(requirements=path)), "shell", COMMAND["config"], "process").argv
        for path in ("", "etl/poetry.lock")
    )
    assert with_packages[-len(plain) - 2 :] == (entry_for("etl/poetry.lock"), "prime-pins.txt", *plain)


def test_an_instance_gets_the_jobs_files_and_only_its_own_requirements():
    spec = job(with_task(requirements="a.txt"))
    archives = {"a.txt": 1, entry_for("a.txt"): 2, entry_for("b.txt"): 3}
    assert list(archives_for(spec.task, archives).values()) == [1, 2]
    assert without_requirements(archives) == {"a.txt": 1}
    assert f"{entry_for('a.txt')}/a.txt" in declarations(spec)


def test_only_requirements_can_use_their_folder():
    entry = entry_for("a.txt")
    _data, listing = pack({f"{entry}/a.txt": b""})
    assert not list(files_problems({entry: listing}, ["a.txt"]))
    assert list(files_problems({".": listing}, []))
    assert parse_job(json.dumps(json.loads(with_task()) | {"files": [entry]}), "job.yaml").job is None


def test_instances_without_requirements_need_no_archive_and_no_check():
    plain = bundle(with_task(name="container"))
    assert (declarations(plain.job), list(requirements_problems(plain))) == (set(), [])
