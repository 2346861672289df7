"""What `allow` and an edition do to the warnings of named checks."""

from __future__ import annotations

import re
from dataclasses import replace
from pathlib import Path

import pytest

from agent.jobspec.check_names import Check, advisory
from agent.jobspec.checks.review import review
from agent.jobspec.errors import Problem, Severity
from agent.jobspec.files.job import parse_job
from tests.jobspec.specs import job

JOB = "version: 3\nname: job\nowner: me\ntask: {name: shell, config: {SCRIPT: 'true'}}\n"
RELEASED = Problem("job.yaml", 1, 1, "task", "a risk", Severity.WARNING, hint="avoid it", check=Check.UNQUOTED)
NEW = advisory(Check.COMPARISON, "task", "a risk", "avoid it")


def test_without_an_edition_a_released_warning_stays_as_it_is():
    assert review(job(JOB), [RELEASED]) == [RELEASED]


def test_without_an_edition_a_new_warning_is_an_advisory_that_ends_with_its_name():
    (found,) = review(job(JOB), [NEW])
    assert (found.severity, found.advisory) == (Severity.WARNING, True)
    assert found.message == "a risk; avoid it [allow: comparison]"


@pytest.mark.parametrize("warning", [RELEASED, NEW])
def test_an_edition_makes_its_checks_errors_except_when_a_run_is_requested(warning):
    strict = job(f"{JOB}edition: 2027")
    (found,) = review(strict, [warning])
    assert (found.severity, found.advisory) == (Severity.ERROR, False)
    assert found.message == f"a risk; avoid it [allow: {warning.check}]"
    assert [problem.severity for problem in review(strict, [warning], promote=False)] == [Severity.WARNING]


@pytest.mark.parametrize("check", ["", Check.EDITED_FILES])
def test_with_an_edition_other_advisories_are_ordinary_warnings(check):
    (found,) = review(job(f"{JOB}edition: 2027"), [replace(NEW, check=check)])
    assert (found.severity, found.advisory) == (Severity.WARNING, False)


@pytest.mark.parametrize("edition", ["none", "2027"])
def test_allow_silences_only_the_checks_that_it_names(edition):
    found = review(job(f"{JOB}edition: {edition}\nallow: [unquoted]"), [RELEASED, NEW])
    assert [problem.check for problem in found] == [Check.COMPARISON]


@pytest.mark.parametrize(("name", "suggestion"), [("unqouted", "mean 'unquoted'?"), ("all", "lost_ticks")])
def test_allow_rejects_an_unknown_name(name, suggestion):
    (problem,) = parse_job(f"{JOB}allow: [{name}]", "job.yaml").problems
    assert (problem.key, problem.severity) == ("allow", Severity.ERROR)
    assert suggestion in problem.message


def test_a_document_has_the_check_only_if_there_is_one():
    assert NEW.as_dict().keys() - Problem("", 1, 1, "", "").as_dict().keys() == {"check", "advisory"}


def test_the_manual_lists_every_check():
    manual = (Path(__file__).parents[3] / "docs" / "editions.md").read_text().partition("## Named checks")[2]
    assert set(re.findall(r"^\| `(\w+)` \|", manual, re.MULTILINE)) == set(Check)
