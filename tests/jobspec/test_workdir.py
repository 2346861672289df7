"""`workdir: shared`: which jobs can have it, and which of their instances start in the shared folder."""

from __future__ import annotations

import json
from typing import Any

import pytest

from agent.jobspec.bundle import Bundle, spec_of, used_plugins
from agent.jobspec.checks.dry_run import Trial, try_bundle
from agent.jobspec.files.job import ParsedJob, dump_job, parse_job
from agent.jobspec.render.launch import attempt_environment, launch
from agent.jobspec.template_lookups import Masked
from agent.jobspec.workdir import has_workspace, starts_in_workdir
from agent.plugins import shipped
from prime._contract import WORKDIR
from tests.jobspec.specs import AT

SHARED = {"workdir": "shared"}
SHELL = {"task": "shell", "config": {"SCRIPT": "true"}}
CONTAINER = {"task": "container", "config": {"IMAGE": "etl"}}
SQL = {"task": "sql", "config": {"QUERY": "select 1"}}
NO_WORKSPACE = {"behavior": {"workspace": False}}


def parsed(own: dict[str, Any], inherited: dict[str, Any] | None = None) -> ParsedJob:
    text = json.dumps({"version": 3, "name": "job", "owner": "me", "steps": {"a": SHELL}, **own})
    return parse_job(text, "job.yaml", [("this.yaml", json.dumps(inherited))] if inherited else [])


def bundle(own: dict[str, Any], inherited: dict[str, Any] | None = None) -> Bundle:
    read = parsed(own, inherited)
    assert read.job is not None, read.problems
    return Bundle(job=read.job, project="p", namespace="n", plugins=used_plugins(read.job, shipped()))


def tried(made: Bundle) -> Trial:
    return try_bundle(made, at=AT, secrets=Masked(), assets={}, executor=lambda planned: planned.executor)


def test_a_job_can_use_its_own_prime_workdir_variable() -> None:
    made = bundle({"steps": {"b": {"task": "python"}}})
    assert WORKDIR not in attempt_environment(made, "b", AT, "b", {"PRIME_WORKDIR": "/srv/prime"})


def test_shell_python_and_container_tasks_start_in_the_workspace() -> None:
    made = bundle(
        SHARED
        | {
            "steps": {"a": SHELL, "b": {"task": "python"}, "c": CONTAINER, "d": SQL},
            "hooks": [{"name": "shell", "instance": "e", "config": {"SCRIPT": "true"}}],
            "dependencies": [{"command": {"name": "f", "run": "true"}}],
        }
    )
    assert has_workspace(made)
    assert [name for name in "abcdef" if starts_in_workdir(made, spec_of(made.job, name))] == ["a", "b", "c", "e"]
    assert [name for name in "bd" if WORKDIR in attempt_environment(made, name, AT, name, {})] == ["b"]
    assert launch(made, "c", {"IMAGE": "etl"}, "docker").in_workspace
    assert (tried(made).problems, parse_job(dump_job(made.job), "job.yaml").job) == ((), made.job)


@pytest.mark.parametrize("own", [{"workdir": "/srv/etl"}, {"workdir": True}, SHARED | NO_WORKSPACE])
def test_other_values_and_a_disabled_workspace_are_errors(own: dict[str, Any]) -> None:
    assert [problem.key for problem in parsed(own).problems] == ["workdir"]


@pytest.mark.parametrize("steps", [{"a": SQL}, {"a": SHELL, "b": CONTAINER | {"executor": "kubernetes"}}])
def test_a_job_that_cannot_use_it_rejects_its_own_value_and_ignores_an_inherited_one(steps: dict[str, Any]) -> None:
    assert [problem.key for problem in tried(bundle(SHARED | {"steps": steps})).problems] == ["workdir"]
    inheriting = bundle({"steps": steps}, SHARED)
    assert (tried(inheriting).problems, has_workspace(inheriting)) == ((), False)
    assert "inherits" not in dump_job(inheriting.job)


@pytest.mark.parametrize(
    ("own", "inherited", "is_shared"),
    [({}, SHARED, True), ({"workdir": ""}, SHARED, False), (NO_WORKSPACE, SHARED, False), (SHARED, NO_WORKSPACE, True)],
)
def test_the_job_outranks_what_it_inherits(own: dict[str, Any], inherited: dict[str, Any], is_shared: bool) -> None:
    assert has_workspace(bundle(own, inherited)) is is_shared


def test_a_step_cannot_have_its_own_queue() -> None:
    trial = tried(bundle(SHARED | {"steps": {"a": SHELL | {"queue": "big"}}}))
    assert [problem.key for problem in trial.problems] == ["steps.a.queue"]


@pytest.mark.parametrize(
    ("step", "behavior", "warned"),
    [
        ({"for_each": {"values": [1, 2]}}, {}, ["steps.a.for_each"]),
        ({"for_each": {"values": [1, 2], "at_once": 1}}, {}, []),
        ({"for_each": {"values": [1, 2]}, "max_active": 1}, {}, []),
        ({"for_each": {"values": [1, 2]}}, {"max_active_steps": 1}, []),
    ],
)
def test_concurrent_items_get_a_warning(step: dict[str, Any], behavior: dict[str, Any], warned: list[str]) -> None:
    trial = tried(bundle(SHARED | {"steps": {"a": SHELL | step}, "behavior": behavior}))
    assert (trial.problems, [warning.key for warning in trial.warnings]) == ((), warned)
