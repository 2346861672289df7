"""Partitioned jobs: their keys, their members' specs and secrets, and the warnings about their SQL."""

from __future__ import annotations

import json

import pytest

from agent.jobspec.bundle import Bundle, used_plugins
from agent.jobspec.checks.dry_run import try_bundle
from agent.jobspec.checks.job_checks import check_job
from agent.jobspec.checks.partition_sql import partition_sql_problems
from agent.jobspec.errors import SecretsNeeded
from agent.jobspec.files.job import dump_job, parse_job
from agent.jobspec.job_blob import JobBlob, member_blob
from agent.jobspec.partitions import (
    dependency_problem,
    family_of,
    file_name_warning,
    folded,
    has_file_extension,
    inputs_of,
    key_problem,
    loosely_folded,
    member_spec,
    split_member,
    with_members,
)
from agent.jobspec.python_calls import call_file, jobs_read_by_tick
from agent.jobspec.render.compile import compile_instance
from agent.jobspec.render.launch import instance_environment
from agent.jobspec.template_lookups import Masked
from agent.plugins import shipped
from prime._contract import CALL, call_text
from tests.jobspec.specs import AT, job


def text_of(script="true", **keys):
    task = {"name": "shell", "config": {"SCRIPT": script}}
    return json.dumps({"version": 3, "name": "load", "owner": "me", "partitions": "customers", "task": task} | keys)


def bundle_of(spec):
    return Bundle(job=spec, project="p", namespace="n", plugins=used_plugins(spec, shipped()))


def rendered(script, secrets):
    member = bundle_of(member_spec(job(text_of(script)), "acme.com"))
    return compile_instance(member, "shell", scheduled_at=AT, started_at=AT, secrets=secrets, assets={})


def trial_of(spec):
    return try_bundle(bundle_of(spec), at=AT, secrets=Masked(frozenset()), assets={}, executor=None)


def test_keys_are_ascii_words_with_single_separators():
    assert not any(map(key_problem, ["42", "en_US", "acme.com", "0b9d-41f2", "a" * 64]))
    assert all(map(key_problem, ["", "New York", "a__b", "-a", "a.", "a/b", "é", "a\n", "*", "a" * 65]))


def test_yaml_keeps_keys_verbatim_and_a_dump_reads_back():
    family = job(text_of().replace('"customers"', "[007, no, 1.10]"))
    assert family.partitions == ("007", "no", "1.10")
    assert job(dump_job(family)) == family


@pytest.mark.parametrize(("own", "expected"), [(None, "regions"), (["eu"], ("eu",)), ("", None)])
def test_a_job_inherits_replaces_or_clears_its_partitions(own, expected):
    parsed = parse_job(text_of(partitions=own), "job.yaml", [("this.yaml", "partitions: regions")])
    assert (parsed.job.partitions or None) == expected


@pytest.mark.parametrize(
    ("keys", "place"),
    [
        ({"partitions": []}, "partitions"),
        ({"partitions": list(range(1001))}, "partitions"),
        ({"partitions": "eu, us"}, "partitions"),
        ({"partitions": ["eu", "New York"]}, "partitions[1]"),
        ({"partitions": ["en_US", "en-us"]}, "partitions[1]"),
        ({"name": "a" * 156}, "partitions"),
        ({"params": {"partition": {"default": "a"}}}, "partitions"),
        ({"inputs": ["partition"]}, "partitions"),
        ({"task": None, "steps": {"partition": {"task": "shell"}}}, "partitions"),
        ({"task": None, "steps": {"a": {"task": "airflow", "config": {"PRIME_AIRFLOW": "task a"}}}}, "partitions"),
        ({"trigger": {"webhook": {"secret": "HOOK"}}}, "partitions"),
    ],
)
def test_invalid_partitions_are_rejected_and_the_same_job_is_valid_without_them(keys, place):
    parsed = parse_job(text_of(**keys), "job.yaml")
    assert (parsed.job, [problem.key for problem in parsed.problems]) == (None, [place])
    assert not job(text_of(**keys | {"partitions": None})).partitions


def test_dbt_cannot_be_partitioned():
    assert [one.key for one in check_job(job(text_of(task={"name": "dbt"})), shipped(), "job.yaml")] == ["partitions"]


def test_only_a_member_gets_a_key():
    member = member_blob(JobBlob(job(text_of(name="eu.load"))), "acme.com").job
    assert (member.name, family_of(member)) == ("eu.load.acme.com", "eu.load")
    assert split_member(member.name, {"eu.load"}) == ("eu.load", "acme.com")
    assert instance_environment(bundle_of(member), "shell", AT)["PRIME_PARTITION"] == "acme.com"
    assert rendered("{{ .partition }}", {}).environment["SCRIPT"] == "acme.com"
    plain = job(text_of("{{ .partition }}", partitions=None))
    assert "PRIME_PARTITION" not in instance_environment(bundle_of(plain), "shell", AT)
    assert [problem.key for problem in trial_of(plain).problems] == ["task.config.SCRIPT"]


def test_a_member_reads_only_its_own_partition_secrets():
    others = {"TOKEN": "shared", "TOKEN__GLOBEX": "globex", "TOKEN__X_ACME_COM": "similar"}
    script = "{{ .partition_secret.TOKEN }} {{ len .partition_secret }} {{ toJson .partition_secret | print }}"
    assert rendered(script, others | {"TOKEN__ACME_COM": "own"}).secrets == {"SCRIPT": 'own 1 {"TOKEN":"own"}'}
    with pytest.raises(SecretsNeeded) as raised:
        rendered(script, others)
    assert [problem.name for problem in raised.value.problems] == ["TOKEN__ACME_COM"]


def test_a_dry_run_reports_missing_shared_secrets_but_not_those_of_a_key():
    request = {"http": {"name": "ready", "url": "https://example.com/{{ .partition_secret.PATH }}"}}
    family = job(text_of("{{ .partition_secret.TOKEN }} {{ .secret.URL }}", dependencies=[request]))
    for trial in map(trial_of, (family, member_spec(family, "acme"))):
        assert (trial.problems, [problem.name for problem in trial.missing]) == ((), ["URL"])
    assert rendered("{{ .partition_secret.TOKEN }}", Masked()).secrets == {"SCRIPT": "***"}


def test_a_function_receives_its_key_and_secret():
    call = call_text("m:f", "", [('"partition"', '{"partition": true}'), ('"token"', '{"partition_secret": "TOKEN"}')])
    arguments = json.loads(call_file(call, member_spec(job(text_of()), "42"), {}, None))["arguments"]
    assert arguments == {"partition": {"value": "42"}, "token": {"secret": "TOKEN"}}


def test_members_replace_a_family_in_dependencies_and_inputs():
    task = {"name": "python", "config": {CALL: call_text("m:f", "", [('"raw"', '{"ticks": "raw"}')])}}
    family = job(
        text_of(task=task, schedule={"after": "raw"}, dependencies=[{"job": "rates"}], inputs=["rates", "raw"])
    )
    member = with_members(member_spec(family, "eu"), {"raw": ["raw.eu"]})
    assert (member.schedule.after, member.inputs) == ("raw.eu", ("rates", "raw.eu"))
    assert [dependency.job for dependency in member.dependencies] == ["rates", "raw.eu"]
    assert jobs_read_by_tick(member).intersection(member.inputs) == {"raw.eu"}


@pytest.mark.parametrize(
    ("own", "upstream", "after", "is_valid"),
    [
        (None, "customers", "", True),
        (None, "customers", "raw", False),
        ("customers", "customers", "raw", True),
        ("customers", "regions", "", False),
        (["eu"], "regions", "", False),
        (["eu"], ("eu", "us"), "", True),
        (["eu", "us"], ("eu",), "", False),
    ],
)
def test_a_declared_dependency_needs_matching_keys(own, upstream, after, is_valid):
    downstream = job(text_of(partitions=own, schedule={"after": after}))
    assert (dependency_problem(downstream, "raw", upstream) is None) is is_valid


@pytest.mark.parametrize(
    ("statement", "warns"),
    [
        ("DELETE FROM totals WHERE day = '{{ .START_DATE }}'", True),
        ("TRUNCATE TABLE totals -- for {{ .partition }}", True),
        ("INSERT INTO totals SELECT sum(cents) FROM Raw.Orders", True),
        ("DELETE FROM totals WHERE id = {{ .partition }}", True),
        ("INSERT INTO totals VALUES ({{ .partition }}, 1)", True),
        ("DELETE FROM totals WHERE note = ';--' AND id = {{ sqlQuote .partition }}", False),
        ("SELECT * FROM raw.orders WHERE id = '{{ .partition }}'", False),
        ("DROP TABLE IF EXISTS totals_{{ .partition }}", False),
        ("SELECT * FROM rates, {{ .partition }}.orders", False),
        ("CREATE TEMP TABLE today AS SELECT * FROM rates; DROP TABLE today", False),
    ],
)
def test_sql_that_touches_the_rows_of_other_keys_gets_a_warning(statement, warns):
    family = job(text_of(task=None, steps={"a": {"task": "shell"}, "b": {"task": "sql"}}))
    assets = {"query.sql": f"SELECT '{{{{ .partition }}}}'; /* two\nlines */\n{statement};".encode()}
    warnings = partition_sql_problems(bundle_of(family), assets, {"sql://p/raw.orders"})
    assert [(warning.file, warning.line) for warning in warnings] == [("query.sql", 3)] * warns


def test_members_supply_the_input_of_their_family():
    total = job(text_of(partitions=None, inputs=["raw", "rates", "rates.eu"]))
    assert inputs_of(total, ["raw.acme.com", "rates.eu", "other"]) == {"raw", "rates.eu", "other"}


@pytest.mark.parametrize("typed", ["New-York", "new.york", "new  york", "\ufeffnew_york\r\n"])
def test_a_mistyped_key_folds_like_the_real_one(typed):
    assert loosely_folded(typed) == folded("new-york")


def test_only_the_usual_extensions_of_exports_mark_a_file_name():
    assert [has_file_extension(key) for key in ("customers.CSV", "acme.com")] == [True, False]
    assert "--file customers.csv" in file_name_warning("customers", "customers.csv")
