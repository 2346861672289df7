"""The tables that queries read, in the dialects of Optimus and others."""

from __future__ import annotations

import json
import threading
import time
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from agent.jobspec.tables.sql_tables import DEPTH_MAX, SqlError, reading_of, unknown_dialect

VECTORS = json.loads((Path(__file__).parent.parent / "vectors/sql_upstreams.json").read_text())


def read(text: str, dialect: str = "bigquery") -> list[str]:
    return sorted({".".join(table.parts) for table in reading_of(text, dialect).tables if len(table.parts) == 3})


@pytest.mark.parametrize("vector", VECTORS, ids=lambda vector: vector["name"])
def test_the_tables_of_a_query_are_those_that_sql_reads(vector: dict[str, Any]) -> None:
    assert read(vector["query"]) == vector["tables"]


@pytest.mark.parametrize("vector", VECTORS, ids=lambda vector: vector["name"])
def test_maxcompute_reads_the_same_tables_except_for_comments_that_it_does_not_have(vector: dict[str, Any]) -> None:
    if vector["name"] != "hash comment":
        assert read(vector["query"], "hive") == vector["tables"]


@pytest.mark.parametrize(
    ("text", "tables"),
    [
        ("select * from a.b.one, a.b.two t, (select 1) u, a.b.three", "one three two"),
        ("select * from a.b.one, unnest(x) with offset as o, a.b.two", "one two"),
        ("select * from (a.b.one join a.b.two using (id))", "one two"),
        ("select * from ((select * from a.b.one) union all (select * from a.b.two))", "one two"),
        ("select x, a.b.c from a.b.one group by a.b.d, a.b.e order by a.b.f, a.b.g", "one"),
        ("select * from a.b.one t, t.payload.items, a.b.two u join u.payload.items on true", "one two"),
        ("select * from a.b.one t where exists (select 1 from t.payload.items)", "one"),
        ("select trim(both from a.b.x), substring(a.b.x from 2) from a.b.one", "one"),
        ("select a.b.x is not distinct from a.b.y from a.b.one", "one"),
        ("merge into a.b.x using a.b.one s on true when matched then update set y = s.y, z = a.b.z", "one"),
        ("update a.b.x set y = 1 from a.b.one where true", "one"),
        ("delete from a.b.x where id in (select id from a.b.one)", "one"),
        ("create table a.b.x clone a.b.one; create table a.b.y like a.b.z; drop table a.b.x", "one"),
        ("begin if exists(select 1 from a.b.one) then insert into a.b.x select * from a.b.two; end if; end", "one two"),
        ("declare d date default '2026-03-01'; call a.b.p(d); select * from a.b.one where x = d", "one"),
        ("from a.b.one |> where x > 1 |> join a.b.two using (id) |> select a.b.x, a.b.y", "one two"),
        ("select * from a.b.one x join a.b.two y on case when x.p then true end, a.b.three", "one three two"),
        ("from a.b.one join t on case when case p when 1 then q end then r end, a.b.two group by p, a.b.x", "one two"),
        ("merge a.b.x using a.b.one on case when p then q end when matched then delete, a.b.y", "one"),
        ("select * from a.b.one x join t on x.limit = t.window and x.values = t.select, a.b.two", "one two"),
        ("insert into a.b.x from a.b.one |> where p; insert a.b.x (p, q) from a.b.two |> select p, q", "one two"),
        ("create table a.b.x as from a.b.one |> where p; if p then from a.b.two; end if", "one two"),
        ("(from a.b.one) union all from a.b.two; select 1 except distinct from a.b.three", "one three two"),
        ("select * from a.b.a union all select * from a.b.one", "a one"),
        ("from t as a |> union all (from a.b.one)", "one"),
        ("select * from a.b.a x join a.b.one using (id); select * from a.b.a as x, a.b.two", "a one two"),
        ("select * from a.b.a join (select * from a.b.one) using (id)", "a one"),
        ("select * from a.b.a, a.c.items where exists (select 1 from (select 1 from a.d.items))", "a"),
        ("select * from ml.predict(model a.b.m, table a.b.one)", "one"),
        ("select * from `a`.`b`.`one` join a.b.`two` using (id)", "one two"),
        ("select * from a . b\n.one", "one"),
        ("\ufeffselect * from a.b.one\r\n", "one"),
        ("select 'from a.b.x', \"from a.b.y\", r'''from a.b.z''' from a.b.one", "one"),
        ("select * from a.b.INFORMATION_SCHEMA.TABLES, a.INFORMATION_SCHEMA.TABLES, a.b.one", "one"),
        ("select * from /* @ignoreupstream */ a.b.x, /*@ignoreupstream*/ `a.b.y`, /* other */ a.b.one", "one"),
        ("select * from {{ .tasks.x.outputs.table }}, ***.b.c where x = '{{'", ""),
    ],
)
def test_statements_of_bigquery(text: str, tables: str) -> None:
    found = [name for name in read(text) if "***" not in name]
    assert found == [f"a.b.{table}" for table in tables.split()]


@pytest.mark.parametrize(
    ("text", "tables"),
    [
        ("set odps.sql.x=true; insert overwrite table a.b.x partition (ds='1') select * from a.b.one", "one"),
        ("create table if not exists a.b.x lifecycle 7 as select * from a.b.one", "one"),
        (
            "@a := select * from a.b.one; @b := select * from @a join a.b.two; insert into a.b.x select * from @b",
            "one two",
        ),
        (
            "select /*+ mapjoin(t) */ * from a.b.one o join a.b.two t on o.id = t.id distribute by a.b.x, a.b.y",
            "one two",
        ),
        ("select transform(a) using 'python x.py' as (b) from a.b.one where ds = max_pt('a.b.one')", "one"),
    ],
)
def test_statements_of_maxcompute(text: str, tables: str) -> None:
    assert read(text, "hive") == [f"a.b.{table}" for table in tables.split()]


def test_other_dialects_have_their_own_quotes() -> None:
    assert read('select * from "a"."b"."one"', "snowflake") == ["a.b.one"]
    assert read("select * from [a].[b].[one]", "tsql") == ["a.b.one"]
    query = "select * from only a.b.one join lateral (select 1 from a.b.two) x on true"
    assert read(query, "postgres") == ["a.b.one", "a.b.two"]
    assert unknown_dialect("snowflake") is None
    assert "snowflake" in (unknown_dialect("snowflaek") or "")
    assert unknown_dialect("") is not None


@pytest.mark.parametrize(
    ("dialect", "text", "tables"),
    [
        ("redshift", "unload ('select * from a.b.one where p = ''from a.b.x'' ') to 's3://a/b' iam_role 'r'", "one"),
        ("redshift", r"UNLOAD('select \'x\' from a.b.one join a.b.two using (id)') TO 's3://a'", "one two"),
        ("redshift", "unload ($$ select 'x' from a.b.one $$) to 's3://a'; select * from a.b.two", "one two"),
        ("redshift", "unload ('select * from /* @ignoreupstream */ a.b.x') to 's3://a'", ""),
        ("redshift", "select f('select * from a.b.x'); copy a.b.y from 's3://a'", ""),
        (
            "tsql",
            "select * from a.b.one(NOLOCK) join a.b.two (nolock) on 1 = 1, a.b.three with (nolock)",
            "one three two",
        ),
        ("tsql", "select * from [a].[b].[one](READPAST), a.b.two t(nolock), a.b.f(1), a.b.g(day)", "one two"),
        ("postgres", "select * from a.b.f(nolock)", ""),
        ("athena", 'select * from `a`.`b`.`one` join "a"."b"."two" using (id)', "one two"),
        ("athena", r"create table `a`.b.x as select * from a.b.`one` where p like 'x' escape '\'", "one"),
        ("athena", r"alter table `x` set tblproperties ('c' = 'it\'s'); select * from `a`.b.one", "one"),
        ("athena", "unload (select * from a.b.one) to 's3://a' with (format = 'JSON')", "one"),
    ],
)
def test_statements_of_other_dialects(dialect: str, text: str, tables: str) -> None:
    assert read(text, dialect) == [f"a.b.{table}" for table in tables.split()]


@pytest.mark.parametrize("text", ["select (1", "select 1)", "select (1; select 2)", "select 'abc", "select 1 /* abc"])
def test_a_text_without_an_end_is_an_error(text: str) -> None:
    with pytest.raises(SqlError):
        reading_of(text, "bigquery")


HOSTILE = {
    "brackets": "select * from " + "(" * 10_000 + "a.b.c" + ")" * 10_000,
    "subqueries": "select * from (" * 10_000 + "a.b.c" + ")" * 10_000,
}


@pytest.mark.parametrize("name", HOSTILE)
def test_a_text_beyond_the_limits_is_refused_at_once_p12(name: str) -> None:
    started = time.process_time()
    with pytest.raises(SqlError):
        reading_of(HOSTILE[name], "bigquery")
    assert time.process_time() - started < 5


def test_deep_texts_within_the_limits_are_read_in_any_thread() -> None:
    text = "select * from (" * DEPTH_MAX + "select * from a.b.c" + ")" * DEPTH_MAX
    found: list[list[str]] = []
    thread = threading.Thread(target=lambda: found.append(read(text)))
    thread.start()
    thread.join()
    assert found == [["a.b.c"]]


@pytest.mark.parametrize(
    "piece",
    ["join a.b.c ", "a.", "a.b.c,", "begin ", "/* @ignoreupstream */ a.b.c, ", "not ", "- ", "case ", "x as y, "],
)
@pytest.mark.no_cover  # measured, it takes three times as long
def test_time_grows_with_the_length_of_the_text_only(piece: str) -> None:
    def seconds(length: int) -> float:
        text = "select * from " + piece * (length // len(piece))
        started = time.process_time()
        reading_of(text, "bigquery")
        return time.process_time() - started

    short = min(seconds(4_000) for _ in range(3))
    assert seconds(40_000) < 40 * short + 0.5


# -- generated queries -------------------------------------------------------------------------------------------------

Query = tuple[str, frozenset[str]]
SPACE = st.sampled_from([" ", "\n", " -- from a.b.comment\n", " /* join a.b.comment */ ", "  # from a.b.comment\n"])
TABLE = st.integers(0, 9).map(lambda number: f"a.b.t{number}")


@st.composite
def item(draw: st.DrawFn, queries: st.SearchStrategy[Query]) -> Query:
    """What can stand in a FROM clause."""
    alias = draw(st.sampled_from(["", " x", " as x"]))
    if draw(st.booleans()):
        table = draw(TABLE)
        return (f"`{table}`{alias}" if draw(st.booleans()) else f"{table}{alias}"), frozenset({table})
    text, tables = draw(queries)
    return f"({text}){alias}", tables


@st.composite
def bigger(draw: st.DrawFn, queries: st.SearchStrategy[Query]) -> Query:
    items = draw(st.lists(item(queries), min_size=1, max_size=3))
    space = draw(SPACE)
    joint = draw(st.sampled_from([f",{space}", f"{space}join ", f"{space}left join{space}"]))
    after = " using (id)" if "join" in joint and len(items) > 1 else ""
    text = f"select extract(day from a.b.field), f(1, 2){space}from{space}{joint.join(one for one, _ in items)}{after}"
    tables = frozenset[str]().union(*(read for _, read in items))
    other, more = draw(queries)
    form = draw(st.sampled_from(["{0}", "{0} where a.b.field in ({1})", "with q as ({1}) {0}", "{0} union all {1}"]))
    return form.format(text, other), tables | (more if "{1}" in form else frozenset())


@given(st.recursive(TABLE.map(lambda table: (f"select 1 from {table}", frozenset({table}))), bigger, max_leaves=8))
@pytest.mark.no_cover  # measured, it takes three times as long
def test_all_tables_of_a_generated_query_are_found_and_no_others(query: Query) -> None:
    text, tables = query
    assert read(text) == sorted(tables)


@pytest.mark.parametrize(
    ("text", "tables"),
    [
        ("with a as (select * from one), b (x, y) as (select * from a) select * from b, two", "one two"),
        ("with one as (select * from one) select * from ONE", "one"),
        ("with a as (select * from one), one as materialized (select 1) select * from one, a", "one"),
        ("with recursive a(n) as (select 1 from one union select n from a) select * from a", "one"),
        ("with a as not materialized (select 1) select * from a, raw.a", "raw.a"),
        ("select * from (with one as (select 1) select * from one) x, one", "one"),
        ("with one as (select 1) select * from one; select * from one", "one"),
        ("insert into x with a as (select 1) select (select 1), b as c from a", ""),
        ("select * from one join two using (id) join three using (id, day)", "one three two"),
        ("merge into x using (select * from one) s on true when matched then delete", "one"),
        ("select * from unnest(x) with ordinality as u, one, read_csv('a.csv'), 'b.csv'", "one"),
    ],
)
def test_common_table_expressions_and_columns_are_no_tables(text: str, tables: str) -> None:
    assert sorted(".".join(table.parts) for table in reading_of(text, "duckdb").tables) == tables.split()


@pytest.mark.parametrize(
    ("text", "tables"),
    [
        ("do $$ begin insert into x select sum(n) from one; end $$", "one"),
        (
            "do language plpgsql $b$ begin perform 1 from one; for r in select * from two loop end loop; end $b$",
            "one two",
        ),
        ("insert into x select * from one on conflict do nothing", "one"),
        ("table one; insert into x (a) table two; create table y as table three", "one three two"),
        ("drop table x; truncate table x; insert into table x values (1); create type t as table (a int)", ""),
        ("copy one to 'a'; copy two (a, b) to 'b'; copy (from three) to 'c'; copy x (a) from 'd'", "one three two"),
        ("pivot one on a; create table x as unpivot two on b; summarize three", "one three two"),
        ("select * from [one], main.[two] t join `three` u, 'four'", "four main.two one three"),
        ("with one as (select 1) select * from [one], /* @ignoreupstream */ [two]", ""),
    ],
)
def test_tables_are_found_in_blocks_without_from_and_in_the_quotes_of_sqlite(text: str, tables: str) -> None:
    assert sorted(".".join(table.parts) for table in reading_of(text, "duckdb").tables) == tables.split()


@pytest.mark.parametrize(
    ("text", "hidden"),
    [
        ("select 1;\ncall refill()", (2, "CALL")),
        ("\ndo $$\nbegin execute format('select * from %I', t); end $$", (3, "EXECUTE")),
        ("select * from query_table('one')", (1, "QUERY_TABLE")),
        ("/* @ignoreupstream */ call refill()", None),
        ("select case when a then call else exec end, 'call' from one", None),
        ("create trigger t after insert on x for each row execute function f()", None),
    ],
)
def test_a_place_that_reads_tables_without_naming_them_is_reported(text: str, hidden: tuple[int, str] | None) -> None:
    assert reading_of(text, "duckdb").hidden == hidden
