"""A problem of compiling is shown where its author finds it."""

from __future__ import annotations

import pytest

from agent.jobspec.checks.job_checks import HOOKS_MAX, check_job, relocate
from agent.jobspec.errors import Position, Problem
from agent.jobspec.files.job import parse_job
from agent.jobspec.files.plugin import parse_plugin

POSITIONS = {
    "task.config.A": Position("n/j/job.yaml", 7, 5),
    "task.config.B": Position("n/this.yaml", 2, 3),
    "hooks[0]": Position("n/j/job.yaml", 9, 5),
}
EXECUTORS = """version: 2
name: sample
owner: me
task:
  name: shell
  executor: proces
  config: {SCRIPT: x}
hooks:
  - {name: shell, executor: docker, hooktype: pre, config: {SCRIPT: x}}
  - {name: container, executor: k8s, hooktype: post, config: {IMAGE: x}}
"""


@pytest.mark.parametrize(
    ("problem", "file", "place"),
    [
        (Problem("j/job.yaml", 1, 1, "task.config.A", "m"), "n/j/job.yaml", ("n/j/job.yaml", 7, 5)),
        (Problem("j/job.yaml", 1, 1, "task.config.B", "m"), "n/j/job.yaml", ("n/this.yaml", 2, 3)),
        (Problem("j/job.yaml", 1, 1, "task.window", "m"), "n/j/job.yaml", ("n/j/job.yaml", 1, 1)),
        (Problem("j/job.yaml", 1, 31, "hooks[0].config.A", "m"), "n/j/job.yaml", ("n/j/job.yaml", 9, 5)),
        (Problem("j/job.yaml", 1, 31, "task.config.C", "m"), "n/j/job.yaml", ("n/j/job.yaml", 1, 1)),
        (Problem("query.sql", 4, 2, "KEY", "m"), "n/j/job.yaml", ("n/j/assets/query.sql", 4, 2)),
        (Problem("query.sql", 4, 2, "KEY", "m"), "job.yaml", ("assets/query.sql", 4, 2)),
    ],
)
def test_a_problem_is_placed_in_the_file_that_holds_the_text(
    problem: Problem, file: str, place: tuple[str, int, int]
) -> None:
    found = relocate(problem, file, POSITIONS, ("query.sql",))
    assert (found.file, found.line, found.column) == place
    assert (found.key, found.message) == (problem.key, problem.message)


def test_an_executor_that_nobody_has_heard_of_is_a_warning_where_it_stands() -> None:
    parsed = parse_job(EXECUTORS, "job.yaml")
    assert parsed.job is not None
    known = frozenset({"docker", "process"})
    found = check_job(parsed.job, {}, "job.yaml", positions=parsed.positions, executors=known)
    assert [(one.line, one.key, one.severity) for one in found] == [
        (6, "task.executor", "warning"),
        (10, "hooks[1].executor", "warning"),
    ]
    assert "'process'" in found[0].message
    assert not check_job(parsed.job, {}, "job.yaml", positions=parsed.positions)  # where they are not known


@pytest.mark.parametrize(
    ("hooktype", "plugin", "has_own_rule"),
    [
        ("fail", "post", True),
        ("", "fail", True),
        ("teardown", "post", True),
        ("setup", "fail", False),
        ("", "pre", False),
    ],
)
def test_a_trigger_rule_is_refused_where_the_hook_has_its_own(hooktype: str, plugin: str, has_own_rule: bool) -> None:
    given = f", hooktype: {hooktype}" if hooktype else ""
    hook = f"hooks:\n  - {{name: mine, trigger_rule: all_done{given}}}\n"
    parsed = parse_job(EXECUTORS.partition("hooks:")[0] + hook, "job.yaml")
    text = f"name: mine\nplugintype: hook\nhooktype: {plugin}\nimage: x\npluginversion: v1\nentrypoint: {{script: x}}\n"
    mine, problems = parse_plugin(text, "plugin.yaml")
    assert mine is not None, problems
    assert parsed.job is not None
    found = check_job(parsed.job, {"mine": mine}, "job.yaml", positions=parsed.positions)
    expected = [("hooks[0].trigger_rule", 9)] if has_own_rule else []
    assert [(problem.key, problem.line) for problem in found] == expected


def test_a_job_has_so_many_hooks_as_a_run_can_bear_p12() -> None:
    def found(hooks: int) -> int:
        named = "".join(f"  - {{name: h{number}}}\n" for number in range(hooks))
        parsed = parse_job(f"{EXECUTORS.partition('hooks:')[0]}hooks:\n{named}", "job.yaml")
        assert parsed.job is not None
        return sum(problem.key == "hooks" for problem in check_job(parsed.job, {}, "job.yaml"))

    assert (found(HOOKS_MAX), found(HOOKS_MAX + 1)) == (0, 1)


@pytest.mark.parametrize(
    ("hooks", "expected"),
    [
        ("{name: shell, instance: a}, {name: shell, instance: b}, {name: shell}", []),
        ("{name: shell}, {name: shell}", ["hooks[1].name"]),
        ("{name: shell, instance: a}, {name: shell, instance: a}", ["hooks[1].instance"]),
        ("{name: shell, instance: container}", ["hooks[0].instance"]),
        ("{name: shell, instance: container.7}", ["hooks[0].instance"]),
    ],
)
def test_each_instance_has_a_name_of_its_own(hooks: str, expected: list[str]) -> None:
    task = "{name: container, config: {IMAGE: i}, for_each: {values: [x]}}"
    parsed = parse_job(f"version: 3\nname: job\nowner: o\ntask: {task}\nhooks: [{hooks}]\n", "job.yaml")
    assert parsed.job is not None
    assert [one.key for one in check_job(parsed.job, {}, "job.yaml")] == expected


def test_a_trigger_rule_of_a_hook_whose_plugin_is_not_known_is_left_alone() -> None:
    hook = "hooks:\n  - {name: nobodys, trigger_rule: all_done}\n"
    parsed = parse_job(EXECUTORS.partition("hooks:")[0] + hook, "job.yaml")
    assert parsed.job is not None
    found = check_job(parsed.job, {}, "job.yaml", positions=parsed.positions)
    assert [one.key for one in found] == ["hooks[0].name"]


def test_a_param_without_default_is_told_of_where_there_is_a_schedule() -> None:
    text = EXECUTORS.partition("hooks:")[0] + "params: {day: {}, n: {default: x}}\n"
    for schedule, wanted in (("", []), ("schedule: {start_date: 2026-01-01, interval: '@daily'}\n", ["params.day"])):
        parsed = parse_job(text + schedule, "job.yaml")
        assert parsed.job is not None
        found = check_job(parsed.job, {}, "job.yaml", positions=parsed.positions)
        assert [one.key for one in found] == wanted


def test_a_dag_can_start_disabled_without_a_schedule() -> None:
    step = "{task: container, config: {IMAGE: none, PRIME_AIRFLOW: task load}}"
    text = f"{{version: 3, name: dag, owner: me, behavior: {{starts_disabled: true}}, steps: {{load: {step}}}}}"
    parsed = parse_job(text, "job.yaml")
    assert parsed.job is not None
    assert not check_job(parsed.job, {}, "job.yaml", positions=parsed.positions)


def test_what_has_no_effect_without_a_schedule_is_a_warning() -> None:
    text = EXECUTORS.partition("hooks:")[0] + "behavior: {disable_after: 3, start_within: 1h, starts_disabled: true}\n"
    schedule = "schedule: {after: another-job}\n"
    keys = ["behavior.disable_after", "behavior.starts_disabled"]  # `start_within` also limits a run that starts later
    for more, wanted in ((schedule, []), ("", keys)):
        parsed = parse_job(text + more, "job.yaml")
        assert parsed.job is not None
        assert [one.key for one in check_job(parsed.job, {}, "job.yaml", positions=parsed.positions)] == wanted


def test_a_reference_to_a_shell_variable_is_a_warning_where_no_shell_reads_it() -> None:
    text = """version: 3
name: sample
owner: me
task: {name: shell, config: {SCRIPT: "echo ${A}", DB: "${DB}", PRICE: "$5 ${}"}}
dependencies:
  - http: {name: ready, url: "https://example.com/${A}", headers: {Key: "${KEY:-x}"}, params: {day: "${DAY}"}}
"""
    job = parse_job(text, "job.yaml", ()).job
    assert job is not None
    found = {(problem.key, str(problem.severity)) for problem in check_job(job, {}, "job.yaml")}
    keys = ["task.config.DB", *(f"dependencies[0].http.{key}" for key in ("url", "headers.Key", "params.day"))]
    assert found == {(key, "warning") for key in keys}


@pytest.mark.parametrize(("hooktype", "keys"), [("teardown", []), ("post", ["hooks[0].discards_steps"])])
def test_only_a_teardown_hook_can_discard_steps(hooktype, keys):
    hook = f"hooks:\n  - {{name: shell, hooktype: {hooktype}, discards_steps: true}}\n"
    parsed = parse_job(EXECUTORS.partition("hooks:")[0] + hook, "job.yaml")
    assert [problem.key for problem in parsed.problems] == keys


def test_a_hook_without_a_name_is_not_also_reported_as_an_unknown_plugin() -> None:
    parsed = parse_job(EXECUTORS.partition("hooks:")[0] + "hooks:\n  - {instance: tell}\n", "job.yaml")
    assert [problem.key for problem in parsed.problems] == ["hooks[0].name"]
    assert not [one for one in check_job(parsed.draft, {}, "job.yaml") if one.key == "hooks[0].name"]
