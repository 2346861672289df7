"""What the driver of an `sql` task means for its tables and its attempts."""

from __future__ import annotations

import json
from datetime import UTC, datetime

import pytest

from agent.jobspec.bundle import Bundle
from agent.jobspec.checks.job_checks import check_job
from agent.jobspec.files.job import parse_job
from agent.jobspec.files.project import BIGQUERY_PROJECT, wrong_settings
from agent.jobspec.render.launch import attempt_environment
from agent.jobspec.render.resources import Resources, tried_resources
from agent.jobspec.template_lookups import Masked
from agent.plugins import shipped
from prime._contract import ALLOW

AT = datetime(2026, 3, 2, tzinfo=UTC)
HIDDEN = "# yesterday's orders\nselect * from raw.orders # don't count refunds\n"
SECRET = "{{ .secret.URL }}"


def bundled(config: dict[str, str], more: str = "", project: str = "") -> Bundle:
    task = {"name": "sql", "window": {"size": "1d"}, "config": config}
    text = f"version: 3\nname: job\nowner: o\ntask: {json.dumps(task)}\n{more}"
    parsed = parse_job(text, "job.yaml")
    job = parsed.job
    assert job is not None, parsed.problems
    variables = {BIGQUERY_PROJECT: project} if project else {}
    return Bundle(job=job, project="p", namespace="n", plugins={"sql": shipped()["sql"]}, variables=variables)


def resources(query: str, config: dict[str, str], project: str = "") -> Resources:
    found = tried_resources(bundled(config, project=project), AT, Masked(), {"query.sql": query.encode()})
    assert found is not None
    return found


@pytest.mark.parametrize(
    ("query", "config", "dialect"),
    [
        (HIDDEN, {"URL": "bigquery://shop"}, "bigquery"),
        (HIDDEN, {"URL": SECRET, "PACKAGES": "sqlalchemy-bigquery"}, "bigquery"),
        (HIDDEN, {"URL": "mariadb+pymysql://db/shop"}, "mysql"),
        (HIDDEN, {"URL": "bigquery://shop", "DIALECT": "bigquery"}, ""),
        (HIDDEN, {"URL": "duckdb:///:memory:", "PACKAGES": "sqlalchemy-bigquery"}, ""),
        ("select * from Raw.Orders", {"URL": "snowflake://etl@shop"}, ""),
    ],
)
def test_a_missing_dialect_is_reported_only_if_it_hides_a_table(
    query: str, config: dict[str, str], dialect: str
) -> None:
    cures = [problem.message.rpartition("; ")[2] for problem in resources(query, config).problems]
    assert cures == ([f"add `DIALECT: {dialect}`"] if dialect else [])


@pytest.mark.parametrize(("url", "project"), [("bigquery://other?location=EU", "other"), (SECRET, "my-shop")])
def test_the_setting_adds_the_names_of_bq2bq(url: str, project: str) -> None:
    query, config = "select * from `a-b.raw.x`, raw.y, z", {"URL": url, "DIALECT": "bigquery", "TABLE": "mart.t"}
    before, after = resources(query, config), resources(query, config, "my-shop")
    added = {read.name for read in set(after.reads) ^ set(before.reads)}
    assert added == {"bigquery://a-b:raw.x", f"bigquery://{project}:raw.y"}
    assert after.destinations == (f"bigquery://{project}:mart.t", "sql://p/mart.t")
    assert after.destination == before.destination


def test_the_setting_leaves_other_databases_alone_and_must_name_a_project() -> None:
    config = {"URL": "postgresql://db/shop", "TABLE": "mart.t"}
    assert resources("select * from raw.y", config, "my-shop") == resources("select * from raw.y", config)
    assert [bool(wrong_settings({BIGQUERY_PROJECT: one})) for one in ("my-shop", "", "a b")] == [False, True, True]


@pytest.mark.parametrize(("more", "allowed"), [("", None), ("allow: [text_timestamps]", "text_timestamps")])
def test_a_task_is_told_which_checks_its_job_allows(more: str, allowed: str | None) -> None:
    assert attempt_environment(bundled({}, more), "sql", AT, "sql", {}).get(ALLOW) == allowed


@pytest.mark.parametrize(("value", "keys"), [("true", []), ("False", ["task.config.KEEP_PERCENT"])])
def test_keep_percent_cannot_be_false(value: str, keys: list[str]) -> None:
    problems = check_job(bundled({"KEEP_PERCENT": value}).job, shipped(), "job.yaml")
    assert [problem.key for problem in problems] == keys
