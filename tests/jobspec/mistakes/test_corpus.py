"""The jobs that the named checks accept and reject. `corpus.yaml` lists them."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
import yaml

from agent.jobspec.check_names import REJECTING, Check
from agent.jobspec.errors import Severity
from agent.project.checks.offline_checks import validate
from agent.project.folder import load_folder
from tests.project.trees import write

CORPUS = yaml.safe_load(Path(__file__).with_name("corpus.yaml").read_text())
PROJECT = "version: 1\nproject: {name: shop}\nnamespaces: [{name: main, job: {path: jobs}}]\n"
PLUGIN = "{name: own, plugintype: task, image: own, defaultassets: [{name: query.sql, value: select 1}]}"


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
    write(
        root,
        {
            "optimus.yaml": PROJECT,
            "plugins/optimus-plugin-own.yaml": PLUGIN,
            "jobs/job/job.yaml": json.dumps(job),
            **files,
            **case.get("unlisted", {}),
            **assets,
        },
    )
    return validate(load_folder(root)).problems


def names(problems, severity):
    """Return the checks that found problems of a severity. Other warnings do not matter here."""
    unnamed = "unnamed" if severity is Severity.ERROR else ""
    return {problem.check or unnamed for problem in problems if problem.severity is severity} - {""}


@pytest.mark.parametrize("case", CORPUS.values(), ids=CORPUS)
def test_a_job_gets_its_errors_and_warnings(tmp_path, case):
    problems = problems_of(tmp_path, case)
    assert names(problems, Severity.ERROR) == set(case.get("errors", ())), problems
    assert names(problems, Severity.WARNING) == set(case.get("warnings", ())), problems


@pytest.mark.parametrize("check", sorted(REJECTING - {Check.EVENT_DEPENDENCY}))  # it takes two jobs
def test_each_serious_check_rejects_a_job_unless_it_is_allowed(tmp_path, check):
    case = next(case for case in CORPUS.values() if case.get("errors") == [check])
    assert not any(problem.check for problem in problems_of(tmp_path, case, allow=[check]))


@pytest.mark.parametrize(("plugin", "severity"), [("shell", Severity.ERROR), ("own", Severity.WARNING)])
@pytest.mark.parametrize("value", ["“true”", "echo ${{ .DSTART }}"])
def test_pasted_syntax_only_warns_for_a_projects_own_plugin(tmp_path, plugin, severity, value):
    job = f"version: 3\nname: job\nowner: me\ntask:\n  name: {plugin}\n  config:\n    SCRIPT: {value}\n"
    write(tmp_path, {"optimus.yaml": PROJECT, "plugins/optimus-plugin-own.yaml": PLUGIN, "jobs/job/job.yaml": job})
    problems = validate(load_folder(tmp_path)).problems
    assert [problem.severity for problem in problems if problem.key == "task.config.SCRIPT"] == [severity]
