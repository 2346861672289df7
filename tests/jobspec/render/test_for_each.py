"""`task.for_each`: where its values come from, and how the task and later instances read them."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from agent.jobspec.bundle import Bundle
from agent.jobspec.checks.dry_run import try_bundle
from agent.jobspec.checks.job_checks import check_job
from agent.jobspec.errors import SpecError
from agent.jobspec.files.item_lists import listed
from agent.jobspec.files.job import parse_job
from agent.jobspec.files.job_dump import dump_job
from agent.jobspec.files.params import defaults
from agent.jobspec.files.plugin import BUILTIN
from agent.jobspec.jobspec import ForEachSpec, HookType
from agent.jobspec.render.compile import compile_instance
from agent.jobspec.render.for_each import items_of
from agent.jobspec.template_lookups import Masked, TaskOutputs
from prime._contract import ITEMS_MAX

AT = datetime(2026, 3, 2, 2, tzinfo=UTC)
HEAD = "version: 2\nname: job\nowner: me\nparams: {countries: {default: 'DE, FR'}, days: {type: integer}}\n"
HOOK = "hooks: [{name: shell, hooktype: pre, config: {SCRIPT: 'true'}}]\n"


def bundle(for_each: str, script: str = "echo {{ .item }}", **params: int) -> Bundle:
    """A hook that comes before a task in a container."""
    text = f"{HEAD}task: {{name: container, for_each: {for_each}, config: {{IMAGE: i, COMMAND: '{script}'}}}}\n{HOOK}"
    parsed = parse_job(text, "job.yaml")
    assert parsed.job is not None, parsed.problems
    plugins = {name: BUILTIN[name] for name in ("shell", "container")}
    values = {**defaults(parsed.job.params), **params}
    return Bundle(project="p", namespace="n", job=parsed.job, plugins=plugins, params=values)


def found(for_each: str, outputs: Mapping[str, object] | None = None, **params: int) -> list[object] | None:
    made = None if outputs is None else {"shell": TaskOutputs(outputs), "container": TaskOutputs({})}
    items = items_of(bundle(for_each, **params), scheduled_at=AT, started_at=AT, outputs=made)
    return None if items is None else [json.loads(item) for item in items]


@pytest.mark.parametrize(
    ("values", "wanted"),
    [
        ("[DE, FR]", ["DE", "FR"]),
        ("'DE, FR'", ["DE", "FR"]),
        ("['Doe, Jane', 7]", ["Doe, Jane", "7"]),
        ("'{{ .params.countries }}'", ["DE", "FR"]),
        ("[IT, '{{ .params.countries }}']", ["IT", "DE", "FR"]),
        ("'{{ .DSTART }}'", ["2026-03-02T02:00:00Z"]),
        ('\'["a", {"b": 1}]{{ "" }}\'', ["a", {"b": 1}]),
        ("'{{ .params.days }}'", [3]),
        ("[007, 1.10, 2026-03-01, no, 1e3, 'null', '']", ["007", "1.10", "2026-03-01", "no", "1e3", "null", ""]),
        ("'007, 1.10'", ["007", "1.10"]),
        ("""'["a", "b, c"]'""", ["a", "b, c"]),
        ("""'[18446744073709551617, {"a": {"b": "`\\"é"} }]'""", [2**64 + 1, {"a": {"b": '`"é'}}]),
        ("'[dbo].[a], [dbo].[b]'", ["[dbo].[a]", "[dbo].[b]"]),
        ("'{{ list `a,b` `c` | toJson }}'", ["a,b", "c"]),
        ("'{{ 2.5 }}'", [2.5]),
    ],
)
def test_values_are_a_list_or_what_a_template_gives(values: str, wanted: list[object]) -> None:
    assert found(f"{{values: {values}}}", days=3) == wanted


def test_a_list_of_an_earlier_instance_is_taken_as_it_is() -> None:
    for_each = "{values: '{{ .tasks.shell.outputs.tables }}'}"
    tables = [{"name": "orders", "rows": 12}, "customers", 3, {"a": None}, [1, 2], 2**64 + 1, 1500000.5, True]
    assert found(for_each, {"tables": tables}) == tables
    assert found(for_each, {"tables": []}) == []
    assert found(for_each, {"tables": None}) == []
    assert found(for_each) is None, "it is not known before the run"
    with pytest.raises(SpecError, match="has no output 'tables'"):
        found(for_each, {"rows": 1})


@pytest.mark.parametrize(
    "text",
    [
        '["a", null]',
        "['a', 'b']",
        "['a']",
        "[a, b]",
        'x, ["a", "b"]',
        '["a", "b"',
        '{"a": 1, "b": 2}',
        pytest.param("[" * 40 + "]" * 40, id="deep"),
        pytest.param("[" * 20_000 + "]" * 20_000, id="very deep"),
    ],
)
def test_a_text_that_is_no_usable_list_is_refused_where_it_is_written_and_where_it_is_found(text: str) -> None:
    parsed = parse_job(f"{HEAD}task: {{name: shell, for_each: {{values: {json.dumps(text)} }} }}\n", "job.yaml")
    assert (parsed.job, [problem.key for problem in parsed.problems]) == (None, ["task.for_each.values"])
    with pytest.raises(SpecError) as error:
        found("{values: '{{ .tasks.shell.outputs.text }}'}", {"text": text})
    assert [problem.key for problem in error.value.problems] == ["task.for_each.values"]


def test_a_list_that_a_branch_prints_is_that_list() -> None:
    for_each = "{values: '{{ with .tasks.shell.outputs.ids }}{{ . }}{{ else }}all{{ end }}'}"
    assert found(for_each, {"ids": ["DE", "New York", 2**64 + 1]}) == ["DE", "New York", 2**64 + 1]
    assert found(for_each, {"ids": []}) == ["all"]


def test_a_null_in_a_list_is_refused() -> None:
    parsed = parse_job(f"{HEAD}task: {{name: shell, for_each: {{values: [a, null]}}}}\n", "job.yaml")
    assert (parsed.job, [problem.key for problem in parsed.problems]) == (None, ["task.for_each.values"])
    with pytest.raises(SpecError, match="null"):
        found("{values: '{{ .tasks.shell.outputs.tables }}'}", {"tables": ["a", None]})


def test_a_json_list_is_written_as_it_was_read() -> None:
    job = bundle("""{values: '[1, {"a": "b"}]'}""").job
    assert parse_job(dump_job(job), "job.yaml").job == job


def test_what_depends_on_an_open_param_is_not_judged() -> None:
    assert found("{values: '{{ .params.days }}'}") is None
    assert found("{values: '{{ .tasks.shell.outputs.day | Date }}'}") is None, "a placeholder is no date"


@pytest.mark.parametrize(
    ("values", "why"),
    [
        ("'{{ .secret.KEY }}'", "reads a secret"),
        ("'{{ .nothing }}'", "nothing"),
    ],
)
def test_a_list_that_cannot_be_made_is_refused(values: str, why: str) -> None:
    with pytest.raises(SpecError, match=why):
        found(f"{{values: {values}}}")
    trial = try_bundle(bundle(f"{{values: {values}}}"), at=AT, secrets=Masked(), assets={}, executor=None)
    assert [problem.key for problem in trial.problems] == ["task.for_each.values"]


def test_for_each_needs_values() -> None:
    parsed = parse_job(f"{HEAD}task: {{name: shell, for_each: {{at_once: 1}}}}\n", "job.yaml")
    assert [problem.key for problem in parsed.problems] == ["task.for_each.values"]
    parsed = parse_job(f"{HEAD}task: {{name: shell, for_each: {{values: []}}}}\n", "job.yaml")
    assert parsed.job is not None
    told = [problem.key for problem in check_job(parsed.job, {}, "job.yaml")]
    assert "task.for_each.values" in told, "a warning: the task would always be skipped"


def test_too_many_values_are_refused_where_they_are_written_and_where_they_are_found() -> None:
    many = list(range(ITEMS_MAX + 1))
    parsed = parse_job(f"{HEAD}task: {{name: shell, for_each: {{values: {many}}}}}\n", "job.yaml")
    assert [problem.key for problem in parsed.problems] == ["task.for_each.values"]
    for_each = "{values: '{{ .tasks.shell.outputs.tables }}'}"
    with pytest.raises(SpecError, match=str(ITEMS_MAX)):
        found(for_each, {"tables": many})
    with pytest.raises(SpecError, match="bytes"):
        found(for_each, {"tables": ["x" * 40_000, "y" * 40_000]})


def test_the_task_is_rendered_for_its_item() -> None:
    made = bundle("{values: [DE]}", 'load {{ .item.name }} {{ printf "%.0f" .item.rows }}')
    whole = {"scheduled_at": AT, "started_at": AT, "secrets": {}, "assets": {}}
    compiled = compile_instance(made, "container", **whole, item='{"name": "orders", "rows": 7}')
    assert compiled.environment["COMMAND"] == "load orders 7"
    assert compile_instance(made, "container", **whole).environment["COMMAND"].startswith("load {{ .item.name }}")


def test_hooks_read_all_results_and_no_item() -> None:
    read = "{{ range .tasks.container.results }}{{ .item }}={{ .outputs.rows }} {{ end }}"
    made = bundle("{values: [DE, FR]}")
    hook = replace(made.job.hooks[0], hooktype=HookType.POST, config={"SCRIPT": read})
    job = replace(made.job, hooks=(hook,))
    made = replace(made, job=job)
    results = ({"item": "DE", "outputs": {"rows": 1}}, {"item": "FR", "outputs": {"rows": 2}})
    outputs = {"container": TaskOutputs({}, results=results), "shell": TaskOutputs({})}
    whole = {"scheduled_at": AT, "started_at": AT, "secrets": {}, "assets": {}}
    compiled = compile_instance(made, "shell", **whole, outputs=outputs)
    assert compiled.environment["SCRIPT"] == "DE=1 FR=2"
    assert not try_bundle(made, at=AT, secrets=Masked(), assets={}, executor=None).problems
    wrong = replace(made, job=replace(job, hooks=(replace(job.hooks[0], config={"SCRIPT": "{{ .item }}"}),)))
    (problem,) = try_bundle(wrong, at=AT, secrets=Masked(), assets={}, executor=None).problems
    assert ".results" in problem.message


def test_a_job_is_written_as_it_was_read_and_a_name_is_not_used_twice() -> None:
    for_each = "{values: 'DE, FR', at_once: 4}"
    text = f"{HEAD}task: {{name: sql, for_each: {for_each}}}\nhooks: [{{name: sql.0}}, {{name: sql.x}}]\n"
    job = parse_job(text, "job.yaml").job
    assert job is not None
    assert job.task.for_each == ForEachSpec(values=("DE", "FR"), at_once=4)
    assert parse_job(dump_job(job), "job.yaml").job == job
    keys = [problem.key for problem in check_job(job, {}, "job.yaml") if "for_each" in problem.message]
    assert keys == ["hooks[0].name"]


@pytest.mark.parametrize(("steps", "keys"), [(3, []), (4, ["steps"])])
def test_steps_with_very_many_items_get_a_warning(steps: int, keys: list[str]) -> None:
    step = {"task": "shell", "config": {"SCRIPT": "true"}, "for_each": {"values": ",".join(map(str, range(1000)))}}
    job = parse_job(f"{HEAD}steps: {json.dumps({f's{n}': step for n in range(steps)})}", "job.yaml").job
    assert job is not None
    whole = Bundle(job=job, project="p", namespace="n", plugins=dict(BUILTIN))
    trial = try_bundle(whole, at=AT, secrets={}, assets={}, executor=None)
    assert (trial.problems, [one.key for one in trial.warnings]) == ((), keys)


def test_a_list_that_is_too_deep_to_decode_is_rejected() -> None:
    with pytest.raises(ValueError, match="deeper"):
        listed("[" * 5_000_000)
