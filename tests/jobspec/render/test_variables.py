"""The environment variables whose names prime leaves to the job."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from agent.jobspec.timing.window import Interval
from tests.jobspec.json_jobs import DAG_STEPS, bundle, environment, parsed, run, shell
from tests.jobspec.specs import AT

NAMES = {"PROJECT", "NAMESPACE", "JOB_NAME"}
DATES = {"START_DATE", "END_DATE"}
PREFIXED = {"PRIME_PROJECT": "shop", "PRIME_NAMESPACE": "main", "PRIME_JOB": "job"}
DAILY = {"size": "1d"}
TASKS = {
    "shell": shell("true"),
    "container": {"name": "container", "config": {"IMAGE": "etl"}},
    "python": {"name": "python"},
    "sql": {"name": "sql", "config": {"QUERY": "select 1", "DATABASE": "sqlite:///shop.db"}},
}


def test_a_script_keeps_its_own_defaults(tmp_path):
    of = bundle(task=shell('echo "${PROJECT:-billing} ${START_DATE:-2020-01-01}"'))
    assert run(tmp_path, of).stdout == "billing 2020-01-01\n"


@pytest.mark.parametrize("name", TASKS)
@pytest.mark.parametrize("window", [None, DAILY])
def test_only_plugins_get_the_names_of_optimus(name, window):
    variables = environment(bundle(task=TASKS[name] | {"window": window}))
    assert variables.keys() & (NAMES | DATES) == (NAMES | DATES if name == "sql" else DATES if window else set())
    assert PREFIXED.items() <= variables.items()


def test_a_dag_gets_them_only_from_its_own_config():
    steps = {"load": {"task": "airflow", "config": {**DAG_STEPS["load"]["config"], "END_DATE": "own"}}}
    variables = environment(bundle(task=None, steps=steps, window=DAILY), "load")
    assert {name: variables[name] for name in variables.keys() & (NAMES | DATES)} == {"END_DATE": "own"}
    assert PREFIXED.items() <= variables.items()


def test_templates_still_read_the_dates():
    assert environment(bundle(env={"DAY": "{{ .START_DATE }}"}))["DAY"] == "2022-07-05"


def test_the_window_of_a_request_sets_the_dates():
    of = replace(bundle(env={"START_DATE": "2020-01-01"}), interval=Interval(AT - timedelta(days=3), AT))
    assert (environment(of)["START_DATE"], environment(of)["END_DATE"]) == ("2022-07-02", "2022-07-05")


@pytest.mark.parametrize("task", TASKS)
@pytest.mark.parametrize("name", sorted(NAMES | DATES))
def test_env_may_set_a_freed_name(task, name):
    assert environment(bundle(task=TASKS[task], env={name: "own"}))[name] == "own"


def test_so_may_steps_hooks_and_secrets():
    steps = {"load": {"task": "shell", "config": {"SCRIPT": "true"}, "env": {"START_DATE": "own"}}}
    of = bundle(task=None, steps=steps, hooks=[shell("true", instance="after", env={"PROJECT": "own"})])
    assert environment(of, "load")["START_DATE"] == environment(of, "after")["PROJECT"] == "own"
    assert parsed(secrets=["PROJECT"]).job.secrets == ("PROJECT",)


@pytest.mark.parametrize(
    "keys",
    [
        {"task": shell("true", window=DAILY)},
        {"task": shell("true", window={"preset": "incremental"})},
        {"task": None, "window": DAILY, "steps": {"load": {"task": "shell"}}},
    ],
)
def test_a_window_reserves_the_dates(keys):
    read = parsed(env={"START_DATE": "2020-01-01", "PROJECT": "own"}, **keys)
    assert [problem.key for problem in read.problems] == ["env.START_DATE"]


def test_env_keeps_the_spaces_around_a_value(tmp_path):
    env = {"TAB": "\t", "PREFIX": "Re: ", "BLOCK": "a\nb\n", "CUSTOMER": "{{ .params.customer }}\n"}
    task = shell('printf "[%s]" "$TAB" "$PREFIX" "$BLOCK" "$CUSTOMER"')
    of = bundle(task=task, env=env, params={"customer": {}}, given={"customer": " Acme "})
    assert run(tmp_path, of).stdout == "[\t][Re: ][a\nb][ Acme ]"
