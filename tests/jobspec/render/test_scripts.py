"""Scripts and assets reach the task as they were written: interpreters, braces of other languages, files of Jinja."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Mapping
from datetime import UTC, datetime
from pathlib import Path

import pytest

from agent.jobspec.bundle import Bundle, used_plugins
from agent.jobspec.checks.dry_run import Trial, try_bundle
from agent.jobspec.checks.job_checks import encoding_problems
from agent.jobspec.errors import Severity
from agent.jobspec.files.job import parse_job
from agent.jobspec.files.plugin import parse_plugin
from agent.jobspec.render.compile import Compiled, compile_instance, with_secrets_apart
from agent.jobspec.render.launch import launch
from agent.jobspec.template_lookups import Masked
from agent.worker.start.attempt_folder import AttemptFolder

AT = datetime(2026, 3, 2, 2, tzinfo=UTC)
SECRET = "s3cr3t 'x' \"$y\"\r\nz"
BASH = "#!/usr/bin/env bash\nif [[ 1 == 1 ]]; then echo loaded; fi\nexit 3\n"
PLACES = {
    "task": ("shell", "task: {name: shell, config: {SCRIPT: TEXT}}"),
    "hook": (
        "it",
        "task: {name: shell, config: {SCRIPT: x}}\nhooks: [{name: shell, instance: it, config: {SCRIPT: TEXT}}]",
    ),
    "container": ("container", "task: {name: container, config: {IMAGE: i, COMMAND: TEXT}}"),
    "command": ("it", "task: {name: shell, config: {SCRIPT: x}}\ndependencies: [{command: {name: it, run: TEXT}}]"),
    "script.sh": ("shell", "task: {name: shell}"),
    "my load.sh": ("it", "task: {name: shell, config: {SCRIPT: x}}\nhooks: [{name: shell, instance: it}]"),
}


def bundle(keys: str, assets: Mapping[str, bytes]) -> Bundle:
    parsed = parse_job(f"version: 3\nname: job\nowner: me\n{keys}\n", "job.yaml")
    assert parsed.job is not None, parsed.problems
    plugins = used_plugins(parsed.job, {})
    return Bundle(job=parsed.job, project="p", namespace="n", plugins=plugins, assets=dict.fromkeys(assets, ""))


def rendered(place: str, text: str) -> tuple[Bundle, Compiled, Compiled]:
    """Return a job with the script at one of PLACES, and the instance with its secret and masked."""
    name, keys = PLACES[place]
    assets = {place: text.encode()} if place.endswith(".sh") else {}
    of = bundle(keys.replace("TEXT", json.dumps(text)), assets)
    real, masked = (
        compile_instance(of, name, scheduled_at=AT, started_at=AT, secrets=secrets, assets=assets)
        for secrets in ({"KEY": SECRET}, Masked())
    )
    return of, with_secrets_apart(real, masked), masked


def run(folder: Path, place: str, text: str) -> tuple[int, str, str]:
    """Run a script as an executor does. Return its exit code, stdout and stderr."""
    of, made, _masked = rendered(place, text)
    config = {**made.environment, **made.secrets}
    start = launch(of, made.instance, config, "docker" if place == "container" else "process", made.secrets)
    assert "s3cr3t" not in str(start)
    directory = folder / "an attempt"
    AttemptFolder(directory).fill(made)
    environment = {"PATH": os.environ["PATH"], "JOB_DIR": str(directory), **config}
    done = subprocess.run(
        start.entrypoint or start.argv, env=environment, cwd=directory, capture_output=True, check=False
    )
    return done.returncode, done.stdout.decode(), done.stderr.decode()


@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize("text", [BASH, "\ufeff" + BASH.replace("\n", "\r\n")], ids=["LF", "Windows"])
def test_a_script_runs_with_the_interpreter_that_it_names(tmp_path: Path, place: str, text: str) -> None:
    assert run(tmp_path, place, text) == (3, "loaded\n", "")


@pytest.mark.parametrize("place", PLACES)
def test_p8_a_secret_reaches_such_a_script_and_is_no_argument(tmp_path: Path, place: str) -> None:
    text = "#!/usr/bin/env bash\nprintf %s {{ shellQuote .secret.KEY }}\ncat /proc/$$/cmdline >&2"
    code, printed, arguments = run(tmp_path, place, text)
    assert (code, printed) == (0, SECRET)
    assert arguments.startswith("bash\0")
    assert "s3cr3t" not in arguments
    masked = rendered(place, text)[2]
    assert "s3cr3t" not in str((masked.environment, masked.secrets, masked.files, masked.script))


def test_python_reads_a_value_as_json(tmp_path: Path) -> None:
    text = f"#!{sys.executable} -S\nprint({{{{ toJson .secret.KEY }}}}, end='')"
    assert run(tmp_path, "task", text) == (0, SECRET, "")


@pytest.mark.parametrize(
    ("line", "code"),
    [
        ("#!/bin/sh -e", 1),
        ("#! /bin/sh \t-u -e ", 1),
        ("#!/usr/bin/env -S 'A=b c' sh -e", 1),
        ("#!/bin/sh", 0),
    ],
)
def test_the_first_line_gives_the_interpreter_its_arguments(tmp_path: Path, line: str, code: int) -> None:
    assert run(tmp_path, "script.sh", f"{line}\nfalse\ntrue") == (code, "", "")


@pytest.mark.parametrize("line", ["#!", "# no interpreter"])
def test_an_asset_without_an_interpreter_stops_at_a_failed_command(tmp_path: Path, line: str) -> None:
    assert run(tmp_path, "script.sh", f"{line}\nfalse\necho never")[:2] == (1, "")


@pytest.mark.parametrize("place", ["task", "script.sh"])
@pytest.mark.parametrize("line", ["#!/bin/no-such-shell", "#!/usr/bin/env no-such-shell"])
def test_a_missing_interpreter_fails_the_script_and_is_named(tmp_path: Path, place: str, line: str) -> None:
    code, printed, errors = run(tmp_path, place, f"{line}\necho loaded")
    assert (code, printed) == (127, "")
    assert "no-such-shell" in errors


@pytest.mark.parametrize(
    ("keys", "warned"),
    [
        ('entrypoint: "#!/bin/bash\\nx"', ["entrypoint"]),
        ('entrypoint: "#!/bin/sh -e\\nx"', ["entrypoint"]),
        ('command: "#!/bin/bash\\nx"', ["command"]),
        ('entrypoint: "#!/bin/sh\\nx"', []),
        ('entrypoint: {shell: /bin/bash, script: "#!/usr/bin/env bash\\nx"}', []),
    ],
)
def test_a_plugin_gets_a_warning_for_a_first_line_without_effect(keys: str, warned: list[str]) -> None:
    plugin, problems = parse_plugin(f"name: a\nplugintype: task\nimage: i\n{keys}\n", "plugin.yaml")
    assert plugin is not None
    assert [problem.key for problem in problems] == warned


def tried(assets: Mapping[str, bytes], script: str = "true") -> Trial:
    task = json.dumps({"name": "shell", "config": {"SCRIPT": script}})
    of = bundle(f"task: {task}\nhooks: [{{name: shell, config: {{SCRIPT: x}}}}]", assets)
    return try_bundle(of, at=AT, secrets=Masked(), assets=assets, executor=None)


def test_an_action_that_is_only_a_number_gets_one_warning_at_its_place() -> None:
    assets = {
        "a.py": b'import re\nf"[0-9]{{8}}"\n{{ if false }}{{ else }}{{ 1.5 }}{{ end }}{{ template "b.tpl" }}',
        "b.tpl": b"{{4}}",
        "fine.py": b'{{ "{{8}}" }} {{ $n := 8 }}{{ print 8 }}{{ 8 | print }}{{ if 1 }}{{ end }}',
        "other.j2": b"{{8}}",
    }
    trial = tried(assets, "grep x{{2}}")
    assert trial.problems == ()
    assert [(one.file, one.line, one.key, one.severity) for one in trial.warnings] == [
        ("job/job.yaml", 1, "task.config.SCRIPT", Severity.WARNING),
        ("a.py", 2, "", Severity.WARNING),
        ("a.py", 3, "", Severity.WARNING),
        ("b.tpl", 1, "", Severity.WARNING),
    ]
    (task,) = trial.tasks
    assert task.files["fine.py"] == b"{{8}} 88"


def test_p12_a_file_gets_only_a_few_of_these_warnings() -> None:
    assert len(tried({"a.csv": b"{{1}}\n" * 500}).warnings) == 10


def test_a_template_that_nothing_includes_reaches_the_task_unchanged() -> None:
    assets = {
        "mail.j2": "\ufeffHello {{ name | upper }}{% if x %}\r\n".encode(),
        "run.sh.j2": b"#!/bin/sh\r\n{{ x }}\r\n",
        "helm.tpl": b'{{ define "labels" }}{{ template "inner.tpl" . | nindent 4 }}{{ end }}',
        "inner.tpl": b"{{ toYaml . }}",
    }
    trial = tried({**assets, "a.sql": b"{{ .SCHEDULE_DATE }}"})
    assert (trial.problems, trial.warnings, encoding_problems(assets, "job.yaml")) == ((), (), [])
    (task,) = trial.tasks
    assert task.files == {**assets, "a.sql": b"2026-03-02"}


@pytest.mark.parametrize(
    "assets",
    [
        {"a.sql": b'{{- template "bad.j2" }}'},
        {"a.sql": b"{{template\n`b.tpl`}}", "b.tpl": b'{{ template "b.tpl" }}{{ template "part" }}'},
        {"a.sql": b'{{ block "part" . }}default{{ end }}'},
    ],
)
def test_a_broken_template_that_is_included_is_an_error(assets: dict[str, bytes]) -> None:
    trial = tried({**assets, "bad.j2": b'{{ define "part" }}\n{{ name }}{{ end }}'})
    assert [(one.file, one.line) for one in trial.problems] == [("bad.j2", 2)]
