"""The jobs that the named checks accept and reject, with and without an edition. `corpus.yaml` lists them."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
import yaml
from agent.jobspec.editions import RULES

from agent.jobspec.errors import Severity
from agent.jobspec.jobspec import Edition
from agent.project.checks.offline_checks import validate
from agent.project.folder import load_folder
from tests.project.trees import write

CORPUS = yaml.safe_load(Path(__file__).with_name("corpus.yaml").read_text())
PROJECT = "version: 1\nproject: {name: shop}\nnamespaces: [{name: main, job: {path: jobs}}]\n"


def problems_of(root, case, **keys):
    job = {"version": 3, "name": "job", "owner": "me", **case.get("job", {}), **keys}
    config = {"SCRIPT": case.get("run", "true")}
    if "when" in case:
        job["steps"] = {"step": {"task": "shell", "config": config, "when": case["when"]}}
    elif "steps" not in job:
        job.setdefault("task", {"name": "shell", "config": config})
    files = case.get("files", {})
    if files:
        job["files"] = sorted({path.partition("/")[0] for path in files})
    assets = {f"jobs/job/assets/{path}": text for path, text in case.get("assets", {}).items()}
    write(root, {"optimus.yaml": PROJECT, "jobs/job/job.yaml": json.dumps(job), **files, **assets})
    return validate(load_folder(root)).problems


def names(problems, severity):
    """Return the checks that found problems of a severity. Other warnings do not matter here."""
    unnamed = "rule 3" if severity is Severity.ERROR else ""
    return {problem.check or unnamed for problem in problems if problem.severity is severity} - {""}


@pytest.mark.parametrize("case", CORPUS.values(), ids=CORPUS)
def test_without_an_edition_the_checks_only_warn(tmp_path, case):
    problems = problems_of(tmp_path, case)
    assert not names(problems, Severity.ERROR), problems
    assert names(problems, Severity.WARNING) == set(case.get("warnings", case.get("errors", ()))), problems


@pytest.mark.parametrize("case", CORPUS.values(), ids=CORPUS)
def test_edition_2027_rejects_the_same_jobs_as_when_it_was_released(tmp_path, case):
    problems = problems_of(tmp_path, case, edition=2027)
    assert names(problems, Severity.ERROR) == set(case.get("errors", ())), problems
    assert names(problems, Severity.WARNING) == set(case.get("edition_warnings", ())), problems


@pytest.mark.parametrize("check", sorted(RULES[Edition.E2027].error_checks))
def test_each_check_of_the_edition_rejects_a_job_unless_it_is_allowed(tmp_path, check):
    case = next(case for case in CORPUS.values() if case.get("errors") == [check])
    assert not any(problem.check for problem in problems_of(tmp_path, case, edition=2027, allow=[check]))
