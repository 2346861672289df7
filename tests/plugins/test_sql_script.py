"""How the task `sql` splits a file into statements, and which parts of its URL it hides."""

from __future__ import annotations

import pytest

from agent.plugins.programs.reporting import WRONG_CONFIG, Failure, masked
from agent.plugins.programs.sql_script import check_ended, for_one_transaction, split
from agent.plugins.programs.sql_start import packages
from agent.plugins.programs.sql_url import parse_url


@pytest.mark.parametrize(
    ("backend", "statement"),
    [
        ("postgresql", "select ';', 'it''s;', \";\" -- ;'\n, 1 /* ; /* ' */ ; */ + 1"),
        ("postgresql", r"select 'a\', E'\';', e'a''\';'"),
        ("postgresql", r"select date'a\', 1 as a$b$, $1"),
        ("postgresql", "do $x$ begin perform $$;$$; commit; end $x$"),
        ("postgresql", "create rule r as on insert to t do (select 1; select 2)"),
        ("postgresql", "create function f() returns int begin atomic select case when true then 1 end; select 2; end"),
        ("postgresql", "create procedure p() begin atomic end"),
        ("postgresql", "select '{}'::jsonb #> '{a}', array[']']"),
        ("sqlite", "create temp trigger t after insert on a begin select case when 1 then 2 end; delete from b; end"),
        ("sqlite", "select [;'], `;` /* /* */"),
        ("mysql", "select 'a\\';', `;`, 1--1 # ;'\n"),
        ("mysql", "/*!40101 SET NAMES utf8 */"),
        ("snowflake", "execute immediate $$ begin select 1; end $$"),
    ],
)
def test_a_semicolon_inside_a_statement_does_not_end_it(backend: str, statement: str) -> None:
    found = split(f"-- first\r\n{statement};;\n/* next */ select 2\n", "q.sql", backend)
    assert [(one.line, one.text) for one in found] == [(2, statement), (3 + statement.count("\n"), "select 2\n")]


@pytest.mark.parametrize("rest", ["'open; select 2", "/* open; select 2", "$$ open; select 2"])
def test_a_text_without_an_end_is_sent_for_the_database_to_refuse(rest: str) -> None:
    assert [one.text for one in split(f"select 1; {rest}", "q.sql", "postgresql")] == ["select 1", rest]


@pytest.mark.parametrize(
    "script",
    [
        "select 1; commit; select 2",
        "select 1; /* now */ End",
        "begin; select 1",
        "begin; select 1; commit; begin; select 2; commit",
        "begin isolation level serializable; select 1; commit",
        "begin; select 1; commit and chain",
        "select 1; rollback",
        "select 1; prepare transaction 'a'",
    ],
)
def test_a_script_may_not_end_the_transaction(script: str) -> None:
    with pytest.raises(Failure) as refused:
        for_one_transaction(split(script, "q.sql", "postgresql"))
    assert refused.value.code == WRONG_CONFIG


def test_begin_and_commit_around_a_script_and_savepoints_in_it_are_possible() -> None:
    script = split("START TRANSACTION; savepoint a; rollback work to a; select 'commit'; COMMIT;", "q", "postgresql")
    assert [one.verb for one in for_one_transaction(script)] == ["SAVEPOINT", "ROLLBACK", "SELECT"]


def test_a_script_with_its_own_transactions_must_end_the_last_one() -> None:
    check_ended(split("begin; select 1; commit; vacuum", "q.sql", "postgresql"))
    with pytest.raises(Failure, match=r"^q\.sql:2:"):
        check_ended(split("begin; commit;\nbegin; select 1", "q.sql", "postgresql"))


@pytest.mark.parametrize(
    "url",
    [
        "postgresql://me:left%40right@db/sales",
        "postgresql://db/sales?sslmode=require&password=left%40right",
        "mssql+pyodbc:///?odbc_connect=UID%3Dme%3BPWD%3D%7Bleft%40right%7D%3BServer%3Ddb",
        "duckdb:///md:sales?motherduck_token=left%40right",
    ],
)
def test_a_password_is_masked_with_and_without_its_encoding(url: str) -> None:
    assert masked("me: left@right, left%40right", parse_url(url).secrets()) == "me: ***, ***"


@pytest.mark.parametrize(
    "url",
    [
        "postgresql://me:left@right@db/sales",
        "postgresql://me:left/right@db/sales",
        "mysql+pymysql://me:left?right@db/sales",
        "postgresql://me:leftright/sales",
        "postgresql:/me:leftright@db/sales",
        "me:left://right@db",
        "host=db password=leftright",
        "sqlite://me:leftright@db/sales",
    ],
)
def test_a_malformed_url_is_refused_without_being_quoted(url: str) -> None:
    with pytest.raises(Failure) as refused:
        parse_url(url)
    assert refused.value.code == WRONG_CONFIG
    assert "left" not in str(refused.value)
    assert "right" not in str(refused.value)


@pytest.mark.parametrize("url", ["sqlite:///a.db", "duckdb:///tmp/a.db", "duckdb://", "sqlite:///$NOT_SET/a.db"])
def test_an_embedded_database_that_would_vanish_is_refused(url: str) -> None:
    with pytest.raises(Failure):
        parse_url(url)


def test_the_path_of_an_embedded_database_can_have_variables(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("WORKSPACE", "/runs/7")
    assert parse_url("duckdb:///$WORKSPACE/my%20data.db?threads=1").path() == "/runs/7/my data.db"


def test_a_package_of_the_config_replaces_the_default_of_its_name() -> None:
    assert packages("duckdb", ["DuckDB==1.0.0"]) == ["pytz", "DuckDB==1.0.0"]
