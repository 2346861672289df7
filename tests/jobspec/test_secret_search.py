"""Ordinary data is not mistaken for a secret, and credentials are found wherever they are."""

import json
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from agent.jobspec.bundle import Bundle
from agent.jobspec.files.job import parse_job
from agent.jobspec.render.declared_tables import is_written_by
from agent.jobspec.secret_search import SecretSearch, rejection, sought
from agent.jobspec.task_outputs import secret_in, tables_without_secrets
from tests.jobspec.searches import named

INSIDE = [
    *(("5432", text) for text in ("15432", "54321", "0.5432", "5432.10", "a5432b")),
    *(("5432", f"123e4567-{groups}-426614174000") for groups in ("5432-12d3-a456", "e89b-5432-a456", "e89b-12d3-5432")),
    *(("prod", text) for text in ("product", "reprod", "prod_orders")),
    ("reports", "myreports"),
]
ALONE = [
    *(("5432", text) for text in ("5432", "db:5432/shop", "1,5432,2", "port 5432.", "15432 5432", "db-5432-a")),
    *(("prod", text) for text in ("prod.orders", "a\nprod", "eu-prod")),
    ("-abc-", "x-abc-x"),
    ("postgres", "postgresql"),
]


def found(search: SecretSearch, text: str) -> set[str]:
    """Return what the search finds in a value, in a file and in JSON that is too large to parse."""
    files = (text.encode(), json.dumps(text).encode())
    return {secret_in([text], search), *(search.in_bytes(data, 0, len(data)) for data in files)}


@pytest.mark.parametrize(("secret", "text"), INSIDE)
def test_a_short_setting_does_not_match_inside_a_word_number_or_uuid(secret: str, text: str) -> None:
    assert found(named(SETTING=secret), text) == {""}


@pytest.mark.parametrize("name", ["DB_PASSWORD", "pw", "API_TOKEN", "KEY", "CLIENT_SECRET", "PIN", "BASIC_AUTH"])
def test_a_short_credential_matches_anywhere(name: str) -> None:
    assert all(found(named(**{name: secret}), text) == {name} for secret, text in INSIDE)


@pytest.mark.parametrize(("secret", "text"), ALONE)
def test_other_matches_count(secret: str, text: str) -> None:
    assert found(named(SETTING=secret), text) == {"SETTING"}


def test_a_config_value_follows_the_rule_of_its_secret_unless_it_is_derived() -> None:
    search = SecretSearch(tuple(sought({"DB_PORT": "5432\n"}, {"PRIME_SECRET_db_port": "5432", "ENCODED": "NTQz"})))
    assert secret_in(15432, search) == ""
    assert "ENCODED" in secret_in("xNTQzx", search)


def test_a_declared_table_keeps_its_row_count() -> None:
    text = """\
version: 3
name: load
owner: me
schedule: {interval: "@daily", start_date: "2026-01-01"}
task: {name: shell, window: {size: 1d}}
reads: [analytics.in]
writes: [Analytics.Orders, analytics.b]
"""
    parsed = parse_job(text, "job.yaml")
    assert parsed.job is not None, parsed.problems
    bundle = Bundle(job=parsed.job, project="p", namespace="n", plugins={})
    search = replace(named(DB_USER="analytics"), is_declared=is_written_by(bundle, datetime(2026, 3, 8, tzinfo=UTC)))
    plain = {"rows": 0, "columns": [{"name": "id"}]}
    telling = {"rows": 0, "columns": [{"name": "analytics"}]}
    tables = {
        "analytics.orders": plain,
        "analytics.b": telling,
        "analytics.in": plain,
        "raw.c": plain,
        "d": "analytics",
    }
    assert tables_without_secrets(tables, search) == {
        "analytics.orders": plain,
        "analytics.b": {"rows": 0},
        "raw.c": plain,
    }


def test_a_piece_of_a_file_is_read_with_enough_context_to_tell_a_word() -> None:
    search = named(PORT="5432")
    for data, name in ((b"db:5432/shop and more", "PORT"), (b"db:54321/shop and more", "")):
        assert search.in_bytes(data[: 4 + search.reach], 0, 4) == name


def test_a_rejection_names_the_secret_and_how_to_make_it_a_setting() -> None:
    assert "DB_PORT" in rejection("DB_PORT")
    assert "`variables`" in rejection("DB_PORT")
