"""A beginner's mistake gets one error, with a fix that a terminal shows on a line of its own."""

from __future__ import annotations

import json
import re
import sys
from pathlib import Path

import pytest

from agent.api.server import problems
from agent.cli.terminal.hints import hinted
from agent.errors import Refusal
from prime._habits import _HABITS
from tests.cli.terminal import on_terminal, prime

DAILY = 'cron="0 2 * * *", start="2026-01-01", window="1d"'
LOAD = f"@prime.job({DAILY})\ndef load(): pass\n"
SHELL = 'version: 3\nname: load\nowner: me\ntask: {name: shell, config: {SCRIPT: "echo %s"}}\n'


def project(folder: Path, name: str, text: str) -> Path:
    (folder / "optimus.yaml").write_text("project: {name: p}\nnamespaces: [{name: n, job: {path: jobs}}]\n")
    (folder / "jobs").mkdir()
    (folder / "jobs" / name).write_text(text)
    return folder


@pytest.mark.parametrize(
    ("source", "fix"),
    [
        ("import nowhere.frames", '# dependencies = ["nowhere"]'),
        ("@prime.job\ndef etl(context): pass", "name the argument `run`"),
        (f"{LOAD}@prime.job(after=load())\ndef report(): pass", "after=load, not after=load()"),
        ("@prime.task\ndef load(): pass", "@prime.step"),
        ("from prime import flow", "use @prime.job"),
        (f"{LOAD}load >> load", "write after=JOB"),
        ('@prime.job(start_date="2026-01-01")\ndef load(): pass', 'write start="YYYY-MM-DD"'),
        (f'@prime.job({DAILY}, timezone="Berlin")\ndef load(): pass', "the keyword timezone="),
        ('@prime.job(cron="0 0 2 * * ?", start="2026-01-01")\ndef load(): pass', "remove the field for seconds"),
        (f"{LOAD}@prime.job(after=load)\ndef report(data): pass", "rename it after that job"),
    ],
)
def test_a_mistake_in_python_gets_one_error_with_its_fix(tmp_path: Path, source: str, fix: str) -> None:
    done = prime("job", "validate", folder=project(tmp_path, "jobs.py", f"import prime\n{source}\n"))
    assert ", 1 error," in done.out
    assert fix in done.err


@pytest.mark.parametrize(
    ("text", "fix"),
    [
        (SHELL % "{{ START_DATE }}", "write {{ .START_DATE }}"),
        (SHELL % "{{ secrets.KEY }}", "{{ .secret.NAME }}"),
        (SHELL % "{{ ref `orders` }}", "the `dbt` task"),
        (SHELL % "hi" + "depends_on: [other]\n", "`needs: [JOB]`"),
        (SHELL % "hi" + "dependencies: [other]\n", "write `- job: NAME`"),
    ],
)
def test_a_mistake_in_yaml_gets_one_error_with_its_fix(tmp_path: Path, text: str, fix: str) -> None:
    done = prime("job", "validate", folder=project(tmp_path, "job.yaml", text))
    assert ", 1 error," in done.out
    assert fix in done.err


@pytest.mark.parametrize(
    ("expression", "fix"),
    [("run.logical_date", "use run.day"), ("os.environ['API_TOKEN']", 'secrets=["API_TOKEN"]'), ("{}['a']", "")],
)
def test_a_mistake_in_a_running_function_gets_its_fix(tmp_path, capfd, expression, fix):
    source = f"import os, prime\n@prime.job({DAILY})\ndef load(run): {expression}\n"
    done = prime("job", "exec", "load", folder=project(tmp_path, "jobs.py", source))
    hints = [line for line in capfd.readouterr().err.splitlines() if line.startswith("hint: ")]
    assert (done.code, [fix in hint for hint in hints]) == (1, [True] if fix else [])


@pytest.mark.parametrize(("mapping", "has_hint"), [("os.environ", True), ("{}", False)])
def test_a_variable_that_the_import_reads_gets_its_fix(tmp_path: Path, mapping: str, has_hint: bool) -> None:
    done = prime("job", "validate", folder=project(tmp_path, "jobs.py", f"import os, prime\n{mapping}['API_TOKEN']\n"))
    assert ("KeyError" in done.err, "`secrets`" in done.err) == (True, has_hint)


def test_a_warning_about_many_python_jobs_is_printed_once(tmp_path: Path) -> None:
    source = "import prime\nfor name in ('one', 'two', 'three'):\n    prime.spec(name, task=%r)\n"
    task = {"name": "shell", "config": {"SCRIPT": "git push"}}
    done = prime("job", "validate", folder=project(tmp_path, "jobs.py", source % task))
    assert (done.err.count("warning:"), "3 times in total" in done.err) == (1, True), done.err


def test_a_terminal_shows_the_fix_below_the_source_line_and_a_pipe_does_not(tmp_path: Path) -> None:
    folder = project(tmp_path, "job.yaml", SHELL % "{{ ds }}")
    assert '"ds" not defined; use {{ .START_DATE }}' in prime("job", "validate", folder=folder).err
    error, _source, _caret, hint = on_terminal("job", "validate", folder=folder).splitlines()[:4]
    assert error.endswith('"ds" not defined')
    assert hint.startswith("hint: use {{ .START_DATE }}")


@pytest.mark.parametrize(
    ("message", "shown"),
    [
        ("no such job; did you mean 'a'?", "no such job\nhint: did you mean 'a'?"),
        ("it is full. Remove a file; then retry", "it is full\nhint: remove a file; then retry"),
        ("it failed; nothing has changed", "it failed; nothing has changed"),
        ("the job's 'cd a; run b' is invalid; fix it", "the job's 'cd a; run b' is invalid\nhint: fix it"),
    ],
)
def test_the_hint_is_the_first_instruction(monkeypatch: pytest.MonkeyPatch, message: str, shown: str) -> None:
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    assert hinted(message) == shown


@pytest.mark.parametrize(
    ("is_terminal", "shown"),
    [(True, "full; see the log (429)\nhint: send it later"), (False, "full; see the log; send it later (429)")],
)
def test_a_hint_that_an_error_carries_is_not_parsed(monkeypatch, is_terminal, shown):
    response = problems.response(Refusal("full", "full; see the log", 429, hint="send it later"))
    details = json.loads(response.body)
    monkeypatch.setattr(sys.stderr, "isatty", lambda: is_terminal)
    assert hinted(f"{details['detail']} (429)", details["hint"]) == shown


@pytest.mark.parametrize(
    ("words", "fix"),
    [
        ("backfill --start-date 2026-01-01", "Use --from."),
        ("job list --json", "Use --output json."),
        ("rerun load", "`prime repair` or `prime backfill --again`"),
        ("secret get KEY", "did you mean `prime secret list`?"),
        ("job apply", "`prime init`"),
    ],
)
def test_a_mistake_on_the_command_line_gets_its_fix(tmp_path: Path, words: str, fix: str) -> None:
    done = prime(*words.split(), folder=tmp_path)
    assert (done.code, fix in done.err) == (2, True), done.err


def test_an_option_is_suggested_only_where_it_exists() -> None:
    assert "--again" not in prime("job", "list", "--force").err


def test_all_suggested_commands_exist() -> None:
    for commands in _HABITS["command"].values():
        for words in re.split(", ", commands):
            assert prime(*words.split(), "--help").code == 0, words
