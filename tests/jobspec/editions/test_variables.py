"""The environment variables whose names an edition leaves to the job."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from agent.jobspec.timing.window import Interval
from tests.jobspec.editions.jobs import bundle, environment, parsed, run, shell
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


@pytest.mark.parametrize(("edition", "written"), [(None, "shop 2022-07-05\n"), (2027, "billing 2020-01-01\n")])
def test_a_script_keeps_its_own_defaults(tmp_path, edition, written):
    of = bundle(edition, task=shell('echo "${PROJECT:-billing} ${START_DATE:-2020-01-01}"'))
    assert run(tmp_path, of).stdout == written


@pytest.mark.parametrize("name", TASKS)
@pytest.mark.parametrize("window", [None, DAILY])
def test_only_the_freed_names_differ(name, window):
    old, new = (environment(bundle(edition, task=TASKS[name] | {"window": window})) for edition in (None, 2027))
    freed = set() if name == "sql" else NAMES if window else NAMES | DATES
    assert freed <= old.keys()
    assert new == {key: value for key, value in old.items() if key not in freed} | PREFIXED


def test_templates_still_read_the_dates():
    assert environment(bundle(2027, env={"DAY": "{{ .START_DATE }}"}))["DAY"] == "2022-07-05"


def test_the_window_of_a_request_sets_the_dates():
    of = replace(bundle(2027, env={"START_DATE": "2020-01-01"}), interval=Interval(AT - timedelta(days=3), AT))
    assert (environment(of)["START_DATE"], environment(of)["END_DATE"]) == ("2022-07-02", "2022-07-05")


@pytest.mark.parametrize("task", TASKS)
@pytest.mark.parametrize("name", sorted(NAMES | DATES))
def test_env_may_set_a_freed_name(task, name):
    assert parsed(None, env={name: "own"}).job is None
    assert environment(bundle(2027, task=TASKS[task], env={name: "own"}))[name] == "own"


def test_so_may_steps_hooks_and_secrets():
    steps = {"load": {"task": "shell", "config": {"SCRIPT": "true"}, "env": {"START_DATE": "own"}}}
    of = bundle(2027, task=None, steps=steps, hooks=[shell("true", instance="after", env={"PROJECT": "own"})])
    assert environment(of, "load")["START_DATE"] == environment(of, "after")["PROJECT"] == "own"
    assert parsed(2027, secrets=["PROJECT"]).job.secrets == ("PROJECT",)


@pytest.mark.parametrize(
    "keys",
    [
        {"task": shell("true", window=DAILY)},
        {"task": shell("true", window={"preset": "incremental"})},
        {"task": None, "window": DAILY, "steps": {"load": {"task": "shell"}}},
    ],
)
def test_a_window_reserves_the_dates(keys):
    read = parsed(2027, env={"START_DATE": "2020-01-01", "PROJECT": "own"}, **keys)
    assert [problem.key for problem in read.problems] == ["env.START_DATE"]


@pytest.mark.parametrize(("edition", "written"), [(None, "[][Re:][a\nb][Acme]"), (2027, "[\t][Re: ][a\nb][ Acme ]")])
def test_an_edition_keeps_the_spaces_around_a_value(tmp_path, edition, written):
    env = {"TAB": "\t", "PREFIX": "Re: ", "BLOCK": "a\nb\n", "CUSTOMER": "{{ .params.customer }}\n"}
    task = shell('printf "[%s]" "$TAB" "$PREFIX" "$BLOCK" "$CUSTOMER"')
    of = bundle(edition, task=task, env=env, params={"customer": {}}, given={"customer": " Acme "})
    assert run(tmp_path, of).stdout == written
