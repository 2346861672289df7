"""What an instance finds: Optimus' variables, config, secrets, assets, and what is executed."""

from __future__ import annotations

import base64
import json
import os
import subprocess
from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from agent.jobspec import bundle as bundles
from agent.jobspec.bundle import Bundle, Place, check_asset_names, encode, plan, spec_of, used_plugins, variables_of
from agent.jobspec.checks.dry_run import try_bundle
from agent.jobspec.checks.job_checks import encoding_problems
from agent.jobspec.errors import PluginError, Severity, SpecError
from agent.jobspec.files.plugin import BUILTIN, DEFAULT, PluginVersion
from agent.jobspec.intervals import interval_of
from agent.jobspec.jobspec import TriggerRule, WindowSpec
from agent.jobspec.quantity import cores, size_bytes
from agent.jobspec.render import compile as compiling
from agent.jobspec.render.compile import BREAK_MARKER, Compiled, compile_instance, with_secrets_apart
from agent.jobspec.render.launch import OWN_VARIABLES, instance_environment, job_labels, launch
from agent.jobspec.template_lookups import Masked
from agent.jobspec.ticks import schedule_of
from agent.jobspec.timing.window import Interval
from agent.jobspec.window_lengths import with_window_rules
from agent.migrations.blobs import load_bundle
from agent.plugins import shipped
from tests.jobspec.specs import AT, STARTED, job, plugin

BQ2BQ = """
name: bq2bq
plugintype: task
image: example/bq2bq:1
entrypoint: {shell: /bin/bash, script: "python3 /opt/bq2bq/main.py"}
defaultconfig: [{name: LOAD_METHOD, value: APPEND}, {name: TIMEOUT, value: "10"}]
destination_urn_template: "bigquery://{{ .PROJECT }}:{{ .TABLE }}"
"""
HOOK = """
name: transporter
plugintype: hook
hooktype: post
image: example/transporter
entrypoint: "run {{ not rendered }}"
dependson: [predator]
"""
PREDATOR = "name: predator\nplugintype: hook\nhooktype: post\nimage: example/predator:2\nentrypoint: go\n"

BUILTIN_WITH_IMAGE = {
    DEFAULT: PluginVersion(image="i", entrypoint=BUILTIN["shell"].versions[DEFAULT].entrypoint),
}

JOB = """
version: 2
name: sample.replace
owner: me
labels: {orchestrator: Optimus Prime}
task:
  name: bq2bq
  window: {size: 48h, offset: "0", truncate_to: d}
  config:
    PROJECT: "{{ .GLOBAL__project }}"
    TABLE: orders
    DEST: "{{ .JOB_DESTINATION }}"
    KEY: "{{ .secret.KEY }}"
    DSTART: mine
hooks:
  - name: transporter
    config: {SOURCE: "{{ .TASK__DEST }}", PASS: "{{ .TASK__KEY }}", ALSO: "{{ .task.KEY }}"}
  - name: predator
"""


def bundle(text: str = JOB, **changes: object) -> Bundle:
    spec = job(text)
    known = {one.name: one for one in map(plugin, (BQ2BQ, HOOK, PREDATOR))}
    fields: dict[str, object] = {
        "job": spec,
        "project": "p",
        "namespace": "n",
        "plugins": used_plugins(spec, known),
        "variables": {"project": "acme"},
        **changes,
    }
    return Bundle(**fields)  # type: ignore[arg-type]  # one table of fields for all tests


def compiled(
    of: Bundle, name: str = "bq2bq", assets: Mapping[str, bytes] | None = None, secrets: Mapping[str, str] | None = None
) -> Compiled:
    return compile_instance(
        of,
        name,
        scheduled_at=AT,
        started_at=STARTED,
        secrets={"KEY": "s3cr3t"} if secrets is None else secrets,
        assets=assets or {},
    )


def apart(of: Bundle, name: str, secrets: Mapping[str, str] | None = None) -> Compiled:
    """As an attempt finds it."""
    return with_secrets_apart(
        compiled(of, name, secrets=secrets), compiled(of, name, secrets=Masked(frozenset({"KEY"})))
    )


def test_config_is_rendered_with_defaults_below_and_system_variables_above() -> None:
    found = compiled(bundle())
    assert found.environment == {
        "LOAD_METHOD": "APPEND",
        "TIMEOUT": "10",
        "PROJECT": "acme",
        "TABLE": "orders",
        "DEST": "bigquery://acme:orders",
        "DSTART": "2022-07-03T00:00:00Z",
        "DEND": "2022-07-05T00:00:00Z",
        "EXECUTION_TIME": "2022-07-06 01:02:03",
        "JOB_DESTINATION": "bigquery://acme:orders",
    }
    assert found.secrets == {"KEY": "s3cr3t"}


def test_a_hook_sees_the_tasks_config_and_secrets_made_from_it_stay_secrets() -> None:
    found = compiled(bundle(), "transporter")
    assert found.environment["SOURCE"] == "bigquery://acme:orders"
    assert found.secrets == {"PASS": "s3cr3t", "ALSO": "s3cr3t"}
    assert "TABLE" not in found.environment


HOOK_CONFIG = '{SOURCE: "{{ .TASK__DEST }}", PASS: "{{ .TASK__KEY }}", ALSO: "{{ .task.KEY }}"}'


def config(**values: str) -> str:
    """The job with these values in its task's config as well."""
    lines = "".join(f"\n    {key}: {json.dumps(value)}" for key, value in values.items())
    return JOB.replace("TABLE: orders", f"TABLE: orders{lines}")


def test_p8_only_what_a_template_reads_makes_a_value_secret() -> None:
    found = compiled(
        bundle(
            config(
                PLAIN="cat $JOB_DIR/in/.secret",
                AFTER="{{ .DSTART }} in/.secret",
                INDEXED='{{ index . "secret" "KEY" }}',
                BRACES='{{ printf "}}%s" .secret.KEY }}',
                COMMENT="{{/* .secret.KEY */}}x",
            )
        )
    )
    assert found.environment["PLAIN"] == "cat $JOB_DIR/in/.secret"
    assert found.environment["AFTER"] == "2022-07-03T00:00:00Z in/.secret"
    assert found.environment["COMMENT"] == "x"
    assert found.secrets == {"KEY": "s3cr3t", "INDEXED": "s3cr3t", "BRACES": "}}s3cr3t"}


def test_p8_a_hooks_value_is_secret_where_it_reads_a_secret_value_of_the_task() -> None:
    hook = '{A: "{{ .TASK__KEY }}", B: "TASK__KEY .task.KEY", C: "{{ .TASK__KEY_ID }}", D: "{{ .task.KEY_ID }}", '
    hook += 'E: "{{ index .task `KEY` }}", F: "{{ .task.TABLE }}"}'
    text = config(KEY_ID="7").replace(HOOK_CONFIG, hook)
    found = compiled(bundle(text), "transporter")
    assert found.secrets == {"A": "s3cr3t", "E": "s3cr3t"}
    assert {key: found.environment[key] for key in "BCDF"} == {
        "B": "TASK__KEY .task.KEY",
        "C": "7",
        "D": "7",
        "F": "orders",
    }


@pytest.mark.parametrize("name", sorted(OWN_VARIABLES))
def test_a_config_value_of_the_name_of_primes_own_variable_is_not_handed_over(name: str) -> None:
    for value in ("mine", "{{ .secret.KEY }}"):
        found = compiled(bundle(config(**{name: value})))
        assert name not in {**found.environment, **found.secrets}
    hook = bundle(config(**{name: "mine"}).replace("SOURCE: ", f'SOURCE: "{{{{ .TASK__{name} }}}}", WAS: '))
    assert compiled(hook, "transporter").environment["SOURCE"] == "mine"


@pytest.mark.parametrize("template", ["{{ ds }}", "{{ .ds }}"])
def test_an_airflow_macro_gets_its_equivalent(template: str) -> None:
    with pytest.raises(SpecError, match=r"use \{\{ \.START_DATE \}\}"):
        compiled(bundle(config(A=template)))


def test_a_variable_without_its_dot_gets_the_correct_spelling() -> None:
    with pytest.raises(SpecError, match=r"write \{\{ \.START_DATE \}\}"):
        compiled(bundle(config(A="{{ START_DATE }}")))


def test_what_a_template_lacks_is_told_with_the_nearest_name_and_what_mends_it() -> None:
    with pytest.raises(SpecError) as caught:
        compiled(bundle(config(A="{{ .DSTRT }}", B="{{ if .DSTART }}")))
    unknown, unfinished = caught.value.problems
    assert "; did you mean 'DSTART'?" in unknown.message
    assert "needs an {{ end }}" in unfinished.message


@pytest.mark.parametrize("value", ["a\0b", "x" * 131_072, '{{ printf "%c" 0 }}', "{{ .secret.KEY }}\0"])
def test_p11_what_no_program_can_be_given_is_told_with_its_key(value: str) -> None:
    with pytest.raises(SpecError) as caught:
        compiled(bundle(config(BIG=value)))
    (problem,) = caught.value.problems
    assert (problem.file, problem.key) == ("sample.replace/job.yaml", "task.config.BIG")
    assert problem.message.startswith("BIG: ")
    assert "s3cr3t" not in problem.message


def test_p11_an_environment_that_is_too_large_as_a_whole_is_told() -> None:
    with pytest.raises(SpecError) as caught:
        compiled(
            bundle(
                config(**dict.fromkeys("ABCDEFGHIJKLMN", "{{ .GLOBAL__big }}")),
                variables={"big": "x" * 120_000, "project": "p"},
            )
        )
    (problem,) = caught.value.problems
    assert problem.key == "task.config"
    assert "1680" in problem.message


def test_p11_labels_and_a_destination_that_no_program_can_be_given_are_told() -> None:
    labels = ", ".join(f"k{number}: {'v' * 60}" for number in range(2000))
    with pytest.raises(SpecError) as caught:
        compiled(bundle(JOB.replace("labels: {", f"labels: {{{labels}, ")))
    assert [problem.key for problem in caught.value.problems] == ["labels"]
    long = bundle().plugins["bq2bq"]
    of = bundle(plugins={**bundle().plugins, "bq2bq": replace(long, destination_urn_template="x" * 140_000)})
    with pytest.raises(SpecError) as caught:
        compiled(of)
    assert {problem.key for problem in caught.value.problems} == {"task.name", "task.config.DEST"}


@pytest.mark.parametrize(
    ("template", "destination"),
    [
        ("bigquery://<PROJECT>:<TABLE>", "bigquery://acme:orders"),
        ("bigquery://<PROJECT>:{{ .TABLE }}", "bigquery://acme:orders"),
        ("bigquery://<PROJECT>:<DATASET>", ""),
    ],
)
def test_a_destination_is_made_of_config_values_as_in_optimus(template: str, destination: str) -> None:
    known = bundle().plugins
    of = bundle(plugins={**known, "bq2bq": replace(known["bq2bq"], destination_urn_template=template)})
    assert compiled(of).environment["JOB_DESTINATION"] == destination


def test_p11_assets_that_cannot_lie_beside_the_plugins_are_told() -> None:
    with_asset = plugin(BQ2BQ + 'defaultassets: [{name: a, value: "x"}]')
    of = bundle(plugins={**bundle().plugins, "bq2bq": with_asset})
    with pytest.raises(SpecError) as caught:
        compiled(of, assets={"a/b": b"", ".env": b""})
    assert {problem.key for problem in caught.value.problems} == {"assets"}
    assert len(caught.value.problems) == 2


def test_version_3_has_dates_and_the_scheduled_time() -> None:
    text = JOB.replace("version: 2", "version: 3").replace(
        '{size: 48h, offset: "0", truncate_to: d}', "{size: 1d, shift_by: 1d}"
    )
    environment = compiled(bundle(text)).environment
    assert environment["EXECUTION_TIME"] == "2022-07-05 02:10:10"
    assert environment["START_DATE"] == "2022-07-05"
    assert environment["END_DATE"] == "2022-07-06"
    assert environment["SCHEDULE_TIME"] == "2022-07-05T02:10:10Z"
    assert environment["SCHEDULE_DATE"] == "2022-07-05"


def test_version_3_shows_its_window_on_the_clocks_of_its_location() -> None:
    """As Optimus does: custom.go makes the interval in the window's zone, and formats it there."""
    text = JOB.replace("version: 2", "version: 3").replace(
        '{size: 48h, offset: "0", truncate_to: d}', "{size: 1M, shift_by: -1d, truncate_to: M, location: Asia/Jakarta}"
    )
    found = compiled(bundle(text))
    assert (found.environment["START_DATE"], found.environment["END_DATE"]) == ("2022-05-31", "2022-06-30")
    assert found.environment["DSTART"] == "2022-05-31T00:00:00+07:00"
    assert found.environment["DEND"] == "2022-06-30T00:00:00+07:00"
    assert found.environment["SCHEDULE_TIME"] == "2022-07-05T02:10:10Z"
    assert found.window.start == datetime(2022, 5, 30, 17, tzinfo=UTC)


def test_masked_secrets_are_stars_and_an_unknown_one_is_an_error() -> None:
    assert compiled(bundle(), secrets=Masked(frozenset({"KEY"}))).secrets == {"KEY": "***"}
    assert compiled(bundle(), secrets=Masked()).secrets == {"KEY": "***"}
    with pytest.raises(SpecError) as caught:
        compiled(bundle(), secrets=Masked(frozenset({"OTHER"})))
    (problem,) = caught.value.problems
    assert problem.key == "task.config.KEY"
    assert "KEY" in problem.message


def test_masked_is_a_mapping() -> None:
    masked = Masked(frozenset({"A"}))
    assert (list(masked), len(masked), "A" in masked, "B" in masked, masked["A"]) == (["A"], 1, True, False, "***")
    assert (list(Masked()), len(Masked()), "B" in Masked()) == ([], 0, True)
    with pytest.raises(KeyError):
        _ = masked["B"]


def test_every_text_that_does_not_compile_is_named_at_once() -> None:
    text = JOB.replace("TABLE: orders", 'TABLE: "{{ .nowhere }}"\n    B: "{{ .GLOBAL__gone }}"')
    with pytest.raises(SpecError) as caught:
        compiled(bundle(text), assets={"query.sql": b"ok\n{{ .missing }}"})
    places = [(p.file, p.line, p.key) for p in caught.value.problems]
    assert places == [
        ("sample.replace/job.yaml", 1, "task.config.TABLE"),
        ("sample.replace/job.yaml", 1, "task.config.B"),
        ("query.sql", 2, "missing"),
    ]


def test_assets_are_rendered_templates_only_included_and_binaries_left() -> None:
    binary = base64.b64decode("/9j/4AAQ")
    found = compiled(
        bundle(),
        assets={
            "query.sql": b'select * from {{ .TASK__TABLE }} where {{ template "macros/where.tmpl" . }}\n',
            "macros/where.tmpl": b'd = "{{ .DSTART | Date }}"',
            "image.jpg": binary,
            "plain.txt": b"  plain \n",
        },
    )
    assert found.files["query.sql"] == b'select * from orders where d = "2022-07-03"\n'
    assert found.files["macros/where.tmpl"] == b'd = "{{ .DSTART | Date }}"'
    assert found.files["image.jpg"] == binary
    assert found.files["plain.txt"] == b"  plain \n"


@pytest.mark.parametrize(
    ("text", "rendered"),
    [
        ("orders\ncustomers\n", "orders\ncustomers\n"),
        ("{{ .TASK__TABLE }}\n", "orders\n"),
        ("{{ .TASK__TABLE }}", "orders"),
        ("{{ .TASK__TABLE }}\r\n\r\n", "orders\r\n\r\n"),
        ('{{ range list "1" "2" }}{{ . }}\n{{ end }}\n', "1\n2\n"),
        ("{{ define `a` }}{{ end }}\n\n#!/bin/sh\n", "#!/bin/sh\n"),
        ("{{ if false }}x{{ end }}\n", ""),
    ],
)
def test_an_asset_ends_as_its_file_does(text: str, rendered: str) -> None:
    assert compiled(bundle(), assets={"a": text.encode()}).files["a"] == rendered.encode()


@pytest.mark.parametrize("head", ["", "#!/bin/sh\r\n"])
def test_scripts_that_windows_has_saved_are_as_a_shell_reads_them(head: str) -> None:
    raw = f"\ufeff{head}set -e\r\necho {{{{ .TASK__TABLE }}}}\r\n".encode()
    path = "run" if head else "script.sh"
    assets = {path: raw, "list.txt": b"\xef\xbb\xbfa\r\n", "unix.sh": b"set -e\n"}
    files = compiled(bundle(), assets=assets).files
    assert files[path].decode() == f"{head}set -e\necho orders\n".replace("\r", "")
    assert files["list.txt"] == assets["list.txt"]
    assert [(problem.file, problem.severity) for problem in encoding_problems(assets, "n/j/job.yaml")] == [
        (f"n/j/assets/{path}", Severity.WARNING)
    ]


def test_load_method_replace_renders_the_query_once_a_day() -> None:
    text = JOB.replace("TABLE: orders", "TABLE: orders\n    LOAD_METHOD: REPLACE")
    found = compiled(bundle(text), assets={"query.sql": b"{{ .DSTART | Date }} {{ .DEND }}", "o.sql": b"{{ .DSTART }}"})
    assert found.files["query.sql"].decode() == BREAK_MARKER.join(
        ["2022-07-03 2022-07-04T00:00:00Z", "2022-07-04 2022-07-05T00:00:00Z"]
    )
    assert found.files["o.sql"] == b"2022-07-03T00:00:00Z"


def test_load_method_replace_shows_each_day_on_the_clocks_of_its_location() -> None:
    """As Go's time.Add: 24 hours later, at the offset of that time."""
    text = JOB.replace("TABLE: orders", "TABLE: orders\n    LOAD_METHOD: REPLACE").replace("version: 2", "version: 3")
    text = text.replace('{size: 48h, offset: "0", truncate_to: d}', "{size: 2d, location: Europe/Berlin}")
    parsed = bundle(text)
    found = compile_instance(
        parsed,
        parsed.job.task.name,
        scheduled_at=datetime(2024, 10, 28, 4, tzinfo=UTC),
        started_at=STARTED,
        secrets=Masked(),
        assets={"query.sql": b"{{ .DSTART }} {{ .DEND }}"},
    )
    assert found.files["query.sql"].decode().split(BREAK_MARKER) == [
        "2024-10-26T00:00:00+02:00 2024-10-27T00:00:00+02:00",
        "2024-10-27T00:00:00+02:00 2024-10-27T23:00:00+01:00",
        "2024-10-27T23:00:00+01:00 2024-10-28T23:00:00+01:00",
    ]


def test_load_method_replace_over_one_day_renders_once() -> None:
    text = JOB.replace("TABLE: orders", "TABLE: orders\n    LOAD_METHOD: REPLACE").replace("48h", "24h")
    assert compiled(bundle(text), assets={"query.sql": b"{{ .DSTART | Date }}"}).files["query.sql"] == b"2022-07-04"


@pytest.mark.no_cover  # measured, it takes three times as long
def test_p12_assets_that_may_include_each_other_cost_as_many_steps_as_there_are() -> None:
    found = compiled(bundle(), assets={f"{n}.sql": b"{{ .DSTART | Date }}" for n in range(2000)})
    assert found.files["1999.sql"] == b"2022-07-03"


def test_an_asset_that_is_no_template_is_told_once_where_it_is() -> None:
    assets = {"a.sql": b'{{ template "b.tmpl" }}', "b.tmpl": b"x\n{{ if }}", "c.sql": b"{{ .DEND"}
    with pytest.raises(SpecError) as error:
        compiled(bundle(), assets=assets)
    assert [(one.file, one.line) for one in error.value.problems] == [("b.tmpl", 2), ("c.sql", 1)]
    of = bundle(plugins={**bundle().plugins, "bq2bq": plugin(BQ2BQ + "defaultassets: [{name: q, value: '{{ .'}]")})
    with pytest.raises(SpecError) as error:
        compiled(of)
    assert [(one.file, one.key) for one in error.value.problems] == [("sample.replace/job.yaml", "task.name")]


def test_p12_templates_that_are_too_much_work_together_are_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(compiling, "STEPS_MAX", 3000)
    loop = b"{{ range 1000 }}{{ end }}"
    compiled(bundle(), assets={"0": loop})
    with pytest.raises(SpecError, match="more than 3000 steps") as error:
        compiled(bundle(), assets={str(n): loop for n in range(100)})
    assert len(error.value.problems) == 1


def test_p12_a_query_for_each_day_of_too_many_is_refused() -> None:
    text = JOB.replace("TABLE: orders", "TABLE: orders\n    LOAD_METHOD: REPLACE").replace("48h", "999999h")
    with pytest.raises(SpecError, match="41666 times are too much"):
        compiled(bundle(text), assets={"query.sql": b"x"})


def test_default_assets_of_the_plugin_fill_what_the_job_has_not() -> None:
    with_asset = plugin(BQ2BQ + 'defaultassets: [{name: query.sql, value: "select {{ .TASK__TABLE }}"}]')
    of = bundle(plugins={**bundle().plugins, "bq2bq": with_asset})
    assert compiled(of).files["query.sql"] == b"select orders"
    assert compiled(of, assets={"query.sql": b"own"}).files["query.sql"] == b"own"


def test_a_window_that_cannot_be_computed_is_said_with_its_key() -> None:
    of = bundle(preset=WindowSpec(size="nonsense"))
    with pytest.raises(SpecError) as caught:
        compiled(of)
    assert caught.value.problems[0].key == "task.window"


SCHEDULED = """
version: {version}
name: a.b
owner: me
schedule: {{start_date: 2022-01-01, interval: "0 2 * * *"}}
task: {{name: bq2bq, window: {{{window}}}}}
"""
TICK = datetime(2022, 7, 5, 2, tzinfo=UTC)


def test_a_job_of_version_3_without_a_window_covers_no_time() -> None:
    of = bundle(SCHEDULED.format(version=3, window=""))
    assert interval_of(of, TICK) == Interval(TICK, TICK)
    assert schedule_of(of.job).next(AT) == datetime(2022, 7, 6, 2, tzinfo=UTC)


@pytest.mark.parametrize("version", [1, 2, 3])
def test_the_preset_incremental_covers_the_time_since_the_previous_tick(version: int) -> None:
    spec = job(SCHEDULED.format(version=version, window='preset: "@Incremental"'))
    of = bundle(job=with_window_rules(spec), plugins={"bq2bq": plugin(BQ2BQ)})
    assert interval_of(of, TICK) == Interval(TICK - timedelta(days=1), TICK)


def test_a_job_of_version_3_that_was_stored_without_a_window_stays_incremental() -> None:
    of = bundle(SCHEDULED.format(version=3, window=""))
    stored = replace(of, job=replace(of.job, task=replace(of.job.task, window=None)))
    assert interval_of(stored, TICK) == Interval(TICK - timedelta(days=1), TICK)


def test_without_window_and_schedule_a_run_stands_for_no_data() -> None:
    of = bundle("version: 3\nname: a.b\nowner: me\ntask: {name: bq2bq}\n")
    assert interval_of(of, AT).start == interval_of(of, AT).end == AT
    with pytest.raises(ValueError, match=r"no schedule\.interval"):
        schedule_of(of.job)


def test_a_preset_is_the_window() -> None:
    text = "version: 3\nname: a.b\nowner: me\ntask: {name: bq2bq, window: {preset: yesterday}}\n"
    interval = interval_of(bundle(text, preset=WindowSpec(size="1d")), AT)
    assert (interval.start.day, interval.end.day) == (4, 5)


@pytest.mark.parametrize(
    ("version", "window", "offset"),
    [(2, "size: 24h", 0), (3, "size: 1d", 0), (3, "size: 1d, location: Asia/Jakarta", 7)],
)
def test_a_run_can_have_an_interval_of_its_own(version: int, window: str, offset: int) -> None:
    own = Interval(datetime(2022, 1, 1, tzinfo=UTC), datetime(2022, 3, 1, tzinfo=UTC))
    of = replace(bundle(SCHEDULED.format(version=version, window=window)), interval=own)
    found = interval_of(of, TICK)
    assert (found, found.start.utcoffset()) == (own, timedelta(hours=offset))
    assert interval_of(load_bundle(encode(of)), TICK) == found


def test_an_interval_of_its_own_must_exist_on_the_clock_of_the_location() -> None:
    own = Interval(datetime(2022, 1, 1, tzinfo=UTC), datetime(9999, 12, 31, 23, tzinfo=UTC))
    of = bundle(SCHEDULED.format(version=3, window="size: 1d, location: Asia/Jakarta"))
    with pytest.raises(ValueError, match="9999"):
        interval_of(replace(of, interval=own), TICK)


def test_a_request_can_only_change_assets_that_the_job_has() -> None:
    check_asset_names(["query.sql"], ["query.sql"])
    with pytest.raises(ValueError, match=r"did you mean 'query\.sql'"):
        check_asset_names(["query.sql"], ["qeury.sql"])


def test_instances_come_in_order_with_the_plugins_dependson() -> None:
    planned = plan(bundle())
    assert [(one.name, one.place, one.after) for one in planned] == [
        ("bq2bq", Place.TASK, ()),
        ("predator", Place.POST, ("bq2bq",)),
        ("transporter", Place.POST, ("bq2bq", "predator")),
    ]


def test_setup_comes_first_and_teardown_after_all_others_with_its_own_rule() -> None:
    text = (
        "version: 2\nname: a.b\nowner: me\ntask: {name: bq2bq, allow_failure: true, skip_exit_code: 99}\nhooks:\n"
        "  - {name: predator, hooktype: teardown}\n  - {name: transporter, trigger_rule: all_done}\n"
        "  - {name: shell, hooktype: setup, skip_exit_code: [1, 2]}\n"
    )
    planned = plan(bundle(text))
    assert [(one.name, one.place, one.after, one.rule) for one in planned] == [
        ("shell", Place.SETUP, (), TriggerRule.ALL_SUCCESS),
        ("bq2bq", Place.TASK, (), TriggerRule.ALL_SUCCESS),
        ("transporter", Place.POST, ("bq2bq",), TriggerRule.ALL_DONE),
        ("predator", Place.TEARDOWN, ("shell", "bq2bq", "transporter"), TriggerRule.ALL_DONE_SETUP_SUCCESS),
    ]
    assert [(one.allow_failure, one.skip_exit_codes) for one in planned][:2] == [(False, (1, 2)), (True, (99,))]


def test_a_hook_named_like_the_task_gets_a_name_of_its_own() -> None:
    text = "version: 2\nname: a.b\nowner: me\ntask: {name: shell}\nhooks: [{name: shell, hooktype: pre}]\n"
    planned = plan(bundle(text))
    assert [one.name for one in planned] == ["shell-hook", "shell"]
    assert planned[1].after == ("shell-hook",)
    assert instance_environment(bundle(text), "shell-hook", AT)["INSTANCE_NAME"] == "shell"


def test_hooks_with_the_same_plugin_have_names_of_their_own_and_all_wait_for_the_plugins_dependson() -> None:
    text = (
        "version: 2\nname: a.b\nowner: me\ntask: {name: shell}\nhooks:\n"
        "  - {name: shell, instance: create, hooktype: setup}\n  - {name: shell, instance: drop, hooktype: teardown}\n"
        "  - {name: transporter}\n  - {name: predator, instance: one}\n  - {name: predator, instance: two}\n"
    )
    found = bundle(text)
    assert [(one.name, one.plugin, one.after) for one in plan(found)] == [
        ("create", "shell", ()),
        ("shell", "shell", ()),
        ("one", "predator", ("shell",)),
        ("two", "predator", ("shell",)),
        ("transporter", "transporter", ("shell", "one", "two")),
        ("drop", "shell", ("create", "shell", "one", "two", "transporter")),
    ]
    assert spec_of(found.job, "two") is found.job.hooks[4]


def test_the_executor_is_the_jobs_then_the_plugins_then_the_projects_then_docker() -> None:
    text = "version: 2\nname: a.b\nowner: me\ntask: {name: %s%s}\n"
    for executor, plugin_name, project, expected in [
        (", executor: mock", "shell", "x", "mock"),
        ("", "shell", "x", "process"),
        ("", "bq2bq", "x", "x"),
        ("", "bq2bq", "", "docker"),
    ]:
        assert plan(bundle(text % (plugin_name, executor), executor=project))[0].executor == expected


def test_hooks_that_wait_for_each_other_are_refused() -> None:
    circle = {"transporter": plugin(HOOK), "predator": plugin(PREDATOR + "dependson: [transporter]\n")}
    with pytest.raises(PluginError, match="cycle"):
        plan(bundle(plugins={**bundle().plugins, **circle}))


def test_the_task_and_each_hook_are_found_by_the_names_of_their_instances() -> None:
    assert spec_of(job(JOB), "predator").name == "predator"
    with pytest.raises(KeyError):
        spec_of(job(JOB), "nothing")


def test_an_unknown_plugin_is_said_with_what_to_do() -> None:
    with pytest.raises(PluginError, match="prime plugin apply"):
        used_plugins(job(JOB), {})


def test_the_bundle_comes_back_from_its_blob() -> None:
    of = bundle(assets={"a": "0" * 64}, preset=WindowSpec(size="1d"))
    assert load_bundle(bundles.encode(of)) == of
    assert bundles.encode(of) == bundles.encode(load_bundle(bundles.encode(of)))


def test_the_image_of_a_project_is_for_tasks_with_packages_that_name_none() -> None:
    spec = job("version: 3\nname: load\nowner: o\ntask: {name: python}\n")
    variables = {"PRIME_TASK_IMAGE": "built:1"}
    of = bundle(job=spec, plugins=used_plugins(spec, shipped()), variables=variables)
    assert launch(of, "python", {}, "docker").image == "built:1"
    copied = job("version: 3\nname: load\nowner: o\ntask: {name: script}\n")
    for original in shipped().values():
        own = {"default": replace(original.version(), image="own", tag="3")}
        for versions, image in ((original.versions, "built:1"), (own, "own:3")):
            plugins = {"script": replace(original, name="script", versions=versions)}
            assert launch(replace(of, job=copied, plugins=plugins), "script", {}, "docker").image == image
        newer = ("lib/", "programs/dbt/incremental.py")
        of_release = {path: one for path, one in original.programs.items() if not path.startswith(newer)}
        plugins = {"script": replace(original, name="script", programs=of_release)}
        assert launch(replace(of, job=copied, plugins=plugins), "script", {}, "docker").image == original.image()
    assert launch(of, "python", {"IMAGE": "own:2"}, "docker").image == "own:2"
    assert launch(replace(of, variables={}), "python", {}, "docker").image == shipped()["python"].image()
    assert launch(bundle(variables=variables), "bq2bq", {}, "docker").image == "example/bq2bq:1"


def test_what_is_executed_by_each_kind_of_executor() -> None:
    of = bundle()
    docker = launch(of, "bq2bq", {}, "docker")
    assert (docker.image, docker.entrypoint, docker.argv) == (
        "example/bq2bq:1",
        ("/bin/bash", "-c", "python3 /opt/bq2bq/main.py"),
        (),
    )
    process = launch(of, "bq2bq", {}, "process")
    assert (process.image, process.argv) == ("", ("/bin/bash", "-c", "python3 /opt/bq2bq/main.py"))
    plain = plugin("version: 1\nname: plain\nplugin_versions: {default: {image: i, tag: t}}\n")
    bare = bundle(plugins={**of.plugins, "bq2bq": plain})
    assert launch(bare, "bq2bq", {}, "docker").entrypoint is None
    with pytest.raises(PluginError, match="nothing to run"):
        launch(bare, "bq2bq", {}, "process")


SCRIPT = "version: 2\nname: a.b\nowner: me\ntask: {name: NAME, config: {IMAGE: i, KEY: VALUE}}\n"


def script(name: str, key: str, value: str) -> Bundle:
    text = SCRIPT.replace("NAME", name).replace("KEY", key).replace("VALUE", json.dumps(value))
    return bundle(text, plugins=dict(BUILTIN))


EVERYTHING = "{{ range $name, $value := . }}{{ $name }}={{ toJson $value }} {{ end }}"


@pytest.mark.parametrize(
    "value",
    ["login {{ .secret.KEY }}", "echo '{{ toJson . }}'", EVERYTHING, "{{ with $ }}'{{ toJson .secret }}'{{ end }}"],
)
@pytest.mark.parametrize(
    ("name", "key", "executor"),
    [("shell", "SCRIPT", "process"), ("shell", "SCRIPT", "docker"), ("container", "COMMAND", "docker")],
)
def test_p8_a_script_made_with_a_secret_is_no_argument_of_a_shell(
    name: str, key: str, executor: str, value: str
) -> None:
    of = script(name, key, value)
    found = apart(of, name)
    assert found.secrets.keys() == {key}
    assert "s3cr3t" in found.secrets[key]
    assert "s3cr3t" not in str(found.environment)
    if name == "shell" and executor == "docker":
        of = replace(of, plugins={"shell": replace(BUILTIN["shell"], versions=BUILTIN_WITH_IMAGE)})
    config = {**found.environment, **found.secrets, "IMAGE": "i"}
    made = launch(of, name, config, executor, found.secrets)
    assert (made.argv or made.entrypoint)[-1] == f'eval "${key}"'
    assert "s3cr3t" not in str(made)


def test_p8_a_script_made_with_a_destination_that_holds_a_secret_is_no_argument_either() -> None:
    of = script("shell", "SCRIPT", "load {{ .JOB_DESTINATION }}")
    of = replace(
        of, job=replace(of.job, task=replace(of.job.task, config={**of.job.task.config, "AT": "{{ .secret.KEY }}"}))
    )
    of = replace(of, plugins={"shell": replace(BUILTIN["shell"], destination_urn_template="db://{{ .AT }}")})
    assert apart(of, "shell").secrets.keys() == {"SCRIPT", "AT", "JOB_DESTINATION"}


def test_a_script_that_asks_for_a_secret_and_does_not_hold_it_runs_as_ever() -> None:
    of = script("container", "COMMAND", "{{ if .secret.KEY }}exec server{{ end }}")
    found = apart(of, "container")
    assert found.secrets == {}
    made = launch(of, "container", found.environment, "docker", found.secrets)
    assert made.entrypoint == ("/bin/sh", "-ec", 'exec /bin/sh -ec "$COMMAND"')


@pytest.mark.parametrize("value", ["echo .secret.KEY", "echo {{ .DSTART }}"])
def test_a_script_without_a_secret_is_an_argument_of_its_shell(value: str) -> None:
    of = script("shell", "SCRIPT", value)
    config = compiled(of, "shell").environment
    assert launch(of, "shell", config, "process").argv[-1] == config["SCRIPT"]


@pytest.mark.parametrize("value", ["echo .secret.KEY", "echo {{ .DSTART }}", "{{/* .secret.KEY */}} "])
def test_a_container_command_without_a_secret_runs_in_a_shell_that_stops_at_failures(value: str) -> None:
    of = script("container", "COMMAND", value)
    entrypoint = ("/bin/sh", "-ec", 'exec /bin/sh -ec "$COMMAND"')
    made = launch(of, "container", compiled(of, "container").environment, "docker")
    assert made.entrypoint == (entrypoint if "*/" not in value else None)


SCRIPTS = {
    "exit 7": "",
    "echo a; false": "",
    'echo "it\'s $0 $# $A"; (exit 3)': "",
    "set -e\nfalse\necho never": "",
    "trap 'echo bye' EXIT\nkill -TERM $$\n": "",
    "echo 'open": "",
    "cat <<END\n$A\nEND\nexec sh -c 'exit 9'": "",
    "cat": "input",
    "# nothing": "",
}


@pytest.mark.parametrize("text", SCRIPTS)
def test_a_script_made_with_a_secret_ends_and_says_the_same_as_any_other(tmp_path: Path, text: str) -> None:
    (tmp_path / "in").mkdir()
    results = []
    for value in (text, f"{text}{{{{ .secret.KEY }}}}"):
        of = script("shell", "SCRIPT", value)
        found = apart(of, "shell", {"KEY": ""})
        assert bool(found.secrets) is ("KEY" in value)
        made = launch(of, "shell", {**found.environment, **found.secrets}, "process", found.secrets)
        environment = {
            "PATH": os.environ["PATH"],
            "JOB_DIR": str(tmp_path),
            "A": "x y",
            **found.environment,
            **found.secrets,
        }
        done = subprocess.run(
            made.argv, env=environment, input=SCRIPTS[text].encode(), capture_output=True, check=False
        )
        results.append((done.returncode, done.stdout))
    assert results[0] == results[1]


def test_p8_the_arguments_of_a_running_script_do_not_show_its_secret(tmp_path: Path) -> None:
    (tmp_path / "in").mkdir()
    of = script("shell", "SCRIPT", "echo begun; read line; echo {{ .secret.KEY }} $line")
    found = apart(of, "shell")
    made = launch(of, "shell", {**found.environment, **found.secrets}, "process", found.secrets)
    environment = {"PATH": os.environ["PATH"], "JOB_DIR": str(tmp_path), **found.environment, **found.secrets}
    with subprocess.Popen(made.argv, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as task:
        assert task.stdout is not None
        assert task.stdout.readline() == "begun\n"
        arguments = Path(f"/proc/{task.pid}/cmdline").read_text()
        children = Path(f"/proc/{task.pid}/task/{task.pid}/children").read_text().split()
        assert "s3cr3t" not in arguments + "".join(Path(f"/proc/{one}/cmdline").read_text() for one in children)
        assert task.communicate("seen\n")[0] == "s3cr3t seen\n"


def test_what_a_task_is_told_of_itself() -> None:
    environment = instance_environment(bundle(), "transporter", AT)
    labels = environment.pop("JOB_LABELS")
    assert environment == {
        "JOB_NAME": "sample.replace",
        "PROJECT": "p",
        "NAMESPACE": "n",
        "PRIME_JOB": "sample.replace",
        "PRIME_PROJECT": "p",
        "PRIME_NAMESPACE": "n",
        "INSTANCE_TYPE": "hook",
        "INSTANCE_NAME": "transporter",
        "SCHEDULED_AT": "2022-07-05T02:10:10Z",
    }
    assert labels.startswith("project=p,namespace=n,job_name=sample-replace,job_id=")
    assert labels.endswith(",orchestrator=optimus-prime")


def test_labels_of_the_config_come_first_and_those_of_the_job_replace_none() -> None:
    of = bundle(config(JOB_LABELS="team=sales").replace("labels: {", "labels: {project: mine, "))
    labels = compiled(of).environment["JOB_LABELS"].split(",")
    assert (labels[:2], labels[-1]) == (["team=sales", "project=p"], "orchestrator=optimus-prime")
    assert "project=mine" not in labels


def test_long_labels_keep_their_end() -> None:
    labels = dict(pair.split("=") for pair in job_labels(bundle(project="x" * 70 + "end")).split(","))
    assert len(labels["project"]) == 63
    assert labels["project"].startswith("__x")
    assert labels["project"].endswith("end")


@pytest.mark.parametrize(
    ("text", "amount"),
    [("", None), ("250m", 0.25), ("1.5", 1.5), ("2", 2.0)],
)
def test_cores(text: str, amount: float | None) -> None:
    assert cores(text) == amount


@pytest.mark.parametrize(
    ("text", "amount"),
    [("", None), ("1000", 1000), ("1k", 1000), ("2M", 2_000_000), ("512Mi", 512 * 2**20), ("1.5Gi", 3 * 2**29)],
)
def test_size_bytes(text: str, amount: int | None) -> None:
    assert size_bytes(text) == amount


def test_an_unknown_unit_is_refused() -> None:
    with pytest.raises(ValueError, match="512Mi"):
        size_bytes("5iM")


def test_variables_have_their_names_in_upper_case_too_and_the_exact_one_wins() -> None:
    found = variables_of({"host": "a", "Port": "1"}, {"HOST": "b"}, {"PORT": "2", "port": "3"}, {})
    assert found == {"host": "a", "HOST": "b", "Port": "1", "PORT": "2", "port": "3"}


def test_config_and_variables_of_project_and_namespace_are_one_and_the_nearest_wins() -> None:
    found = variables_of(
        {"a": "project config", "b": "project config", "c": "project config", "d": "project config"},
        {"b": "namespace config", "c": "namespace config", "d": "namespace config"},
        {"c": "project variable", "d": "project variable"},
        {"d": "namespace variable"},
    )
    assert found == {
        "a": "project config",
        "b": "namespace config",
        "c": "project variable",
        "d": "namespace variable",
        "A": "project config",
        "B": "namespace config",
        "C": "project variable",
        "D": "namespace variable",
    }


WITH_PARAMS = """version: 2
name: a.b
owner: me
task: {name: shell, config: {SCRIPT: '{{ .params.word }} {{ .params.n }}'}}
params: {word: {}, n: {type: integer, default: 3}}
"""


def test_a_text_that_needs_a_param_without_a_value_is_judged_when_there_is_one() -> None:
    made = replace(bundle(WITH_PARAMS), params={"n": 3})
    tried = try_bundle(made, at=AT, secrets=Masked(), assets={}, executor=lambda planned: planned.executor)
    assert tried.problems == ()
    with pytest.raises(SpecError, match="word"):
        compile_instance(made, "shell", scheduled_at=AT, started_at=AT, secrets=Masked(), assets={})
    made = replace(made, params={"n": 3, "word": "w"})
    compiled = compile_instance(made, "shell", scheduled_at=AT, started_at=AT, secrets=Masked(), assets={})
    assert (compiled.environment["SCRIPT"], compiled.params) == ("w 3", {"n": 3, "word": "w"})


def test_a_param_has_its_type_in_templates() -> None:
    script = (
        "{{ .params.n }} {{ if gt .params.n 3 }}many{{ end }} {{ .params.x }} {{ if gt .params.x 0.5 }}more{{ end }}"
    )
    text = WITH_PARAMS.replace("{{ .params.word }} {{ .params.n }}", script).replace("word: {}", "x: {type: number}")
    made = replace(bundle(text), params={"n": 10_000_000, "x": 1.5})
    compiled = compile_instance(made, "shell", scheduled_at=AT, started_at=AT, secrets=Masked(), assets={})
    assert compiled.environment["SCRIPT"] == "10000000 many 1.5 more"


def test_what_is_wrong_with_a_text_that_needs_no_open_param_is_told() -> None:
    text = WITH_PARAMS.replace("{{ .params.word }} {{ .params.n }}", "{{ .params.m }} {{ .params.n }}")
    made = replace(bundle(text), params={"n": 3})
    tried = try_bundle(made, at=AT, secrets=Masked(), assets={}, executor=None)
    assert [one.key for one in tried.problems] == ["task.config.SCRIPT"]


def test_an_asset_that_includes_what_needs_an_open_param_waits_for_it_too() -> None:
    made = replace(bundle(WITH_PARAMS), params={})
    assets = {"a.sql": b'{{ template "p.tmpl" . }}', "p.tmpl": b"{{ .params.word }}"}
    assert try_bundle(made, at=AT, secrets=Masked(), assets=assets, executor=None).problems == ()
