"""The `env` and `secrets` keys: how they are read, inherited, checked and rendered."""

from __future__ import annotations

import json
from typing import Any

import pytest

from agent.jobspec import bundle as bundles
from agent.jobspec.bundle import Bundle
from agent.jobspec.checks.dry_run import Trial, try_bundle
from agent.jobspec.checks.job_checks import check_job
from agent.jobspec.environment import WINDOW_DATES
from agent.jobspec.errors import Code, SecretsNeeded, Severity
from agent.jobspec.files.job import ParsedJob, dump_job, parse_job
from agent.jobspec.files.plugin import BUILTIN
from agent.jobspec.instances import with_config
from agent.jobspec.render.compile import Compiled, compile_instance
from agent.jobspec.render.config_names import COMPUTED, config_names
from agent.jobspec.render.launch import instance_environment
from agent.jobspec.template_lookups import Masked, TaskOutputs
from agent.plugins import shipped
from prime._contract import CALL, call_text
from tests.jobspec.specs import AT

PLUGINS = {**BUILTIN, **shipped()}
SECRETS = {"TOKEN": "hunter2hunter2", "DB": "open sesame"}


def shell(key: str = "name", **keys: Any) -> dict[str, Any]:
    return {key: "shell", **keys, "config": {"SCRIPT": "true", **keys.get("config", {})}}


def parsed(*parents: dict[str, Any], **keys: Any) -> ParsedJob:
    work = {} if "steps" in keys else {"task": shell()}
    text = json.dumps({"version": 3, "name": "job", "owner": "me", **work, **keys})
    return parse_job(text, "job.yaml", [(f"{at}/this.yaml", json.dumps(one)) for at, one in enumerate(parents)])


def bundle(*parents: dict[str, Any], **keys: Any) -> Bundle:
    read = parsed(*parents, **keys)
    assert read.job is not None, read.problems
    return Bundle(job=read.job, project="p", namespace="n", plugins=bundles.used_plugins(read.job, PLUGINS))


def rendered(made: Bundle, name: str = "shell", **more: Any) -> Compiled:
    return compile_instance(made, name, scheduled_at=AT, started_at=AT, **{"secrets": SECRETS, "assets": {}, **more})


def variables(made: Bundle, name: str = "shell") -> dict[str, str]:
    compiled = rendered(made, name)
    found = compiled.environment | compiled.secrets
    return {key: value for key, value in found.items() if key not in {*COMPUTED, "SCRIPT"}}


def tried(made: Bundle) -> Trial:
    return try_bundle(made, at=AT, secrets=Masked(frozenset(SECRETS)), assets={}, executor=None)


def test_entries_are_rendered_like_config_and_secrets_stay_apart() -> None:
    made = bundle(env={"DAY": "{{ .START_DATE }}", "PGPASSWORD": "{{ .secret.DB }}"}, secrets=["TOKEN"])
    compiled = rendered(made, assets={"day.txt": b"{{ .task.DAY }}"})
    assert compiled.secrets == {"PGPASSWORD": "open sesame", "TOKEN": "hunter2hunter2"}
    assert (compiled.environment["DAY"], compiled.files["day.txt"]) == ("2022-07-05", b"2022-07-05")
    assert "TOKEN" not in compiled.environment


def test_config_ranks_first_then_the_instance_then_the_job_then_inherited_entries() -> None:
    made = bundle(
        {"env": dict.fromkeys("ABCD", "inherited")},
        env=dict.fromkeys("ABC", "job"),
        steps={"a": shell("task", config={"A": "config"}, env={"B": "step"}, secrets=["DB"]), "b": shell("task")},
        hooks=[shell(instance="after", env={"C": "hook"})],
        dependencies=[{"command": {"name": "ready", "run": "true"}}],
    )
    assert variables(made, "a") == {"A": "config", "B": "step", "C": "job", "D": "inherited", "DB": "open sesame"}
    assert variables(made, "b") == {"A": "job", "B": "job", "C": "job", "D": "inherited"}
    assert variables(made, "after") == {"A": "job", "B": "job", "C": "hook", "D": "inherited"}
    assert variables(made, "ready") == {}
    assert parse_job(dump_job(made.job), "job.yaml").job == made.job


@pytest.mark.parametrize(
    ("inherited", "own", "expected"),
    [
        ({"secrets": ["DB"]}, {"secrets": ["TOKEN"]}, SECRETS),
        ({"secrets": ["DB"]}, {"secrets": []}, {}),
        ({"task": {"secrets": ["DB"]}}, {"task": shell(secrets=["TOKEN"])}, SECRETS),
        ({"env": {"DB": "plain"}}, {"env": {"DB": None}}, {"DB": ""}),
        ({"secrets": ["DB"]}, {"env": {"DB": "plain"}}, {"DB": "plain"}),
        ({"env": {"DB": "plain"}}, {"secrets": ["DB"]}, {"DB": "open sesame"}),
        ({"task": {"config": {"DB": "inherited"}}}, {"env": {"DB": "own"}}, {"DB": "own"}),
        ({"task": {"config": {"DB": "inherited"}}}, {"task": shell(env={"DB": "own"})}, {"DB": "own"}),
        ({"task": {"env": {"DB": "inherited"}}}, {"task": shell(config={"DB": "own"})}, {"DB": "own"}),
        ({"env": None, "secrets": None}, {"env": {"DB": "own"}}, {"DB": "own"}),
    ],
)
def test_the_nearest_file_decides(inherited: dict[str, Any], own: dict[str, Any], expected: dict[str, str]) -> None:
    assert variables(bundle(inherited, **own)) == expected


@pytest.mark.parametrize(
    ("keys", "key"),
    [
        ({"env": {"A-B": "1"}}, "env.A-B"),
        ({"env": {"PRIME_CALL": "1"}}, "env.PRIME_CALL"),
        ({"env": {"WORKSPACE": "1"}}, "env.WORKSPACE"),
        ({"env": ["A=1"]}, "env"),
        ({"secrets": "TOKEN"}, "secrets"),
        ({"secrets": ["*"]}, "secrets"),
        ({"secrets": ["JOB_DIR"]}, "secrets"),
        ({"env": {"A": "1"}, "secrets": ["A"]}, "secrets"),
        ({"task": shell(config={"A": "1"}, env={"A": "2"})}, "task.env.A"),
        ({"hooks": [shell(config={"A": "1"}, secrets=["A"])]}, "hooks[0].secrets"),
    ],
)
def test_a_name_that_cannot_work_is_an_error(keys: dict[str, Any], key: str) -> None:
    assert [(problem.key, problem.severity) for problem in parsed(**keys).problems] == [(key, Severity.ERROR)]


@pytest.mark.parametrize("value", ["${{ .secret.TOKEN }}", "${{ secrets.TOKEN }}", "/opt/bin:$PATH", "${PATH}:/opt"])
def test_a_value_that_another_tool_would_expand_is_an_error(value: str) -> None:
    (problem,) = parsed(env={"PATH": value}).problems
    assert (problem.key, problem.severity, bool(problem.hint)) == ("env.PATH", Severity.ERROR, True)


def test_other_dollar_signs_are_literal() -> None:
    made = bundle(env={"PRICE": '{{ "$" }}{{ .START_DATE }}', "A": "$AB"})
    assert (variables(made), tried(made).warnings) == ({"PRICE": "$2022-07-05", "A": "$AB"}, ())


def test_an_omitted_param_is_empty_in_the_env_of_a_step() -> None:
    steps = {"b": shell("task", env={"SINCE": '{{ index .params "since" }}'})}
    made = bundle(params={"since": {"required": False}}, steps=steps)
    assert variables(made, "b") == {"SINCE": ""}


def test_a_password_written_in_place_of_a_name_is_not_repeated() -> None:
    (problem,) = parsed(secrets=["TOKEN=hunter2"]).problems
    assert "hunter2" not in str(problem)


def test_all_variables_that_prime_sets_are_rejected() -> None:
    names = {*COMPUTED, *instance_environment(bundle(), "shell", AT)} - set(WINDOW_DATES)  # the job has no window
    assert {problem.key for problem in parsed(env=dict.fromkeys(names, "1")).problems} == {f"env.{n}" for n in names}


@pytest.mark.parametrize(
    ("keys", "expected"),
    [
        ({"task": {"name": "python"}, "env": {"FILE": "a.csv"}}, [("env.FILE", Severity.ERROR)]),
        ({"task": {"name": "sql", "secrets": ["URL"]}}, [("task.secrets", Severity.ERROR)]),
        ({"env": {"SCRIPT": "ls"}}, [("env.SCRIPT", Severity.ERROR)]),
        ({"env": {"FILE": "a.csv", "URL": "x"}}, []),
        ({"steps": {"a": {"task": "sql"}, "b": shell("task", env={"URL": "x"})}}, []),
        ({"env": {"BIN": "${HOME}/bin"}}, [("env.BIN", Severity.WARNING)]),
        ({"task": {"name": "unknown", "env": {"A": "1"}}}, [("task.name", Severity.ERROR)]),
    ],
)
def test_the_settings_of_a_plugin_belong_in_config(keys: dict[str, Any], expected: list[object]) -> None:
    read = parsed(**keys)
    assert read.job is not None
    problems = check_job(read.job, PLUGINS, "job.yaml", positions=read.positions)
    assert [(problem.key, problem.severity) for problem in problems] == expected


def test_problems_of_rendering_name_the_key_that_was_written() -> None:
    step = shell("task", env={"B": "{{ .nope }}", "C": "a\0b"}, secrets=["LOST"])
    trial = tried(bundle(env={"A": "{{ .nope }}"}, secrets=["GONE"], steps={"a": step}, hooks=[shell()]))
    assert {problem.key for problem in trial.problems} == {"env.A", "steps.a.env.B", "steps.a.env.C"}
    missing = {(problem.key, problem.code, problem.name) for problem in trial.missing}
    assert missing == {("secrets", Code.NO_SECRET, "GONE"), ("steps.a.secrets", Code.NO_SECRET, "LOST")}


@pytest.mark.parametrize("hooktype", ["fail", "teardown"])
def test_a_hook_that_reports_or_cleans_up_runs_without_the_entries_that_cannot_be_rendered(hooktype: str) -> None:
    made = bundle(
        env={"ID": "{{ .tasks.create.outputs.id }}", "REGION": "eu"},
        secrets=["GONE"],
        hooks=[shell(instance="create", hooktype="setup", env={"ID": ""}), shell(instance="last", hooktype=hooktype)],
    )
    compiled = rendered(made, "last", outputs={"create": TaskOutputs({}), "shell": TaskOutputs({})})
    assert (compiled.omitted.keys(), compiled.environment["REGION"]) == ({"ID", "GONE"}, "eu")
    assert not {"ID", "GONE"} & {*compiled.environment, *compiled.secrets}
    assert not tried(made).warnings, "the missing secret is reported for the task"


def test_a_fail_hook_still_needs_its_own_entries() -> None:
    with pytest.raises(SecretsNeeded):
        rendered(bundle(hooks=[shell(instance="page", hooktype="fail", secrets=["GONE"])]), "page")


def test_an_entry_that_only_the_task_can_render_gets_a_warning_for_a_fail_hook() -> None:
    task = shell(for_each={"values": ["de"]})
    trial = tried(bundle(env={"COUNTRY": "{{ .item }}"}, task=task, hooks=[shell(instance="page", hooktype="fail")]))
    assert (trial.problems, [warning.key for warning in trial.warnings]) == ((), ["env.COUNTRY"])


def test_the_step_that_splits_a_list_runs_without_entries_that_read_the_item() -> None:
    split = {"task": "python", "config": {CALL: call_text("jobs:load", "countries", [])}}
    made = bundle(env={"COUNTRY": "{{ .item }}"}, steps={"each": split})
    assert "COUNTRY" not in rendered(made, "each").environment


def test_a_run_can_override_an_entry_for_the_steps_that_have_it() -> None:
    made = bundle(steps={"a": shell("task", env={"LIMIT": "1"}), "b": shell("task")})
    assert "LIMIT" in config_names(made.job, PLUGINS).config
    changed = Bundle(job=with_config(made.job, {"LIMIT": "2"}), project="p", namespace="n", plugins=made.plugins)
    assert (variables(changed, "a"), variables(changed, "b")) == ({"LIMIT": "2"}, {})


@pytest.mark.parametrize("work", [{"task": shell()}, {"steps": {"shell": shell("task")}}])
def test_an_override_of_a_job_level_entry_also_reaches_the_hooks(work: dict[str, Any]) -> None:
    hooks = [shell(instance="drop", hooktype="teardown"), shell(instance="log", env={"TARGET": "audit"})]
    made = bundle(env={"TARGET": "orders"}, secrets=["DB"], hooks=hooks, **work)
    changes = {"TARGET": "scratch", "DB": "local", "LIMIT": "2"}
    changed = Bundle(job=with_config(made.job, changes), project="p", namespace="n", plugins=made.plugins)
    assert variables(changed) == changes
    assert variables(changed, "drop") == {"TARGET": "scratch", "DB": "local"}
    assert variables(changed, "log") == {"TARGET": "audit", "DB": "local"}
