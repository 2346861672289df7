"""The `artifacts` key: which patterns are valid, what they match, and which instances get them."""

from __future__ import annotations

import json
from typing import Any

import pytest

from agent.jobspec.artifacts import has_artifacts, patterns_of
from agent.jobspec.bundle import Bundle, spec_of, used_plugins
from agent.jobspec.checks.dry_run import try_bundle
from agent.jobspec.files.artifacts import CHARACTERS_MAX, PATTERNS_MAX
from agent.jobspec.files.job import ParsedJob, dump_job, parse_job
from agent.jobspec.template_lookups import Masked
from prime._path_patterns import PathPatterns
from tests.jobspec.specs import AT

STEP = {"task": "container", "config": {"IMAGE": "etl"}}
POD = STEP | {"executor": "kubernetes"}


def parsed(inherited: dict[str, Any] | None = None, **keys: Any) -> ParsedJob:
    text = json.dumps({"version": 3, "name": "job", "owner": "me", "steps": {"a": STEP}, **keys})
    return parse_job(text, "jobs/job/job.yaml", parents=[("jobs/this.yaml", json.dumps(inherited or {}))])


def test_steps_and_hooks_add_to_the_patterns_of_the_job_and_its_parents() -> None:
    job = parsed(
        {"artifacts": ["*.log"]},
        artifacts=["./report.html", "logs//"],
        steps={"a": STEP | {"artifacts": ["a.csv", "logs"]}},
        hooks=[{"name": "shell", "hooktype": "fail", "artifacts": ["dump"], "config": {"SCRIPT": "true"}}],
        dependencies=[{"command": {"name": "ready", "run": "true"}}],
    ).job
    shared = ("report.html", "logs", "*.log")
    found = [patterns_of(job, spec_of(job, name)) for name in ("a", "shell", "ready")]
    assert found == [(*shared, "a.csv"), (*shared, "dump"), ()]
    assert (has_artifacts(job), parse_job(dump_job(job), "f").job) == (True, job)


def test_an_empty_list_inherits_nothing() -> None:
    assert not has_artifacts(parsed({"artifacts": ["*.log"]}, artifacts=[]).job)
    assert "inherits" not in dump_job(parsed({"artifacts": ["*.log"]}).job)


@pytest.mark.parametrize(
    "patterns",
    [
        *([pattern] for pattern in ("/tmp/a", "~/a", "../a", "a/../../b", "$JOB_DIR/out/a", "{{ .params.a }}.csv")),
        *([pattern] for pattern in ("!a.tmp", "*.{csv,json}", "logs\\a", "**.log", "a\nb", "", ".", "./")),
        ["[[:digit:]].csv"],
        ["a" * (CHARACTERS_MAX + 1)],
        [str(number) for number in range(PATTERNS_MAX + 1)],
    ],
)
def test_a_pattern_that_cannot_match_what_it_means_is_an_error(patterns: list[str]) -> None:
    read = parsed(artifacts=patterns)
    assert (read.job, [problem.key for problem in read.problems]) == (None, ["artifacts"])


@pytest.mark.parametrize(
    ("inherited", "keys", "errors", "warnings"),
    [
        ({}, {"artifacts": ["a"], "steps": {"a": POD}}, ["artifacts"], []),
        ({}, {"steps": {"a": POD | {"artifacts": ["a"]}}}, ["steps.a.artifacts"], []),
        ({}, {"steps": {"a": POD}}, [], []),
        ({"artifacts": ["a"]}, {"steps": {"a": POD}}, [], ["artifacts"]),
        ({}, {"steps": {"a": POD, "b": STEP | {"artifacts": ["a"]}}}, [], []),
    ],
)
def test_pods_reject_the_key_unless_it_is_inherited(inherited: Any, keys: Any, errors: Any, warnings: Any) -> None:
    job = parsed(inherited, **keys).job
    bundle = Bundle(job=job, project="p", namespace="n", plugins=used_plugins(job, {}))
    trial = try_bundle(bundle, at=AT, secrets=Masked(), assets={}, executor=None)
    assert ([one.key for one in trial.problems], [one.key for one in trial.warnings]) == (errors, warnings)


@pytest.mark.parametrize(
    ("pattern", "matched", "missed"),
    [
        ("*.csv", "a.csv", "sub/a.csv .a.csv a.CSV"),
        ("logs", "logs logs/a logs/sub/b", "logs2 logs/.git/config sub/logs"),
        ("logs/**", "logs/a logs/sub/b", "logs/.env a"),
        ("**/*.log", "a.log a/b/c.log", ".cache/a.log a.txt"),
        ("a/**/**/b?", "a/b1 a/x/y/b2", "a/b a/x/c1"),
        (".cache/[ab]", ".cache/a", ".cache/c"),
        ("**/.coverage*", ".coverage a/.coverage.1", ".venv/.coverage"),
    ],
)
def test_patterns_match_like_globs_and_include_whole_folders(pattern: str, matched: str, missed: str) -> None:
    patterns = PathPatterns.of([pattern])
    assert [path for path in f"{matched} {missed}".split() if patterns.matches(path)] == matched.split()
