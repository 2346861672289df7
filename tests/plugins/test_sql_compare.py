"""The hash of the rows that the config COMPARE selects. `test_sql.py` runs it in a task."""

from __future__ import annotations

import threading
from contextlib import closing

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from agent.plugins.programs.sql.compared_rows import report_of
from agent.plugins.programs.sql.databases import Database, PostgreSQL, Result, SQLite
from agent.plugins.programs.sql.script import Statement
from agent.plugins.programs.sql.url import parse_url
from tests.framework.effort import effort

CELLS = st.sampled_from(["null", "0", "1", "1.0", "''", "'1'", "'None'", "'a'", "'a, b'", "x'31'"])
ROWS = st.lists(st.tuples(CELLS, CELLS), min_size=1, max_size=4)


def hash_of(database: Database, query: str) -> bytes:
    return report_of("t", database.result(Statement("COMPARE", 1, query, "SELECT"))).line()


def opened(kind: type[Database], url: str) -> closing[Database]:
    database = kind(parse_url(url), threading.Event(), transaction=True)
    database.connect()
    return closing(database)


@settings(max_examples=effort(short=100, long=5000), deadline=None)
@given(rows=ROWS, data=st.data())
def test_two_results_have_the_same_hash_exactly_if_they_have_the_same_rows_in_any_order(
    tmp_path_factory: pytest.TempPathFactory, rows: list[tuple[str, str]], data: st.DataObject
) -> None:
    one_cell = st.tuples(st.just(rows[0][0]), CELLS).map(lambda row: [row, *rows[1:]])
    others = data.draw(st.permutations(rows) | one_cell | st.just([*rows, rows[0], rows[0]]) | ROWS)
    with opened(SQLite, f"sqlite:///{tmp_path_factory.getbasetemp()}/compared.db") as database:
        values = (", ".join(f"({left}, {right})" for left, right in one) for one in (rows, others))
        first, second = (hash_of(database, f"values {text}") for text in values)
    assert (first == second) is (sorted(rows) == sorted(others))


@pytest.mark.slow
def test_postgresql_s_values_are_compared_more_exactly_than_python_has_them(postgresql_url: str) -> None:
    cells = (
        *("null::int", "1::int", "1::bigint", "1.0", "1.00", "'1'::text", "''::text", "null::text", "'1'::bytea"),
        *("interval '1 month'", "interval '30 days'", "'infinity'::timestamp", "array[1, null]", "array[1]"),
        *("'0.10000000000000000001'::jsonb", "'0.10000000000000000002'::jsonb", "'null'::jsonb", "null::jsonb"),
    )
    queries = [f"select {cell} as a" for cell in cells]
    queries += ["select 1 as b", "select 1 as a where false", "select 1 as a from generate_series(1, 25000)"]
    with opened(PostgreSQL, postgresql_url) as database:
        hashes = [hash_of(database, query) for query in queries]
        assert [hash_of(database, query) for query in queries] == hashes
    assert len(set(hashes)) == len(queries)


def test_an_object_whose_text_may_hide_its_value_prevents_a_comparison() -> None:
    assert b"cast that column" in report_of("t", Result([(1, [object()])], list)).line()
