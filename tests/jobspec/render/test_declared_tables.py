"""The keys `reads` and `writes`."""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from agent.jobspec.bundle import Bundle
from agent.jobspec.errors import Severity
from agent.jobspec.files.asset_parsers import Read
from agent.jobspec.files.job import dump_job, parse_job
from agent.jobspec.files.plugin import BUILTIN, parse_plugin
from agent.jobspec.jobspec import WindowSpec
from agent.jobspec.render.resources import Resources, job_resources, tried_resources, with_declared
from agent.jobspec.template_lookups import Masked

AT = datetime(2026, 3, 2, 2, tzinfo=UTC)
HEAD = "version: 3\nname: job\nowner: o\n"
SHELL = "task: {name: shell, config: {SCRIPT: 'true'}}\n"
QUERY = """
version: 1
name: query
plugin_versions: {default: {image: i, entrypoint: {script: s}}}
asset_parsers: {duckdb: [{env: QUERY, resource_urn_template: "sql://shop/<NAME>"}]}
destination_urn_template: "sql://shop/<TABLE>"
"""


def bundled(text: str) -> Bundle:
    job, (plugin, _) = parse_job(HEAD + text, "job.yaml").job, parse_plugin(QUERY, "p.yaml")
    assert job is not None
    assert plugin is not None
    assert parse_job(dump_job(job), "job.yaml").job == job
    return Bundle(job=job, project="shop", namespace="n", plugins={**BUILTIN, "query": plugin}, variables={"L": "lake"})


def found(text: str) -> Resources:
    resources = tried_resources(bundled(text), AT, Masked(), {})
    assert resources is not None
    return resources


def each(values: object) -> str:
    return f"task: {{name: shell, config: {{SCRIPT: 'true'}}, for_each: {{values: {json.dumps(values)}}}}}\n"


def problems(text: str) -> list[tuple[str, Severity]]:
    return [(problem.key, problem.severity) for problem in found(text).problems]


def test_a_short_name_is_a_table_of_the_project_in_any_case_and_another_is_a_text() -> None:
    assert found(SHELL + "reads: [s3://Drop/orders, Raw.Users]\nwrites: [raw.refunds, raw.orders]") == Resources(
        destination="sql://shop/raw.refunds",
        destinations=("sql://shop/raw.orders", "sql://shop/raw.refunds"),
        sources=("s3://Drop/orders", "sql://shop/Raw.Users"),
        reads=(Read("s3://Drop/orders"), Read("sql://shop/Raw.Users", any_case=True)),
    )


def test_they_are_added_to_what_the_plugin_finds_and_end_the_warning_about_hidden_tables() -> None:
    task = "task: {name: query, config: {TABLE: daily, QUERY: 'SELECT * FROM orders; CALL more()'}}\n"
    both = found(task + "reads: [users]\nwrites: [audit]")
    assert (both.destination, both.destinations) == ("sql://shop/daily", ("sql://shop/audit", "sql://shop/daily"))
    assert both.sources == ("sql://shop/orders", "sql://shop/users")
    assert (both.problems, problems(task)) == ((), [("task.config", Severity.WARNING)])


def test_the_tables_of_steps_are_those_of_their_job() -> None:
    steps = """
reads: [a]
steps:
  one: {task: shell, reads: [b], writes: [c]}
  two: {task: shell, for_each: {values: [x, y]}, writes: ["d_{{ .item }}", "e_{{ .item }}"]}
"""
    assert found(steps).sources == ("sql://shop/a", "sql://shop/b")
    assert [name[11:] for name in found(steps).destinations] == ["c", "d_x", "d_y", "e_x", "e_y"]


def test_names_read_variables_and_a_date_stands_for_any_except_in_one_run() -> None:
    text = SHELL + "writes: ['s3://{{ .proj.L }}/2020/{{ .SCHEDULE_DATE }}', '{{ if false }}never{{ end }}']"
    assert (found(text).destination, found(text).destinations) == ("s3://lake/2020/*-*-*", ())
    assert with_declared(bundled(text), [Resources()], AT).destination == "s3://lake/2020/2026-03-02"


@pytest.mark.parametrize(
    "text",
    [
        each("{{ .params.p }}") + "reads: ['t_{{ .item }}', known]\nparams: {p: {}}",
        SHELL + "reads: ['{{ .params.p }}', known]\nparams: {p: {}}",
        SHELL + "reads: ['{{ .tasks.list.outputs.name }}', known]",
    ],
)
def test_a_name_that_only_a_run_knows_gets_a_warning(text: str) -> None:
    assert (problems(text), found(text).sources) == ([("reads[0]", Severity.WARNING)], ("sql://shop/known",))


@pytest.mark.parametrize(
    "name",
    ["{{ .secret.URL }}", "{{ .proj.M }}", "{{ .item }}", "{{ if }}", "{{ nothing }}", "a\nb", "s3://…", "x" * 1001],
)
def test_a_secret_a_wrong_template_and_a_text_that_is_no_name_are_errors(name: str) -> None:
    assert problems(f"{SHELL}writes: [fine, {json.dumps(name)}]") == [("writes[1]", Severity.ERROR)]


def test_a_job_has_a_limit_for_the_tables_of_all_its_items() -> None:
    names = [f"t{number}_{{{{ .item }}}}" for number in range(7)]
    text = each([f"v{number}" for number in range(1000)]) + f"writes: {json.dumps(names)}"
    assert (problems(text), found(text).destinations) == ([("writes[5]", Severity.ERROR)], ())


def test_what_the_dry_run_refuses_is_not_reported_again() -> None:
    wrong_values = bundled(each("{{ .nothing }}") + "writes: ['{{ .item }}']")
    wrong_window = replace(
        bundled("task: {name: shell, window: {preset: p}}\nwrites: [a]"), preset=WindowSpec(size="x")
    )
    for bundle in (wrong_values, wrong_window):
        assert job_resources(bundle, [], AT, Masked(), {}) == Resources()


@pytest.mark.parametrize(
    ("text", "key"),
    [
        (SHELL + "reads: orders", "reads"),
        (SHELL + "reads: [a, ' ']", "reads[1]"),
        (SHELL + f"writes: {[f't{number}' for number in range(501)]}", "writes"),
        ("task: {name: shell, writes: [a]}", "task.writes"),
    ],
)
def test_a_wrong_list_is_refused_at_its_key(text: str, key: str) -> None:
    parsed = parse_job(HEAD + text, "job.yaml")
    assert (parsed.job, [problem.key for problem in parsed.problems]) == (None, [key])
