"""The `when` key: where it is allowed, and what it evaluates to."""

from __future__ import annotations

import json
from datetime import UTC, datetime

import pytest

from agent.jobspec.bundle import Bundle, used_plugins
from agent.jobspec.checks.dry_run import try_bundle
from agent.jobspec.errors import Code, SpecError
from agent.jobspec.files import params
from agent.jobspec.files.job import ParsedJob, dump_job, parse_job
from agent.jobspec.render.conditions import is_met
from agent.jobspec.render.for_each import items_of
from agent.jobspec.render.printed_params import unquoted
from agent.jobspec.template_lookups import Masked, TaskOutputs
from prime._contract import IDLE, VALUES

NOW = datetime(2026, 1, 1, tzinfo=UTC)
KEY = "steps.upload.when"
PARAMS = {
    "dry_run": {"type": "boolean", "default": False},
    "untyped": {"default": "false"},
    "since": {"type": "date", "required": False},
    "force": {"type": "boolean", "required": False},
    "who": {},
    "count": {"type": "integer"},
}
SHELL = {"task": "shell", "config": {"SCRIPT": "true"}}
HOOK = {"name": "shell", "config": {"SCRIPT": "true"}}
SKIPPED = TaskOutputs({}, skipped_by_condition=True)


def parsed(when: object, step: dict | None = None, **keys: object) -> ParsedJob:
    upload = {**SHELL, "after": ["check"], "when": when, **(step or {})}
    job = {"version": 3, "name": "report", "owner": "me", "steps": {"check": SHELL, "other": SHELL, "upload": upload}}
    return parse_job(json.dumps({**job, "params": PARAMS, **keys}), "job.yaml")


def bundle(when: str, step: dict | None = None, **values: object) -> Bundle:
    job = parsed(when, step).job
    given = {**params.defaults(job.params), **values}
    return Bundle(job=job, project="p", namespace="n", plugins=used_plugins(job, {}), params=given)


def in_run(when: str, check: TaskOutputs | None = None, **values: object) -> bool | None:
    outputs = {"check": check or TaskOutputs({"changed": True, "rows": 0, "kind": "full", "none": None})}
    return is_met(bundle(when, **values), "upload", scheduled_at=NOW, started_at=NOW, outputs=outputs)


def at_apply(when: str, step: dict | None = None) -> list[str]:
    trial = try_bundle(bundle(when, step), at=NOW, secrets=Masked(), assets={}, executor=None)
    return [problem.key for problem in trial.problems]


@pytest.mark.parametrize("when", [True, "False", "{{ not .params.dry_run }}"])
def test_a_condition_is_written_as_it_was_read(when: object) -> None:
    job = parsed(when, hooks=[{**HOOK, "when": when}]).job
    assert job.steps[-1].when == job.hooks[0].when == str(when).lower()
    assert parse_job(dump_job(job), "job.yaml").job == job


@pytest.mark.parametrize(
    ("when", "keys", "key"),
    [
        (None, {}, KEY),
        (" ", {}, KEY),
        ("params.dry_run == false", {}, KEY),
        (["true"], {}, KEY),
        (True, {"state": {"last": ""}}, "state"),
        (True, {"behavior": {"batch_size": 7}}, "behavior.batch_size"),
        (True, {"step": {"config": {VALUES: "{}"}}}, KEY),
    ],
)
def test_a_misused_condition_is_reported_at_its_key(when: object, keys: dict, key: str) -> None:
    assert [problem.key for problem in parsed(when, **keys).problems] == [key]


def test_a_single_task_has_no_condition_but_its_hooks_can() -> None:
    job = {"version": 3, "name": "report", "owner": "me", "task": HOOK, "hooks": [{**HOOK, "when": True}]}
    assert parse_job(json.dumps(job), "job.yaml").problems == ()
    for keys, key in (({"task": {**HOOK, "when": True}}, "task.when"), ({"state": {"last": ""}}, "state")):
        assert [problem.key for problem in parse_job(json.dumps(job | keys), "job.yaml").problems] == [key]


@pytest.mark.parametrize(
    ("when", "expected"),
    [
        ("false", False),
        ("{{ not .params.dry_run }}", True),
        ("{{ .params.untyped }}", False),
        ('{{ eq .params.untyped "item" "false" }}', True),
        ('{{ ne .params.untyped "secret" }}', True),
        ("{{ .params.force }}", False),
        ("{{ not .params.force }}", True),
        ("{{ ne .params.since nil }}", False),
        ("{{ and .tasks.check.outputs.changed (gt .tasks.check.outputs.rows 0) }}", False),
        ("{{ if .tasks.check.outputs.rows }}false{{ else }}true{{ end }}\n", True),
        ('{{ eq .SCHEDULE_DATE "2026-01-01" }}', True),
    ],
)
def test_a_condition_reads_params_outputs_and_dates(when: str, expected: bool) -> None:
    assert (at_apply(when), in_run(when)) == ([], expected)


@pytest.mark.parametrize(
    ("expression", "expected"),
    [
        ("OUT.changed", False),
        ("OUT.nested.changed", False),
        ("not OUT.changed", True),
        ("or OUT.changed true", True),
        ("eq OUT.changed false", True),
        ("eq false OUT.changed", True),
        ('eq OUT.kind "full"', False),
        ('ne "full" OUT.kind', True),
        ("gt OUT.rows 0", False),
        ("le 0 OUT.rows", False),
        ("range OUT.files }}true{{ else }}false{{ end", False),
    ],
)
def test_the_outputs_of_a_skipped_step_are_false(expression: str, expected: bool) -> None:
    assert in_run(f"{{{{ {expression.replace('OUT', '.tasks.check.outputs')} }}}}", SKIPPED) is expected


@pytest.mark.parametrize(
    "when",
    [
        "{{ not .params.untyped }}",
        "{{ not .params.who }}",
        "{{ .params.since }}",
        "{{ not .params.since }}",
        "{{ and .params.untyped true }}",
        "{{ if .params.untyped }}true{{ else }}false{{ end }}",
        "{{ and false .params.unknown }}",
        "{{ and false .tasks.other.outputs.changed }}",
        '{{ index .tasks "other" "outputs" "changed" }}',
        '{{ eq .secret.KEY "a" }}',
        '{{ eq (index .secret "KEY") nil }}',
        "{{ .item }}",
        "{{ eq true }}",
        "{{ .START_DATE }}",
        "${{ true }}",
        "{{ .params.dry_run == false }}",
    ],
)
def test_a_condition_that_cannot_work_is_rejected_at_apply(when: str) -> None:
    assert at_apply(when) == [KEY]


@pytest.mark.parametrize(
    ("when", "code"),
    [
        ("{{ .tasks.check.outputs.rows }}", Code.OTHER),
        ("{{ .tasks.check.outputs.none }}", Code.OTHER),
        ("{{ not .tasks.check.outputs.kind }}", Code.OTHER),
        ("{{ .tasks.check.outputs.chnaged }}", Code.NO_OUTPUT),
        ("{{ gt .params.count 0 }}", Code.OTHER),
        ("{{ gt .params.who 0 }}", Code.OTHER),
        ('{{ eq .params.who "ann" }}', Code.OTHER),
    ],
)
def test_a_result_that_is_neither_true_nor_false_fails_the_run(when: str, code: Code) -> None:
    assert at_apply(when) == []
    with pytest.raises(SpecError) as raised:
        in_run(when)
    assert [(problem.key, problem.code) for problem in raised.value.problems] == [(KEY, code)]


def test_a_step_can_read_the_optional_param_that_enables_it() -> None:
    step = {"config": {"SCRIPT": "load {{ .params.since }}"}}
    assert at_apply("{{ ne .params.since nil }}", step) == []
    assert at_apply("true", step) == ["steps.upload.config.SCRIPT"]
    assert in_run("{{ ne .params.since nil }}", since="2026-01-01") is True


@pytest.mark.parametrize(("config", "expected"), [({}, []), ({VALUES: "{}"}, [IDLE])])
def test_a_skipped_step_gives_for_each_an_empty_list(config: dict, expected: list) -> None:
    values = ["{{ .tasks.check.outputs.tables }}", "{{ range .tasks.check.outputs }}{{ . }},{{ end }}"]
    load = {
        "task": "shell",
        "config": config,
        "after": ["check"],
        "for_each": {"values": values},
    }
    job = parsed(True, steps={"check": {**SHELL, "when": False}, "load": load}).job
    made = Bundle(job=job, project="p", namespace="n", plugins=used_plugins(job, {}))
    items = items_of(made, "load", scheduled_at=NOW, started_at=NOW, outputs={"check": SKIPPED})
    assert list(map(json.loads, items)) == expected


def test_a_param_in_a_condition_needs_no_quoting() -> None:
    job = parsed("{{ .params.untyped }}", hooks=[{**HOOK, "when": "{{ .params.untyped }}"}]).job
    assert unquoted(job, {}, ["untyped"]) == []
