"""The keys by which agents know inputs and Python functions."""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from agent.jobspec import bundle as bundles
from agent.jobspec import intervals, python_calls
from agent.jobspec.checks.job_checks import check_job
from agent.jobspec.files.job import JobSpec, dump_job, parse_job
from agent.jobspec.files.params import values
from agent.jobspec.python_calls import Kind, StepKind, step_kind
from agent.jobspec.render.compile import render_instance
from agent.jobspec.render.for_each import items_of
from agent.jobspec.render.template_context import fixed_context
from agent.migrations.blobs import load_bundle
from prime._contract import CALL_FILE, IDLE, call_text

JOB = "version: 3\nname: load\nowner: me\ndependencies: [{job: orders}, {job: other/orders}]\n"


def job_with(text: str, config: str = "SCRIPT") -> JobSpec:
    job = parse_job(f"{JOB}task: {{name: shell, config: {{{config}: x}}}}\n{text}", "job.yaml").job
    assert job is not None
    return job


@pytest.mark.parametrize(("name", "keys"), [("orders", []), ("ordres", ["inputs"]), ("other/orders", ["inputs"])])
def test_an_input_is_an_upstream_of_the_same_project(name: str, keys: list[str]) -> None:
    job = job_with(f"inputs: [{name}]")
    assert [problem.key for problem in check_job(job, {}, "job.yaml")] == keys
    assert parse_job(dump_job(job), "job.yaml").job == job


@pytest.mark.parametrize(
    ("config", "rules", "actions"),
    [("SCRIPT", "", []), ("PRIME_CALL", "", ["fail"]), ("PRIME_CALL", "{exit_code: 65, action: retry}", ["retry"])],
)
def test_a_function_fails_without_a_retry_unless_its_job_has_a_rule(config: str, rules: str, actions: object) -> None:
    job = job_with(f"behavior: {{retry: {{rules: [{rules}]}}}}", config)
    assert [rule.action for rule in python_calls.with_no_retry(job.task, job.behavior.retry).rules] == actions


@pytest.mark.parametrize(
    ("config", "expected"),
    [
        ({"FILE": "main.py"}, StepKind()),
        ({"PRIME_CALL": '{"function": "m:f", "args": {"split": "a"}}'}, StepKind(Kind.FUNCTION, "m:f")),
        ({"PRIME_CALL": '{"function": "m:f'}, StepKind(Kind.FUNCTION)),
        (
            {"PRIME_CALL": call_text("m:größe", "a", []), "PRIME_VALUES": "{}"},
            StepKind(Kind.SPLIT, "m:größe", "", "{}"),
        ),
        ({"PRIME_AIRFLOW": "expand group.load"}, StepKind(Kind.DAG_EXPAND, task_id="group.load")),
    ],
)
def test_the_config_of_a_step_tells_its_kind(config: dict[str, str], expected: StepKind) -> None:
    assert step_kind(config) == expected


def test_a_call_has_the_text_that_stored_jobs_have() -> None:
    text = call_text("m:f", "a", [('"x"', "1"), ('"y"', "{{ 2 }}")])
    assert text == '{"function": "m:f", "split": "a", "sources": {\n"x": 1,\n"y": {{ 2 }}\n}}'


AT = datetime(2026, 3, 1, 17, tzinfo=UTC)
PARAMS = (
    "params: {day: {type: date, required: false}, n: {type: number, default: 1}, event: {type: json, default: '1'}}"
)


def bundle_of(call: str, more: str = "", task: str = "", **params: object) -> bundles.Bundle:
    config = json.dumps({"PRIME_CALL": call, "PRIME_VALUES": "{}"})
    job = parse_job(f"{JOB}{PARAMS}\n{more}\ntask: {{name: shell, config: {config}, {task}}}", "job.yaml").job
    given, wrong = values(job.params, params)
    assert not wrong
    return bundles.Bundle(job=job, project="p", namespace="n", plugins=bundles.used_plugins(job, {}), params=given)


def resolved(sources: dict, item: object = None, *, head: dict | None = None, **params: object) -> dict:
    call = json.dumps({"function": "m:f", **(head or {}), "sources": sources})
    bundle = bundle_of(call, task="for_each: {values: [a]}", **params)
    made = render_instance(
        bundle, "shell", scheduled_at=AT, started_at=AT, secrets={}, assets={}, item=json.dumps(item)
    )
    return json.loads(made.compiled.files[CALL_FILE])


@pytest.mark.parametrize(
    ("changes", "source"),
    [({}, {"ticks": 1}), ({"batch": 3}, {"ticks": 3}), ({"overrides": {"PRIME_BATCH_TICKS": "3"}}, True)],
)
def test_the_call_gives_the_number_of_ticks_unless_a_test_imitates_a_batch(changes, source):
    bundle = replace(bundle_of(json.dumps({"function": "m:f", "sources": {"run": {"run": True}}})), **changes)
    made = render_instance(bundle, "shell", scheduled_at=AT, started_at=AT, secrets={}, assets={})
    assert json.loads(made.compiled.files[CALL_FILE])["arguments"] == {"run": {"run": source}}


def test_a_param_is_in_the_call_only_if_the_run_has_a_value() -> None:
    sources = {"day": {"param": "any"}, "n": {"param": "number"}, "event": {"param": "json"}, "other": {"param": "any"}}
    usual = {"n": {"number": 1}, "event": {"value": 1}}
    assert resolved({**sources, "run": {"run": True}})["arguments"] == {**usual, "run": {"run": {"ticks": 1}}}
    assert resolved(sources, day="2026-03-01")["arguments"] == {**usual, "day": {"date": "2026-03-01"}}


@pytest.mark.parametrize(
    ("form", "item", "source"),
    [
        ("split", {"position": 3, "label": "a", "hash": "b"}, {"element": 3}),
        ("split", "a", {"value": "a"}),
        ("tagged", "a", {"tagged": "a"}),
    ],
)
def test_an_item_is_a_value_or_an_element_of_a_list(form: str, item: object, source: dict) -> None:
    assert resolved({"item": {"item": form}}, item) == {"function": "m:f", "arguments": {"item": source}}


def test_an_idle_item_and_a_split_do_not_call_the_function() -> None:
    assert (resolved({}, IDLE)["idle"], resolved({}, head={"split": "a"})["split"]) == (True, "a")
    calls = ('{"function": "a.b:f", "sources": {}}', '{"function": "a.b:f", "split": "a", "sources": {}}')
    files = [python_calls.module_files(bundle_of(call).job.task) for call in calls]
    assert files == [("a/b.py", "a/b/__init__.py", "src/a/b.py", "src/a/b/__init__.py"), ()]


def test_a_call_that_was_written_by_hand_is_refused() -> None:
    made = render_instance(bundle_of("{}"), "shell", scheduled_at=AT, started_at=AT, secrets={}, assets={})
    assert [problem.key for problem in made.problems] == ["task.config.PRIME_CALL"]


def test_a_function_gets_params_and_items_with_their_keys_in_order() -> None:
    bundle = bundle_of("x", task="""for_each: {values: '[{"z": 1, "a": 2}]'}""", event={"z": 1, "a": 2})
    assert [*load_bundle(bundles.encode(bundle)).params["event"]] == ["z", "a"]
    assert items_of(bundle, scheduled_at=AT, started_at=AT) == ('{"z":1,"a":2}',)


def test_a_whole_float_of_an_event_stays_a_float() -> None:
    call = '{"function": "m:f", "sources": {"event": {"param": "json"}}}'
    params = load_bundle(bundles.encode(bundle := bundle_of("x", event={"price": 1.0}))).params
    assert b'{"price":1.0}' in python_calls.call_file(call, bundle.job, params, None)


def test_the_incremental_window_of_a_function_has_the_zone_of_its_schedule() -> None:
    schedule = "schedule: {interval: 0 2 * * *, start_date: '2026-01-01', location: Asia/Tokyo}"
    bundle = bundle_of("x", schedule, "window: {preset: incremental}")
    assert intervals.interval_of(bundle, AT).start.isoformat() == "2026-03-01T02:00:00+09:00"


@pytest.mark.parametrize(("release", "keys"), [("0.23", []), ("0.9", []), ("999.0", ["requires_prime"])])
def test_a_job_for_a_later_release_is_refused(release: str, keys: list[str]) -> None:
    parsed = parse_job(f"{JOB}task: {{name: shell}}\nrequires_prime: {release}", "job.yaml")
    assert [problem.key for problem in parsed.problems] == keys


def test_a_template_default_is_for_templates_and_not_for_the_function() -> None:
    job = job_with("params: {days: {type: integer, required: false, template_default: 30}}")
    assert parse_job(dump_job(job), "job.yaml").job == job
    for given, shown in (({}, 30), ({"days": 7}, 7)):
        bundle = bundles.Bundle(job=job, project="p", namespace="n", plugins={}, params=values(job.params, given)[0])
        assert (bundle.params, fixed_context(bundle, {})["params"]) == (given, {"days": shown})
