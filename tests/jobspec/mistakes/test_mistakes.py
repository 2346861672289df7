"""The named checks of functions and DAGs, and whether following a message's advice gives the right result."""

from __future__ import annotations

import json
import re

import pytest

from agent.jobspec.bundle import Bundle, used_plugins
from agent.jobspec.check_names import Check
from agent.jobspec.checks.literal_config import literal_config
from agent.jobspec.checks.mistakes.all_checks import likely_mistakes
from agent.jobspec.file_archive import pack
from agent.jobspec.render.compile import compile_instance
from agent.jobspec.render.conditions import is_met
from agent.plugins import shipped
from prime._contract import CALL, DAG_ROLE, VALUES, call_text
from tests.jobspec.json_jobs import run
from tests.jobspec.specs import AT, job, plugin

JOBS_FILE = """
import os
import prime

def target():
    return os.environ["PROJECT"]

@prime.job
def export():
    print(target())

@prime.job(after=export)
def report(event, export):
    print(export)
"""
OPTIONAL = {"who": {"required": False}, "limit": {"type": "integer", "required": False}}


def bundle(values=None, plugins=None, **keys):
    spec = job(json.dumps({"version": 3, "name": "job", "owner": "me", **keys}))
    used = used_plugins(spec, {**shipped(), **(plugins or {})})
    return Bundle(job=spec, project="p", namespace="n", plugins=used, params=values or {})


def shell(script):
    return {"name": "shell", "config": {"SCRIPT": script}}


def script_of(bundle):
    return compile_instance(bundle, "shell", scheduled_at=AT, started_at=AT, secrets={}, assets={}).environment[
        "SCRIPT"
    ]


def checks_of_function(name, arguments=(), **keys):
    call = call_text(f"jobs:{name}", "", [(json.dumps(argument), '{"param": "any"}') for argument in arguments])
    task = {"name": "python", "config": {"FILE": "-m prime._task", CALL: call, VALUES: "{}"}}
    archive, _listing = pack({"jobs.py": JOBS_FILE.encode()})
    return [problem.check for problem in likely_mistakes(bundle(task=task, **keys), {}, [archive])]


def test_a_function_is_not_blamed_for_the_other_jobs_in_its_file():
    assert checks_of_function("export") == [Check.REMOVED_VARIABLE]
    assert checks_of_function("report") == []


def test_a_function_reads_its_event_through_an_argument():
    assert checks_of_function("report", trigger={"files": "/in/*.csv"}) == [Check.IGNORED_EVENT]
    assert checks_of_function("report", ["event"], trigger={"files": "/in/*.csv"}) == []


def test_a_check_reports_only_its_first_ten_problems():
    query = b"select {{ .params.who }};\n" * 1000
    problems = likely_mistakes(bundle(task=shell("true"), params=OPTIONAL), {"a.sql": query}, [])
    assert [problem.line for problem in problems] == list(range(1, 11))


def test_a_mistake_that_two_steps_inherit_is_reported_once():
    step = {"task": "shell", "config": {"SCRIPT": "true"}}
    problems = likely_mistakes(bundle(env={"OUT": "~/a"}, steps={"one": step, "two": step}), {}, [])
    assert [problem.check for problem in problems] == [Check.NOT_EXPANDED]


def test_the_jobs_of_airflow_are_not_checked():
    step = {"task": "shell", "config": {"SCRIPT": "true", DAG_ROLE: "task load"}}
    assert not likely_mistakes(bundle(env={"OUT": "~/a"}, steps={"load": step}), {}, [])


def test_a_plugin_of_the_project_may_give_its_config_to_a_shell():
    own = plugin("name: own\nplugintype: task\npluginversion: '1'\nimage: own\nentrypoint: {script: eval $LINE}")
    task = {"name": "own", "config": {"LINE": "ls $HOME"}}
    assert not likely_mistakes(bundle(plugins={"own": own}, task=task), {}, [])


@pytest.mark.parametrize(
    ("value", "advice"),
    [("$TOKEN", "{{ .secret.TOKEN }}"), ("$DSTART", "{{ .DSTART }}"), ("$REGION", "{{ .proj.REGION }}")],
)
def test_the_advice_for_a_variable_names_its_template(value, advice):
    found = likely_mistakes(bundle(secrets=["TOKEN"], env={"REGION": "eu", "A": value}, task=shell("true")), {}, [])
    assert [advice in problem.hint for problem in found] == [True]


def test_the_advice_for_a_list_gives_one_word_for_each_value():
    keys = {"params": {"regions": {"multiple": True}}}
    (problem,) = likely_mistakes(bundle(task=shell("load {{ .params.regions }}"), **keys), {}, [])
    advised = bundle({"regions": ["eu", "u s"]}, task=shell(f"load {re.search('{{.*}}', problem.hint)[0]}"), **keys)
    assert script_of(advised) == "load 'eu' 'u s'"
    assert not likely_mistakes(advised, {}, [])


@pytest.mark.parametrize(("name", "value"), [("who", "acme"), ("limit", 0)])
def test_the_advice_for_an_optional_param_prints_it_only_if_it_is_set(name, value):
    action = f'{{{{ index .params "{name}" }}}}'
    (problem,) = likely_mistakes(bundle(task=shell(f"load {action}"), params=OPTIONAL), {}, [])
    advised = shell("load " + re.search("{{.*}}", problem.hint)[0].replace("...", "{{ . }}" if value else action))
    assert script_of(bundle(task=advised, params=OPTIONAL)) == "load"
    assert script_of(bundle({name: value}, task=advised, params=OPTIONAL)) == f"load {value}"
    assert not likely_mistakes(bundle(task=advised, params=OPTIONAL), {}, [])


@pytest.mark.parametrize(
    ("condition", "values", "is_true"),
    [
        ('ne .params.who ""', {}, False),
        ('ne .params.who ""', {"who": "acme"}, True),
    ],
)
def test_the_advice_for_a_comparison_gives_the_intended_result(condition, values, is_true):
    def conditional(text):
        step = {"task": "shell", "config": {"SCRIPT": "true"}, "when": f"{{{{ {text} }}}}"}
        return bundle(values, params=OPTIONAL, steps={"load": step})

    (problem,) = likely_mistakes(conditional(condition), {}, [])
    advised = conditional(problem.hint.split("`")[1])
    assert is_met(advised, "load", scheduled_at=AT, started_at=AT, outputs={}) is is_true
    assert not likely_mistakes(advised, {}, [])


@pytest.mark.parametrize("wrong", ["in/a.txt", "out/outputs.json"])
def test_the_advice_for_a_path_names_a_file_that_the_script_finds(tmp_path, wrong):
    (problem,) = likely_mistakes(bundle(task=shell(f"echo 1 >> {wrong}")), {"a.txt": b""}, [])
    advised = bundle(task=shell(f"echo 1 >> {problem.hint.removeprefix('write ')}"))
    assert run(tmp_path, advised).returncode == 0
    assert (tmp_path / wrong).read_text() == "1\n"
    assert not likely_mistakes(advised, {"a.txt": b""}, [])


def test_airflow_expands_the_variables_in_its_own_options():
    config = {"AIRFLOW__CORE__PLUGINS_FOLDER": "${HOME}/plugins", "OTHER": "${HOME}"}
    literal = literal_config(bundle(task={"name": "airflow", "config": config}).job.task, shipped()["airflow"])
    assert [name for name, text in literal.items() if "$" in text] == ["OTHER"]
