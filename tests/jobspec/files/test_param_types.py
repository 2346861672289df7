"""List, datetime and file params: their declarations, their values, and what templates and functions get."""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from agent.jobspec import file_params
from agent.jobspec.bundle import Bundle, used_plugins
from agent.jobspec.checks.dry_run import try_bundle
from agent.jobspec.checks.job_checks import check_job
from agent.jobspec.files import params
from agent.jobspec.files.job import dump_job, parse_job
from agent.jobspec.files.plugin import SHELL
from agent.jobspec.python_calls import call_file, has_argument
from agent.jobspec.render.compile import compile_instance
from agent.jobspec.render.conditions import is_met
from prime._contract import ANNOTATED, CALL, VALUES, call_text

NOW = datetime(2026, 1, 1, tzinfo=UTC)
UPLOAD = "ab" * 16
REGIONS = {"multiple": True, "choices": ["eu", "us"]}
TIME = {"type": "datetime"}
FILE = {"type": "file"}


def parsed(declared, config=None, **keys):
    task = {"name": "shell", "config": {"SCRIPT": "true", **(config or {})}, **keys.pop("task", {})}
    job = {"version": 3, "name": "load", "owner": "me", "task": task, "params": declared, **keys}
    return parse_job(json.dumps(job), "job.yaml")


def value_of(declared, given, **keys):
    found, wrong = params.values(parsed({"x": declared}, **keys).job.params, {"x": given})
    return "refused" if wrong else found.get("x", "omitted")


@pytest.mark.parametrize(
    ("declared", "given", "value"),
    [
        (REGIONS, ["us", "eu"], ["us", "eu"]),
        (REGIONS, '["eu"]', ["eu"]),
        (REGIONS, "eu, us", ["eu", "us"]),
        (REGIONS, "", []),
        (REGIONS, ["eu", "asia"], "refused"),
        (REGIONS, [["eu"]], "refused"),
        (REGIONS, 7, "refused"),
        (REGIONS, ["eu"] * 1025, "refused"),
        ({"multiple": True}, "Acme", ["Acme"]),
        ({"multiple": True}, "Acme, Inc", "refused"),
        ({"multiple": True}, ["Acme, Inc"], ["Acme, Inc"]),
        ({"multiple": True, "pattern": "[a-z]+"}, ["a", "b; id"], "refused"),
        ({"multiple": True, "type": "integer"}, "1,2", [1, 2]),
        ({"multiple": True, "type": "date"}, ["2026/3/1"], ["2026-03-01"]),
        ({"type": "integer", "required": False}, None, "omitted"),
        ({"type": "integer", "default": 1}, None, "refused"),
        (TIME, "2026-03-08T07:30:00.5+07:00", "2026-03-08T07:30:00.500000+07:00"),
        (TIME, "2026-03-08 07:30", "2026-03-08T07:30:00Z"),
        (TIME, "2026-03-08+02", "refused"),
        (TIME, "2026-02-30T07:30", "refused"),
        (TIME, 1772955000, "refused"),
        (FILE, {"upload": UPLOAD}, {"upload": UPLOAD, "name": "file", "size": 0}),
        (FILE, json.dumps({"upload": UPLOAD, "name": "../a"}), {"upload": UPLOAD, "name": "_._a", "size": 0}),
        (FILE, {"upload": f"{UPLOAD}\n"}, "refused"),
        (FILE, {"upload": UPLOAD, "path": "/etc/passwd"}, "refused"),
        (FILE, "a.csv", "refused"),
    ],
    ids=lambda value: str(value)[:30],
)
def test_each_value_is_checked_against_its_declaration(declared, given, value):
    assert value_of(declared, given) == value


@pytest.mark.parametrize(
    "keys",
    [{"schedule": {"location": "Europe/Berlin"}}, {"task": {"window": {"size": "1d", "location": "Europe/Berlin"}}}],
)
def test_a_time_without_an_offset_is_in_the_jobs_time_zone(keys):
    assert value_of(TIME, "2026-07-01", **keys) == "2026-07-01T00:00:00+02:00"
    assert value_of(TIME, "2026-03-29T02:30", **keys) == "2026-03-29T03:30:00+02:00"  # the clocks skip 02:30
    assert value_of(TIME, "0001-01-01", **keys) == "refused"
    job = parsed({"since": {**TIME, "default": "2026-01-01"}}, **keys).job
    assert params.defaults(job.params) == {"since": "2026-01-01T00:00:00+01:00"}
    assert parse_job(dump_job(job), "job.yaml").job == job


@pytest.mark.parametrize(("default", "value"), [([1, 2], [1, 2]), ([], []), (3, [3])])
def test_the_default_of_a_list_survives_a_dump(default, value):
    job = parsed({"ids": {"type": "integer", "multiple": True, "default": default}}).job
    assert params.defaults(job.params) == {"ids": value}
    assert parse_job(dump_job(job), "job.yaml").job == job


@pytest.mark.parametrize(
    ("declared", "key"),
    [
        ({**FILE, "default": "a.csv"}, "default"),
        ({**FILE, "multiple": True}, "multiple"),
        ({**FILE, "choices": ["a"]}, "choices"),
        ({**TIME, "choices": ["2026-01-01"]}, "choices"),
        ({**TIME, "timezone": "UTC"}, "timezone"),
        ({"type": "json", "multiple": True}, "multiple"),
        ({**REGIONS, "default": ["asia"]}, "default"),
    ],
)
def test_a_key_that_does_not_fit_the_type_is_reported(declared, key):
    assert [problem.key for problem in parsed({"x": declared}).problems] == [f"params.x.{key}"]


def test_a_required_list_or_file_cannot_be_omitted():
    assert params.values(parsed({"a": REGIONS, "b": FILE}).job.params, {})[1].keys() == {"a", "b"}


@pytest.mark.parametrize("required", [True, False])
def test_a_schedule_or_a_webhook_rejects_a_required_file(required):
    declared = {"sheet": {**FILE, "required": required}}
    scheduled = parsed(declared, schedule={"interval": "@daily", "start_date": "2026-01-01"}).job
    errors = [problem.key for problem in check_job(scheduled, {}, "job.yaml") if problem.severity == "error"]
    assert errors == ["params.sheet"] * required
    assert (parsed(declared, trigger={"webhook": {"secret": "HOOK"}}).job is None) == required


@pytest.mark.parametrize(
    ("name", "safe"),
    [
        ("Q1 März.xlsx", "Q1_M_rz.xlsx"),
        (".env", "_env"),
        ("..", "_."),
        ("-rf", "_rf"),
        ("a/b\n$(id)", "a_b___id_"),
        ("a" * 200 + ".tar.gz", "a" * 93 + ".tar.gz"),
        ("a" * 200, "a" * 100),
    ],
    ids=range(7),
)
def test_a_file_name_needs_no_quoting(name, safe):
    assert file_params.safe_name(name) == safe == file_params.safe_name(safe)


def test_templates_read_the_absolute_path_of_a_file():
    job = parsed({"sheet": FILE}, {"AT": "{{ .params.sheet.path }} {{ .params.sheet.name }}"}).job
    values = {"sheet": file_params.local_value("a b.csv", 3)}
    bundle = Bundle(job=job, project="p", namespace="n", plugins=used_plugins(job, {}), params=values)
    compiled = compile_instance(bundle, "shell", scheduled_at=NOW, started_at=NOW, secrets={}, assets={}, job_dir="/a")
    assert compiled.environment["AT"] == "/a/in/.prime-params/sheet/a_b.csv a_b.csv"


@pytest.mark.parametrize(
    ("template", "is_valid"),
    [
        ("{{ .params.sheet }}", False),
        ('{{ index .params "sheet" | shellQuote }}', False),
        ("{{ .params.sheet.pth }}", False),
        ("{{ shellQuote .params.sheet.path }} {{ .params.other }}", True),
        ('{{ with index .params "sheet" }}{{ .path }}{{ end }}', True),
        ("{{ toJson .params.sheet }} {{ not .params.sheet }}", True),
    ],
)
def test_a_template_must_print_a_field_of_a_file(template, is_valid):
    job = parsed({"sheet": FILE, "other": {}}, {"AT": template}).job
    bundle = Bundle(job=job, project="p", namespace="n", plugins=used_plugins(job, {}))
    trial = try_bundle(bundle, at=NOW, secrets={}, assets={}, executor=None)
    assert [problem.key for problem in trial.problems] == ([] if is_valid else ["params.sheet"])


@pytest.mark.parametrize(
    ("declared", "values", "expected"),
    [
        (FILE, {"x": file_params.local_value("a.csv", 0)}, True),
        (FILE, {}, False),
        (REGIONS, {"x": ["eu"]}, True),
        (REGIONS, {"x": []}, False),
    ],
)
def test_a_file_or_a_list_can_be_a_condition(declared, values, expected):
    hook = {"name": "shell", "config": {"SCRIPT": "true"}, "when": "{{ .params.x }}"}
    job = parsed({"x": {**declared, "required": False}}, hooks=[hook]).job
    bundle = Bundle(job=job, project="p", namespace="n", plugins=used_plugins(job, {}), params=values)
    assert is_met(bundle, "shell-hook", scheduled_at=NOW, started_at=NOW, outputs={}) is expected


def function_job(declared, **sources):
    call = call_text("jobs:load", "", [(json.dumps(name), json.dumps(source)) for name, source in sources.items()])
    return parsed(declared, {CALL: call, VALUES: "{}"}, partitions=["7"]).job


def test_a_function_gets_the_type_of_each_value_that_json_cannot_express():
    declared = {"sheet": FILE, "year": {"type": "integer", "required": False}}
    job = function_job(declared, sheet={"param": "any"}, year={"param": ANNOTATED}, partition={"partition": ANNOTATED})
    call = json.loads(call_file(job.task.config[CALL], job, {"sheet": file_params.local_value("a.csv", 3)}, None))
    assert {name: tuple(source["typed"].values()) for name, source in call["arguments"].items()} == {
        "sheet": ("file", ".prime-params/sheet/a.csv", False),
        "year": ("integer", None, True),
        "partition": ("key", "7", True),
    }
    assert [name for name in declared if has_argument(job, {"param": "any"}, name)] == ["sheet"]


@pytest.mark.parametrize(("programs", "keys"), [({}, ["params"]), ({"lib/prime/_typed.py": "0"}, [])])
def test_an_old_copy_of_the_python_plugin_cannot_pass_the_new_types(programs, keys):
    plugins = {"shell": replace(SHELL, programs={"programs/python_start.py": "0", **programs})}
    problems = check_job(function_job({"since": TIME}, since={"param": "datetime"}), plugins, "job.yaml")
    assert [problem.key for problem in problems if problem.severity == "error"] == keys
