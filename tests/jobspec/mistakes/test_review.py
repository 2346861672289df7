"""How the warnings of named checks become errors, and what `allow` does to them."""

from __future__ import annotations

import re
from dataclasses import replace
from pathlib import Path

import pytest

from agent.jobspec.check_names import RETIRED, Check, warning_of
from agent.jobspec.checks.review import review
from agent.jobspec.errors import Problem, Severity
from agent.jobspec.files.job import parse_job
from tests.jobspec.json_jobs import DAG_STEPS, parsed
from tests.jobspec.specs import job

JOB = "version: 3\nname: job\nowner: me\ntask: {name: shell, config: {SCRIPT: 'true'}}\n"
SERIOUS = warning_of(Check.COMPARISON, "task", "a risk", "avoid it")
MILD = replace(SERIOUS, check=Check.MISSING_REPOSITORY)


def test_a_serious_check_rejects_a_job_except_when_a_run_is_requested():
    (found,) = review(job(JOB), [SERIOUS])
    assert (found.severity, found.message) == (Severity.ERROR, "a risk; avoid it [allow: comparison]")
    assert [problem.severity for problem in review(job(JOB), [SERIOUS], promote=False)] == [Severity.WARNING]


@pytest.mark.parametrize("warning", [MILD, replace(SERIOUS, only_warns=True)])
def test_another_named_warning_only_gets_its_name(warning):
    (found,) = review(job(JOB), [warning])
    assert (found.severity, found.message) == (Severity.WARNING, f"a risk; avoid it [allow: {warning.check}]")
    assert not review(job(f"{JOB}allow: [{warning.check}]"), [warning])


def test_an_unnamed_warning_stays_as_it_is():
    unnamed = replace(SERIOUS, check="")
    assert review(job(JOB), [unnamed]) == [unnamed]


def test_no_check_rejects_a_dag_or_tells_it_to_write_allow():
    assert review(parsed(task=None, steps=DAG_STEPS).job, [SERIOUS]) == [SERIOUS]


def test_allow_silences_only_the_checks_that_it_names():
    found = review(job(f"{JOB}allow: [comparison]"), [SERIOUS, MILD])
    assert [problem.check for problem in found] == [Check.MISSING_REPOSITORY]


@pytest.mark.parametrize("name", sorted(RETIRED))
def test_allow_accepts_the_name_of_a_deleted_check(name):
    assert not parse_job(f"{JOB}allow: [{name}]", "job.yaml").problems


@pytest.mark.parametrize(("name", "suggestion"), [("unqouted", "mean 'unquoted'?"), ("all", "lost_ticks")])
def test_allow_rejects_an_unknown_name(name, suggestion):
    (problem,) = parse_job(f"{JOB}allow: [{name}]", "job.yaml").problems
    assert (problem.key, problem.severity) == ("allow", Severity.ERROR)
    assert suggestion in problem.message


def test_a_document_has_the_check_only_if_there_is_one():
    assert SERIOUS.as_dict().keys() - Problem("", 1, 1, "", "").as_dict().keys() == {"check"}


def test_the_manual_lists_every_check():
    manual = (Path(__file__).parents[3] / "docs" / "reference" / "checks.md").read_text()
    assert set(re.findall(r"^\| `(\w+)` \|", manual, re.MULTILINE)) - RETIRED == set(Check)
