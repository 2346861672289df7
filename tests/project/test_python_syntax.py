"""What `validate` reports about the syntax of the file that the task `python` runs."""

from __future__ import annotations

from pathlib import Path

import pytest

from agent.jobspec.errors import Severity
from agent.project.checks.offline_checks import validate
from agent.project.folder import load_folder
from tests.project.trees import write

PROJECT = "version: 1\nproject: {name: shop}\nnamespaces: [{name: main, job: {path: jobs}}]\n"
BROKEN = "\nprint(1\n"
ASSET = "jobs/a/assets/main.py"
PLAIN = "task: {name: python}"
ERROR, WARNING = Severity.ERROR, Severity.WARNING


def found(root: Path, job: str, path: str, text: str, *, elsewhere: bool = False) -> list[tuple[str, int, Severity]]:
    write(
        root, {"optimus.yaml": PROJECT, "jobs/a/job.yaml": f"{{version: 3, name: load, owner: me, {job}}}", path: text}
    )
    return [(one.file, one.line, one.severity) for one in validate(load_folder(root), elsewhere=elsewhere).problems]


@pytest.mark.parametrize(
    ("job", "path", "head", "severity"),
    [
        (PLAIN, ASSET, "", ERROR),
        (f"files: [./main.py], {PLAIN}", "jobs/a/main.py", "x = '{{'", ERROR),
        ("files: [src], task: {name: python, config: {FILE: -m etl.load}}", "src/etl/load.py", "", ERROR),
        ("task: {name: shell, config: {SCRIPT: x}}, hooks: [{name: python, hooktype: post}]", ASSET, "", ERROR),
        (PLAIN, ASSET, '# requires-python = ">=3.9"', ERROR),
        (PLAIN, ASSET, '# requires-python = ">=3.99"', WARNING),
        ("task: {name: python, config: {PYTHON: '3.99'}}", ASSET, "", WARNING),
        ("task: {name: python, executor: docker}", ASSET, "", WARNING),
    ],
)
def test_a_syntax_error_is_reported_at_its_line(
    tmp_path: Path, job: str, path: str, head: str, severity: Severity
) -> None:
    assert found(tmp_path, job, path, head + BROKEN) == [(path, 2, severity)]


def test_it_does_not_stop_a_plan_because_the_agent_may_have_a_newer_python(tmp_path: Path) -> None:
    assert found(tmp_path, PLAIN, ASSET, BROKEN, elsewhere=True) == [(ASSET, 2, WARNING)]


@pytest.mark.parametrize("text", ["day = {{ .DSTART | Date | toJson }}", "pattern = '\\d'"])
def test_a_template_and_a_script_with_warnings_pass(tmp_path: Path, text: str) -> None:
    assert found(tmp_path, PLAIN, ASSET, text) == []
