"""How the task `sql` splits a file into statements, and which parts of its URL it hides."""

from __future__ import annotations

import threading

import pytest
import sqlglot

from agent.jobspec.template import render
from agent.plugins.programs.reporting import Failure, masked
from agent.plugins.programs.sql import script as sql_script
from agent.plugins.programs.sql.dialects import DIALECTS, OTHER, dialect_of
from agent.plugins.programs.sql.percent import DoubledPercent
from agent.plugins.programs.sql.start import packages
from agent.plugins.programs.sql.transaction import (
    Changes,
    check_ended,
    early_pragmas,
    for_one_transaction,
    rollback_warning,
)
from agent.plugins.programs.sql.url import parse_url
from prime._contract import WRONG_CONFIG


def split(text: str, file: str, backend: str) -> list[sql_script.Statement]:
    return sql_script.split(text, file, dialect_of(backend))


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
        (
            "mysql",
            "create definer = root@localhost procedure p() a: begin if x then begin end; end if; select 1; end a",
        ),
        ("mysql", "create procedure p() begin declare exit handler for sqlexception begin rollback; end; commit; end"),
        ("mysql", "create trigger t before insert on a for each row set new.begin = case when 1 then 2 end"),
        ("mysql", "begin not atomic repeat select 1; until 1 end repeat; case when 1 then select 2; end case; end"),
        ("mysql", "create view v as select event, begin from t"),
        ("bigquery", "select '''it's;'''"),
        ("snowflake", "execute immediate $$ begin select 1; end $$"),
        ("snowflake", "select 1 // it's; delete from t;\n, 2"),
        ("snowflake", "put file:///d/*.csv @stage/a//b"),
        ("snowflake", "copy into t from s3://bucket/days/*"),
        ("clickhouse", "select 1 // it's; drop table t;\n, 2"),
        ("duckdb", "select 7 // 2"),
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
    with pytest.raises(Failure):
        check_ended(split("begin; commit and chain; select 1", "q.sql", "postgresql"))


def test_settings_can_stand_outside_of_begin_and_commit() -> None:
    dump = "\\restrict a1\nset a = 1; select pg_catalog.set_config('b', '', false); begin; insert into t values (1); "
    dump += "commit; reset all;\n\\unrestrict a1\n"
    verbs = [one.verb for one in for_one_transaction(split(dump, "q", "postgresql"))]
    assert verbs == ["SET", "SELECT", "INSERT", "RESET"]


def test_the_end_of_a_block_that_prime_cannot_split_names_the_config() -> None:
    with pytest.raises(Failure, match="SPLIT"):
        for_one_transaction(split("begin\ninsert into t values (1);\nend;", "q", "snowflake"))


@pytest.mark.parametrize("end", ["//", "$$", ";;"])
def test_delimiter_sets_the_end_of_statements(end: str) -> None:
    trigger = "create trigger t before insert on a for each row if 1 then set @a = '//$$;;'; end if"
    script = (
        f"select 1;\ndelimiter {end}\ndrop trigger t; {trigger}{end}\nDELIMITER ;\nselect delimiter from b; select 3"
    )
    found = [(one.line, one.text) for one in split(script, "q", "mariadb")]
    assert found == [
        (1, "select 1"),
        (3, "drop trigger t"),
        (3, trigger),
        (5, "select delimiter from b"),
        (5, "select 3"),
    ]


def test_go_ends_a_batch_of_sql_server() -> None:
    script = "-- first\nselect 1 go; select '\ngo\n'\n go -- now\r\nGO\nselect 2"
    found = sql_script.batches(script, "q", dialect_of("mssql"))
    assert [one.text.strip() for one in found] == ["-- first\nselect 1 go; select '\ngo\n'", "select 2"]


@pytest.mark.parametrize(
    ("backend", "command"),
    [
        ("postgresql", "\\copy t from 'a.csv'"),
        ("postgresql", "COPY public.t (a) FROM stdin;\n1\n\\."),
        ("sqlite", ".import a.csv t"),
        ("mysql", "source other.sql"),
    ],
)
def test_a_command_of_a_client_is_refused_by_name(backend: str, command: str) -> None:
    with pytest.raises(Failure) as refused:
        split(f"drop table t;\n{command}", "q.sql", backend)
    assert str(refused.value).startswith(f"q.sql:2: {command.split()[0]} ")


def test_each_query_of_a_check_counts_although_scripts_are_not_split() -> None:
    def texts(script: str, backend: str) -> list[str]:
        return [one.text for one in sql_script.queries(script, "c.sql", dialect_of(backend))]

    assert texts("select 1; with a as (select 1) select 2", "bigquery") == ["select 1", "with a as (select 1) select 2"]
    assert texts("declare a int64; select a", "bigquery") == ["declare a int64; select a"]
    script = "declare a int;\nselect a;\nselect 2"
    assert texts(script, "mssql") == [script]
    assert texts(f"{script}; set a = 1; assert a = 1", "bigquery") == [
        "declare a int;\nselect a",
        "declare a int;\nselect 2",
        "declare a int;\nset a = 1;\nassert a = 1;\nSELECT 1 LIMIT 0",
    ]
    with pytest.raises(Failure, match=r"^c\.sql:4:"):
        texts(f"{script};\ncall more()", "bigquery")


def test_a_pragma_that_a_transaction_would_ignore_runs_before_it() -> None:
    def early(script: str) -> list[int]:
        return [one.line for one in early_pragmas(split(script, "q.sql", "sqlite"))]

    assert early("pragma user_version = 2;\npragma foreign_keys = on; delete from t; pragma foreign_keys = 0") == [2]
    assert early("delete from t; pragma foreign_keys = off; pragma foreign_keys; delete from u") == []


def left_after(script: str, backend: str) -> str:
    dialect = dialect_of(backend)
    changes = Changes(dialect, transaction=True)
    for statement in (sql_script.split if dialect.split else sql_script.batches)(script, "q", dialect):
        changes.begins(statement)
        changes.ended(statement)
    return changes.left("")


@pytest.mark.parametrize(
    ("backend", "statement", "left"),
    [
        ("postgresql", "truncate t", ""),
        ("postgresql", "copy t from 'a.csv'", ""),
        ("duckdb", "copy (select 1) to '/a.csv'", "files that q:2"),
        ("mysql", "create temporary table u (a int); analyze select 1", ""),
        ("redshift", "truncate t", "up to q:2 stay"),
        ("redshift", "call p()", "may stay"),
        ("snowflake", "truncate t; alter session set timezone = 'UTC'", ""),
        ("snowflake", "alter session set autocommit = true", "up to q:2 stay"),
        ("snowflake", "create temporary table u (a int)", "up to q:2 stay"),
        ("mssql", "truncate table t", ""),
        ("mssql", "select 1 commit", "may stay"),
        *((backend, "select 1", "changes stay") for backend in ("trino", "bigquery", "databricks", "clickhousedb")),
        ("oracle", "select 1", "may stay"),
    ],
)
def test_a_rollback_is_claimed_only_where_the_database_makes_it(backend: str, statement: str, left: str) -> None:
    found = left_after(f"delete from t;\n{statement}", backend)
    assert left in found
    assert bool(found) == bool(left)


@pytest.mark.parametrize(
    ("backend", "script", "checked", "warns"),
    [
        ("mysql", "set @a = 1; create table if not exists t (a int); delete from t", True, False),
        ("mysql", "truncate t; insert into t values (1)", False, True),
        ("mysql", "delete from t; analyze table t", False, False),
        ("mysql", "delete from t; analyze table t", True, True),
        ("trino", "insert into t values (1)", False, False),
        ("trino", "insert into t values (1)", True, True),
    ],
)
def test_a_load_that_cannot_be_undone_gets_a_warning(backend: str, script: str, *, checked: bool, warns: bool) -> None:
    assert bool(rollback_warning(split(script, "q", backend), dialect_of(backend), checked=checked)) == warns


def test_redshift_is_recognised_behind_the_driver_of_postgresql() -> None:
    assert parse_url("postgresql://me@a.b.eu-west-1.redshift.amazonaws.com:5439/dev").dialect.name == "Redshift"


def quoted(text: str, backend: str) -> str:
    (statement,) = split(render("select {{ sqlQuote .text }}", {"text": text}), "q", backend)
    return statement.text


@pytest.mark.parametrize("backend", [dialect.schemes[0] for dialect in DIALECTS if not dialect.tested])
@pytest.mark.parametrize("text", ["O'Brien", "a\\'); drop table t; --", "two\nlines $$ */ é\\"])
def test_another_parser_reads_a_quoted_text_as_one_value(backend: str, text: str) -> None:
    _select, value = sqlglot.tokenize(quoted(text, backend), {"mssql": "tsql"}.get(backend, backend))
    assert value.text == text


def test_what_a_server_removes_from_a_text_is_protected() -> None:
    assert quoted("a\\\nb", "mssql") == "select N'a\\\\\n\nb'"


def test_a_backslash_is_refused_for_an_unknown_database() -> None:
    assert dialect_of("firebird") is OTHER
    assert quoted("it's", "firebird") == "select 'it''s'"
    with pytest.raises(Failure, match=r"^q:1:"):
        quoted("a\\", "firebird")


@pytest.mark.parametrize("own", [r"U&'d!0061' UESCAPE '!'", r"U&'\D83D\DE00'", r"U&'a''\0041'", "'U&''a'"])
def test_other_strings_with_escapes_stay_as_they_are(own: str) -> None:
    assert split(f"select {own}", "q", "postgresql")[0].text == f"select {own}"


def test_arguments_for_the_driver_are_json_and_their_secrets_are_masked() -> None:
    url = parse_url("snowflake://me@a/db", '{"private_key_file": "key.p8", "private_key_file_pwd": "hidden"}')
    assert masked("key.p8, hidden", url.secrets()) == "key.p8, ***"
    with pytest.raises(Failure) as refused:
        parse_url("snowflake://me@a/db", "password: hidden")
    assert "hidden" not in str(refused.value)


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


def check_percent(text: str) -> None:
    database = DoubledPercent(parse_url("bigquery://shop"), threading.Event(), transaction=False)
    database.check_statements(split(render(text, {}), "q", "bigquery"))


@pytest.mark.parametrize("text", ["format_date('%%Y', day)", "format('%d%%', 1)", "7 %% 2"])
def test_a_doubled_percent_fails_only_where_it_may_mean_one(monkeypatch: pytest.MonkeyPatch, text: str) -> None:
    query = f"SELECT 1;\nSELECT\n{text}"
    check_percent(query)
    monkeypatch.setenv("KEEP_PERCENT", "true")
    check_percent(query)
    monkeypatch.setenv("KEEP_PERCENT", "false")
    with pytest.raises(Failure, match=r"q:3: .*KEEP_PERCENT") as raised:
        check_percent(query)
    assert raised.value.code == WRONG_CONFIG


def test_a_single_percent_and_quoted_values_are_never_ambiguous(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KEEP_PERCENT", "false")
    check_percent("""SELECT 7 % 2, 'a%', {{ sqlQuote "%%" }}""")
