"""The jobs in a prime.yaml: what they are lowered to, and where their problems are reported."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

import pytest

from agent.jobspec.jobspec import JobSpec
from agent.project.folder import load_folder
from agent.project.requests import digest_of
from agent.schema.prime_file import prime_schema
from tests.cli.terminal import prime
from tests.project.trees import write

HEAD = "# The shop\nproject: shop\njobs:\n"
TWINS: dict[str, dict[str, Any]] = {
    "export": {"cron": "30 2 * * *", "run": "echo exporting", "notify": "mail://data@example.com"},
    "daily": {
        "cron": ["0 2 * * *", "0 14 * * *"],
        "start": "2026-01-01",
        "timezone": "Asia/Tokyo",
        "window": "1d",
        "lookback": "3d",
        "retries": 2,
        "retry_delay": 30,
        "timeout": "1h",
        "memory": "1Gi",
        "pool": "db",
        "task": {"name": "sql", "config": {"URL": "{{ .secret.DB }}"}},
        "assets": {"query.sql": "select 1\n"},
    },
    "report": {
        "after": ["daily", "export"],
        "workdir": "shared",
        "steps": {"build": {"run": "make", "retries": 3, "retry_delay": 5}, "send": {"run": "x", "after": "build"}},
        "hooks": [{"run": "make clean", "hooktype": "teardown"}],
    },
    "manual": {
        "needs": "export",
        "for_each": ["eu", 1, {"a": True}],
        "approval": {"text": "Sure?"},
        "params": {"day": {"type": "integer", "default": 3}},
        "allow": ["not_expanded"],
        "edition": 2027,
        "run": "echo {{ .item }}",
    },
}


def specs(root: Path) -> dict[str, JobSpec]:
    folder = load_folder(root)
    parsed = [job.file.parsed for job in folder.jobs()]
    assert [problem for one in (folder, *parsed) for problem in one.problems] == []
    return {one.job.name: one.job for one in parsed}


def inline(root: Path, jobs: str) -> dict[str, JobSpec]:
    write(root, {"prime.yaml": HEAD + jobs})
    return specs(root)


def reported(root: Path, jobs: str, kind: str = "errors") -> list[dict[str, Any]]:
    write(root, {"prime.yaml": HEAD + jobs})
    return list(prime("job", "validate", "-o", "json", folder=root).json()[kind])


@pytest.mark.system
def test_inline_jobs_equal_their_twins_in_python(tmp_path: Path) -> None:
    calls = "".join(f"prime.spec({name!r}, **{keys!r})\n" for name, keys in TWINS.items())
    write(tmp_path / "python", {"prime.yaml": HEAD, "jobs/jobs.py": f"import prime\n{calls}"})
    write(tmp_path / "yaml", {"prime.yaml": f"{HEAD}  {json.dumps(TWINS)}"})
    python, yaml = (
        [(job.file.text, job.file.assets, job.file.parsed.job) for job in load_folder(tmp_path / name).jobs()]
        for name in ("python", "yaml")
    )
    assert python == yaml
    assert [spec.name for _text, _assets, spec in yaml] == list(TWINS)


def test_the_short_keywords_mean_their_long_forms(tmp_path: Path) -> None:
    jobs = inline(tmp_path, f"  {json.dumps(TWINS)}")
    export, report = jobs["export"], jobs["report"]
    assert (export.task.name, export.task.config) == ("shell", {"SCRIPT": "echo exporting"})
    assert [(one.on, one.channels) for one in export.behavior.notify] == [("problem", ("mail://data@example.com",))]
    assert export.owner == "main"
    build, send = report.steps
    assert (build.name, build.retry.count, build.retry.delay_s, send.after) == ("shell", 3, 5, ("build",))
    assert (report.hooks[0].name, report.hooks[0].config) == ("shell", {"SCRIPT": "make clean"})
    assert report.task.window == jobs["daily"].task.window


def test_values_keep_their_spelling(tmp_path: Path) -> None:
    texts = ["010", "1.10", "1.5", "yes", "True", "true", "1e3", "-0", "0x1F", "2026-01-01", "12:30", "9" * 30, ".inf"]
    env = "".join(f"      V{number}: {text}\n" for number, text in enumerate(texts))
    jobs = inline(
        tmp_path, f"  2024:\n    cron: '@daily'\n    run: true\n    env:\n{env}  next: {{after: 2024, run: x}}"
    )
    assert list(jobs["2024"].env.values()) == texts
    assert (jobs["2024"].task.config["SCRIPT"], jobs["next"].schedule.after) == ("true", "2024")


def test_moving_a_job_within_the_file_changes_nothing_that_is_sent(tmp_path: Path) -> None:
    digests = []
    for text in (HEAD + "  one: {run: a}\n  two: {run: b}", f"# shop\n{HEAD}  two:\n    run: 'b'\n  one: {{run: a}}"):
        write(tmp_path, {"prime.yaml": text})
        digests.append({job.file.path: digest_of(job) for job in load_folder(tmp_path).jobs()})
    assert digests[0] == digests[1]
    assert digests[0].keys() == {"prime.yaml#one", "prime.yaml#two"}


def test_anchors_share_keywords_and_a_null_window_is_not_inherited(tmp_path: Path) -> None:
    first = "  first: &first {cron: '@daily', start: 2026-01-01, window: 1d, run: a, retries: }\n"
    jobs = inline(tmp_path, first + "  copy: {<<: *first, run: b}\n  bare: {after: first, window: null, run: c}")
    assert (jobs["copy"].task.window.size, jobs["copy"].task.config["SCRIPT"]) == ("1d", "b")
    assert jobs["bare"].task.window.size == ""


@pytest.mark.parametrize(
    ("lines", "line", "column", "key"),
    [
        (["run: x", "cron: 61 * * * *"], 2, 1, "cron"),
        (["run: x", "cron:", "  - '@daily'", "  - never"], 4, 5, "cron[1]"),
        (["run: x", "cron: '@daily'", "timezone: Berlin"], 3, 1, "timezone"),
        (["run: x", "cron: '@daily'", "window: 1d"], 2, 1, "cron"),
        (["run: x", "retries: many"], 2, 1, "retries"),
        (["run: x", "timeout: 5"], 2, 1, "timeout"),
        (["run: x", "memory: 512"], 2, 1, "memory"),
        (["run: x", "notify: [data@example.com]"], 2, 1, "notify"),
        (["run: x", "notify: [{on: failure}]"], 2, 1, "notify"),
        (["run: x", "for_each: {at_once: 2}"], 2, 1, "for_each"),
        (["run: x", "files: [absent]"], 2, 1, "files"),
        (["run: x", "behavior: {overlap: skip, nope: 1}"], 2, 27, "behavior.nope"),
        (
            ["run: x", "needs: [a/one]", "dependencies:", "  - {job: a/two, timeout: x}"],
            4,
            18,
            "dependencies[0].timeout",
        ),
        (["run: x", "after: other", "schedule: {after: 5}"], 2, 1, "after"),
        (["retries: 1", "run: echo {{ .nope }}"], 2, 1, "run"),
        (["run: [a, b]"], 1, 1, "run"),
        (["task: {name: container}", "run: x"], 2, 1, "run"),
        (["task: {config: {IMAGE: alpine}}", "run: x"], 2, 1, "run"),
        (["task: {config: {SCRIPT: y}}", "run: x"], 2, 1, "run"),
        (["steps: {a: {run: x}}", "run: x"], 2, 1, "run"),
        (["steps:", "  a: {run: x, retries: 500}"], 2, 15, "steps.a.retries"),
        (["steps:", "  a: {run: x, after: b}"], 2, 15, "steps.a.after"),
        (["steps:", "  a: {task: container, run: x}"], 2, 24, "steps.a.run"),
        (["steps:", "  a: {retries: 1}"], 2, 3, "steps.a"),
        (["run: x", "hooks: [{name: tell, run: y}]"], 2, 22, "hooks[0].run"),
        (["task: {name: shell}", "assets:", "  script.sh: |", "    true", "    {{ .no }}"], 5, 3, "assets.script.sh"),
    ],
)
def test_an_error_is_at_the_key_that_caused_it(
    tmp_path: Path, lines: list[str], line: int, column: int, key: str
) -> None:
    errors = reported(tmp_path, "  export:\n" + "".join(f"    {text}\n" for text in lines))
    found = [(error["file"], error["line"] - 4, error["column"] - 4, error["key"]) for error in errors]
    assert found == [("prime.yaml", line, column, f"jobs.export.{key}")]


@pytest.mark.parametrize(
    ("job", "word"),
    [
        ("{run: x, runs-on: ubuntu-latest}", "constraints"),
        ("{steps: [{run: x}]}", "`after`"),
        ("{steps: {a: {uses: actions/checkout}}}", "`run"),
        ("{steps: {a: {run: x, needs: b}}}", "`after"),
        ("{run: x, timeout-minutes: 5}", "`timeout"),
        ("{run: x, image: alpine}", "container"),
        ("{command: x}", "`run"),
        ("{run: x, environment: {A: b}}", "`env"),
        ("{run: x, depends_on: [db]}", "`after"),
        ("{run: x, schedule: '0 2 * * *'}", "`cron"),
        ("{run: x, retryPolicy: {limit: 3}}", "`retries"),
        ("{entrypoint: 'flows.py:main'}", "@prime.job"),
        ("{run: x, parameters: {a: 1}}", "`params`"),
        ("{run: x, overlap: skip}", "behavior.overlap"),
        ("{run: x, crons: '@daily'}", "'cron'"),
        ("echo hi", "`run"),
    ],
)
def test_a_habit_from_another_tool_gets_a_hint(tmp_path: Path, job: str, word: str) -> None:
    [error] = [one for one in reported(tmp_path, f"  export: {job}") if "nothing to run" not in one["message"]]
    assert word in error["message"]


@pytest.mark.parametrize(
    ("job", "key"),
    [
        ("{run: “echo hi”, description: “Hi”}", "run"),
        ("{run: x, params: {day: {default: a}}, env: {DAY: '${{ .params.day }}'}}", "env.DAY"),
        ("{run: 'echo ${{ .DSTART }}'}", "run"),
        ("{task: {name: shell}, assets: {script.sh: 'echo ${{ .DSTART }}'}}", "assets.script.sh"),
    ],
)
def test_a_value_that_does_not_mean_what_it_seems_is_rejected(tmp_path: Path, job: str, key: str) -> None:
    assert [error["key"] for error in reported(tmp_path, f"  export: {job}")] == [f"jobs.export.{key}"]


def test_a_dependency_on_another_project_gets_a_warning(tmp_path: Path) -> None:
    warnings = reported(tmp_path, "  export: {run: x, after: other/job}", "warnings")
    assert [warning["key"] for warning in warnings] == ["jobs.export.after"]


@pytest.mark.parametrize(
    ("style", "lines", "is_mistake"),
    [
        ("", ["python3 fetch.py", "python3 load.py"], True),
        (">", ["echo é", "./load.sh"], True),
        (">- # nightly", ["cd /srv &&", "python3 fetch.py --full", "python3 load.py"], True),
        (">", ["RETRIES=3 sh fetch.sh", ".venv/bin/python load.py"], True),
        (">", ["RETRIES=3", "/usr/bin/python3 load.py"], False),
        ("|", ["python3 fetch.py", "python3 load.py"], False),
        (">", ["python3 fetch.py", "", "python3 load.py"], False),
        (">", ["python3 fetch.py", "  python3 load.py"], False),
        (">", ["python3 fetch.py &&", "python3 load.py"], False),
        (">", ["python3 fetch.py", "--full"], False),
        ("", ["uv run", "python3 load.py"], False),
    ],
)
@pytest.mark.parametrize("end", ["", "\n", "\n    retries: 1\n"])
def test_commands_that_yaml_joins_are_rejected(
    tmp_path: Path, style: str, lines: list[str], is_mistake: bool, end: str
) -> None:
    job = "\n      ".join([f"  export:\n    run: {style}", *lines]) + end
    keys = {error["key"] for error in reported(tmp_path, job)}
    assert keys == ({"jobs.export.run"} if is_mistake else set())


@pytest.mark.parametrize("keyword", sorted(prime_schema()["properties"]["jobs"]["additionalProperties"]["properties"]))
def test_no_value_of_a_keyword_raises_an_exception(tmp_path: Path, keyword: str) -> None:
    inner = ["5", "[[a]]", "{a: [b]}", "null"]
    keys = ["job", "name", "run", "config", "window", "after", "files", "watch", "retry", "notify", "for_each"]
    mappings = [f"{{{key}: {value}}}" for key in keys for value in inner]
    values = [*inner, "true", "x", "[]", "{}", "[null]"]
    if keyword in ("task", "schedule", "behavior", "trigger"):
        values += mappings
    values += [f"[{mapping}]" for mapping in mappings] if keyword in ("hooks", "dependencies") else []
    values += [f"{{a: {mapping}}}" for mapping in mappings] if keyword == "steps" else []
    others = "".join(f"{key}: {value}, " for key, value in (("run", "x"), ("after", "first")) if key != keyword)
    others = "after: first, " if keyword == "steps" else others
    jobs = "".join(f"  job{number}: {{{others}{keyword}: {value}}}\n" for number, value in enumerate(values))
    write(tmp_path, {"prime.yaml": f"{HEAD}  first: {{run: x, cron: '@daily', start: 2026-01-01, window: 1d}}\n{jobs}"})
    folder = load_folder(tmp_path)
    problems = [problem for job in folder.jobs() for problem in job.file.parsed.problems]
    for problem in map(folder.at_origin, [*problems, *folder.problems]):
        assert (problem.file, problem.line > 4) == ("prime.yaml", True)
        assert re.match(r"jobs\.job[0-9]+", problem.key)


@pytest.mark.system
def test_a_function_takes_the_new_keywords_except_run(tmp_path: Path) -> None:
    header = "import prime\n@prime.job(cron='@daily', notify=['slack://#data'], hooks=[{'run': 'x'}]"
    files = {"optimus.yaml": "project: {name: p}\nnamespaces: [{name: n, job: {path: jobs}}]"}
    write(tmp_path, {**files, "jobs/jobs.py": f"{header}, edition=2027, allow=['unquoted'])\ndef load(): ..."})
    load = specs(tmp_path)["load"]
    assert (load.allow, load.hooks[0].name) == (("unquoted",), "shell")
    assert load.behavior.notify[0].on == "problem"
    write(tmp_path, {"jobs/jobs.py": f"{header}, run='x')\ndef load(): ..."})
    [error] = prime("job", "validate", "-o", "json", folder=tmp_path).json()["errors"]
    assert error["message"].startswith("job load: run: ")


@pytest.mark.system
def test_run_is_rejected_if_the_job_inherits_an_image(tmp_path: Path) -> None:
    defaults = "task: {name: container, config: {IMAGE: alpine}}"
    write(tmp_path, {"this.yaml": defaults, "jobs/jobs.py": "import prime\nprime.spec('python', run='x')"})
    errors = reported(tmp_path, "  export: {run: x}\n  other: {task: {config: {COMMAND: x}}}")
    assert [(error["file"], error["line"]) for error in errors] == [("prime.yaml", 4), ("jobs/jobs.py", 2)]
    assert prime("job", "run", "export", "--local", folder=tmp_path).code == 1
