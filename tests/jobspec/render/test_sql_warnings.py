"""Texts stay texts in the queries of the task `sql`, and no check is left out without a warning."""

from __future__ import annotations

import json
from collections.abc import Mapping
from datetime import UTC, datetime

import pytest

from agent.jobspec.bundle import Bundle, used_plugins
from agent.jobspec.checks.dry_run import try_bundle
from agent.jobspec.errors import Problem
from agent.jobspec.files.job import parse_job
from agent.jobspec.template import TemplateError, render
from agent.jobspec.template_lookups import Masked
from agent.plugins import shipped

JOB = """
version: 3
name: job
owner: me
params:
  name: {default: a}
  code: {default: a, pattern: "[a-z]+"}
  days: {default: 1, type: integer}
task: {name: sql, for_each: {values: [a]}, config: %s}
hooks: [{name: shell, instance: first, hooktype: pre, config: {SCRIPT: x}}, %s]
"""


def warnings(assets: Mapping[str, str], hook: str = "", **config: str) -> tuple[Problem, ...]:
    job = parse_job(JOB % (json.dumps(config), hook), "job.yaml").job
    assert job is not None
    params = {"name": "a", "code": "a", "days": 1}
    plugins, paths = used_plugins(job, shipped()), dict.fromkeys(assets, "")
    bundle = Bundle(job=job, project="p", namespace="n", plugins=plugins, assets=paths, params=params)
    data = {path: text.encode() for path, text in assets.items()}
    trial = try_bundle(bundle, at=datetime(2026, 3, 2, tzinfo=UTC), secrets=Masked(), assets=data, executor=None)
    assert trial.problems == ()
    return trial.warnings


@pytest.mark.parametrize(
    ("value", "text"),
    [
        ("Smith & Co", "'Smith & Co'"),
        ("it's \\\n$$ /*/ %%", r"U&'it\0027s \005C\000A\0024\0024 /\002A\002F %\0025'"),
        ("é", "U&'é'"),
        (["a", 1, -1.5, True, None], "'a', 1, (-1.5), TRUE, NULL"),
    ],
)
def test_sql_quote_writes_values_that_end_at_the_same_place_in_every_database(value: object, text: str) -> None:
    assert render("{{ sqlQuote .value }}", {"value": value}) == text


@pytest.mark.parametrize("value", ["a\0", {"a": 1}, [["a"]]])
def test_sql_quote_refuses_what_is_no_value_of_sql(value: object) -> None:
    with pytest.raises(TemplateError):
        render("{{ sqlQuote .value }}", {"value": value})


@pytest.mark.parametrize(
    "action",
    [
        "'{{ .params.name }}'",
        "'{{ .item }}'",
        "{{ .tasks.first.outputs.city }}",
        '{{ index .params "name" | replace "a" "b" }}',
        "{{ (.params).name }}",
        "{{ toJson .params }}",
        "{{ $city := .item }}{{ if true }}{{ $city }}{{ end }}",
        "{{ with .params }}{{ .name }}{{ else }}{{ .DSTART }}{{ end }}",
        "{{ range $n, $city := list .params.name }}{{ $n }}{{ . }}{{ end }}",
        "{{ .TASK__CITY }}",
        "{{ .task.CITY }}",
        "'%{{ sqlQuote .item }}%'",
        """'{{"a"}}'""",
    ],
)
def test_a_text_that_would_not_arrive_as_it_is_gets_a_warning(action: str) -> None:
    found = warnings({"query.sql": f"-- it's\nselect {action}"}, CITY="{{ .params.name }}")
    assert [(problem.file, problem.line) for problem in found] == [("query.sql", 2)]


def test_numbers_patterns_and_quoted_texts_get_none() -> None:
    query = """select {{ .params.days }}, t_{{ .params.code }}, '{{ .DSTART }}', {{ .item | sqlQuote }}, {{ "{{" }}
    {{ print .params.name }}, {{ len .item }}, {{ .TASK__CITY }} {{ if eq .item "a" }} 1 {{ end }} {{ "\\n" }}"""
    assets = {"query.sql": query, "notes.txt": "{{ .params.name }}", "page.j2": "{{ not | a template"}
    assert warnings(assets, CITY="{{ sqlQuote .params.name }}") == ()


def test_checks_included_files_and_the_queries_of_hooks_are_searched_too() -> None:
    assets = {
        "query.sql": '{{ template "city.tmpl" .params }} {{ template "city.tmpl" .params }} {{ template "b.tmpl" }}',
        "city.tmpl": "select '{{ .name }}'",
        "b.tmpl": "",
        "checks/a.sql": "select '{{ .params.name }}'",
    }
    found = warnings(assets, "{name: sql, instance: last, config: {QUERY: 'select {{ .params.name }}'}}")
    assert [problem.key or problem.file for problem in found] == ["checks/a.sql", "city.tmpl", "hooks[1].config.QUERY"]


@pytest.mark.parametrize(
    "path", ["check/a.sql", "Checks/a.sql", "checks.sql", "tests/a.sql", "checks/a.sql.txt", "checks/a"]
)
def test_a_file_that_looks_like_a_check_and_does_not_run_gets_a_warning(path: str) -> None:
    assert [problem.file for problem in warnings({"query.sql": "select 1", path: "select 1"})] == [path]


def test_an_empty_check_gets_a_warning() -> None:
    assets = {"query.sql": "select 1", "checks/a/b.sql": "-- later\n/* or never */;"}
    assert [problem.file for problem in warnings(assets)] == ["checks/a/b.sql"]


def test_files_that_run_or_are_no_checks_get_none() -> None:
    assets = dict.fromkeys(("checks/a/b.sql", "checks/README", "checkout.sql", "check.sql", "test.sql"), "select 1")
    assets["query.sql"] = '{{ template "check.sql" . }}'
    assets["check.sql"] = "select {{ .params.days }}"
    assert warnings(assets, "{name: sql, instance: last, config: {FILE: test.sql}}") == ()
    assert warnings(assets, CHECKS="{{ .params.code }}") == ()


def test_a_check_that_needs_the_output_of_a_later_hook_gets_a_warning() -> None:
    hooks = (
        "{name: shell, instance: a, config: {SCRIPT: x}}, {name: shell, instance: b, after: [a], config: {SCRIPT: x}}"
    )
    assets = {"query.sql": "select 1", "checks/a.sql": "select {{ sqlQuote .tasks.a.outputs.rows }}"}
    assert [problem.file for problem in warnings(assets, hooks)] == ["checks/a.sql"]
