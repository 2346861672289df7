"""Common ways to load a table, correct and wrong, for the oracle in `test_oracle.py`."""

from __future__ import annotations

from typing import Final, NamedTuple

from tests.jobspec.statements.checked import END, KEY, OWN, RANGE, START

DUCKDB: Final = ("duckdb",)
BOTH: Final = ("duckdb", "postgresql")
CUSTOMERS: Final = ("acme", "globex")
DAYS: Final = tuple(f"2026-03-{day:02}" for day in range(4, 11))  # six days and their end
LOADED: Final = f"day >= '{DAYS[0]}' AND day < '{DAYS[-1]}'"

# Both customers number their orders alike. Buyers return on later days, and there are rows around the loaded days.
SCHEMA: Final = """
CREATE TABLE orders AS
SELECT n AS id, customer, DATE '2026-03-01' + CAST(floor(n / 3.0) AS integer) AS day, n % 5 AS buyer,
    (n * 37 + length(customer) * 11) % 101 + 1 AS cents
FROM generate_series(0, 35) AS numbers (n), (VALUES ('acme'), ('globex')) AS customers (customer);
CREATE TABLE refunds AS SELECT customer, day, buyer, cents FROM orders WHERE id % 3 = 0;
CREATE TABLE buyers AS SELECT DISTINCT buyer FROM orders;
CREATE TABLE orders_acme AS SELECT * FROM orders WHERE customer = 'acme';
CREATE TABLE orders_globex AS SELECT * FROM orders WHERE customer = 'globex';
"""
TABLE: Final = "CREATE TABLE IF NOT EXISTS totals (customer text, day date, cents bigint);"
KEYED: Final = "CREATE TABLE IF NOT EXISTS totals (customer text, day date, cents bigint, UNIQUE (customer, day));"
SUMS: Final = "SELECT customer, day, sum(cents) AS cents FROM orders"
GROUP: Final = "GROUP BY customer, day"
OVERWRITE: Final = "DO UPDATE SET cents = excluded.cents"
MATCH: Final = "t.customer = s.customer AND t.day = s.day"
WHENS: Final = (
    "WHEN MATCHED THEN UPDATE SET cents = s.cents WHEN NOT MATCHED THEN INSERT VALUES (s.customer, s.day, s.cents)"
)


class Fix(NamedTuple):
    """The SQL that results from following a warning. `advice` has the words of the warning that it follows."""

    advice: str
    sql: str


class Idiom(NamedTuple):
    """One way to load a table.

    Attributes:
        fix: None if the idiom is correct.
        expected: selects the rows of a correct load from the source. "" = the totals by customer and day.
        result: selects the loaded rows.
    """

    sql: str
    fix: Fix | None = None
    databases: tuple[str, ...] = BOTH
    expected: str = ""
    result: str = "SELECT * FROM totals"


def _reload(where: str, query: str = "") -> str:
    query = query or f"{SUMS} WHERE {where} {GROUP}"
    return f"{TABLE}\nDELETE FROM totals WHERE {where};\nINSERT INTO totals {query};"


def _merge(source: str, on: str = MATCH, more: str = "") -> str:
    return f"{TABLE}\nMERGE INTO totals t USING ({source}) s ON {on} {WHENS} {more};"


def _staged(where: str, delete: str) -> str:
    stage = f"CREATE TEMP TABLE stage AS {SUMS} WHERE {where} {GROUP};"
    return f"{TABLE}\n{stage}\nDELETE FROM totals {delete};\nINSERT INTO totals SELECT * FROM stage;\nDROP TABLE stage;"


def _in_both_slices(where: str) -> dict[str, Idiom]:
    """Return the idioms that are the same for keys and for windows."""
    rows = f"{SUMS} WHERE {where} {GROUP}"
    reload = Fix("DELETE and INSERT", _reload(where))
    filtered = Fix("filter", _reload(where))
    insert = f"INSERT INTO totals {rows};"
    union = SUMS.replace("orders", "(SELECT * FROM orders WHERE {} UNION ALL SELECT * FROM orders WHERE {}) u")
    return {
        "delete and insert": Idiom(_reload(where)),
        "append": Idiom(f"{TABLE}\n{insert}"),
        "upsert": Idiom(f"{KEYED}\nINSERT INTO totals {rows} ON CONFLICT (customer, day) {OVERWRITE};"),
        "insert or replace": Idiom(f"{KEYED}\nINSERT OR REPLACE INTO totals {rows};", databases=DUCKDB),
        "merge": Idiom(_merge(rows)),
        "merge that deletes its own rows": Idiom(
            _merge(rows, more=f"WHEN NOT MATCHED BY SOURCE AND {_of('t', where)} THEN DELETE"), databases=DUCKDB
        ),
        "filter in a CTE": Idiom(
            _reload(where, f"WITH own AS (SELECT * FROM orders WHERE {where}) {SUMS.replace('orders', 'own')} {GROUP}")
        ),
        "filter after the aggregate": Idiom(_reload(where, f"SELECT * FROM ({SUMS} {GROUP}) s WHERE {where}")),
        "filter in a join": Idiom(
            _reload(where, f"{SUMS} JOIN buyers b ON b.buyer = orders.buyer AND {where} {GROUP}")
        ),
        "temporary table": Idiom(_staged(where, f"WHERE {where}")),
        "delete what is staged": Idiom(_staged(where, "WHERE (customer, day) IN (SELECT customer, day FROM stage)")),
        "delete using the staged rows": Idiom(_staged(where, f"t USING stage s WHERE {MATCH}")),
        "delete where staged rows exist": Idiom(
            _staged(where, f"t WHERE EXISTS (SELECT 1 FROM stage s WHERE {MATCH})")
        ),
        "permanent staging table": Idiom(
            f"{TABLE}\n{TABLE.replace('totals', 'stage')}\nTRUNCATE stage;\nINSERT INTO stage {rows};\n"
            f"DELETE FROM totals WHERE {where};\nINSERT INTO totals SELECT * FROM stage;"
        ),
        "insert missing rows": Idiom(
            f"{TABLE}\nINSERT INTO totals SELECT * FROM ({rows}) s "
            f"WHERE NOT EXISTS (SELECT 1 FROM totals t WHERE {MATCH});"
        ),
        "union of filtered queries": Idiom(
            _reload(where, union.format(f"id < 20 AND {where}", f"id >= 20 AND {where}") + f" {GROUP}")
        ),
        "create or replace": Idiom(f"CREATE OR REPLACE TABLE totals AS {rows};", reload, DUCKDB),
        "create or replace a view": Idiom(f"CREATE OR REPLACE VIEW totals AS {rows};", reload),
        "drop and create": Idiom(f"DROP TABLE IF EXISTS totals;\nCREATE TABLE totals AS {rows};", reload),
        "create if not exists": Idiom(f"CREATE TABLE IF NOT EXISTS totals AS {rows};", reload),
        "truncate and insert": Idiom(f"{TABLE}\nTRUNCATE totals;\n{insert}", reload),
        "swap tables": Idiom(
            f"CREATE TABLE fresh AS {rows};\nDROP TABLE IF EXISTS totals;\nALTER TABLE fresh RENAME TO totals;", reload
        ),
        "delete everything": Idiom(f"{TABLE}\nDELETE FROM totals;\n{insert}", filtered),
        "filter only in a comment": Idiom(f"{TABLE}\nDELETE FROM totals; -- WHERE {where}\n{insert}", filtered),
        "delete after a CTE": Idiom(f"{TABLE}\nWITH c AS (SELECT 1) DELETE FROM totals;\n{insert}", filtered),
        "delete in a CTE": Idiom(
            f"{TABLE}\nWITH gone AS (DELETE FROM totals RETURNING 1) {insert}", filtered, ("postgresql",)
        ),
        "delete with OR": Idiom(f"{TABLE}\nDELETE FROM totals WHERE {where} OR cents > 0;\n{insert}", filtered),
        "unfiltered insert": Idiom(_reload(where, f"{SUMS} {GROUP}"), filtered),
        "filter in a left join": Idiom(
            _reload(where, f"{SUMS} LEFT JOIN buyers b ON b.buyer = orders.buyer AND {where} {GROUP}"), filtered
        ),
        "union with an unfiltered query": Idiom(
            _reload(where, union.format(f"id < 20 AND {where}", "id >= 20") + f" {GROUP}"), filtered
        ),
        "merge that deletes all other rows": Idiom(
            _merge(rows, more="WHEN NOT MATCHED BY SOURCE THEN DELETE"),
            Fix("filter", _merge(rows, more=f"WHEN NOT MATCHED BY SOURCE AND {_of('t', where)} THEN DELETE")),
            DUCKDB,
        ),
    }


def _of(alias: str, where: str) -> str:
    return where.replace("customer =", f"{alias}.customer =").replace("day ", f"{alias}.day ")


_KEY_ROWS: Final = f"{SUMS} WHERE {OWN} {GROUP}"
_FILTER_KEY: Final = Fix("add a filter", _reload(OWN))
_OWN_TABLES: Final = "SELECT * FROM totals_acme UNION ALL SELECT * FROM totals_globex"
_OWN_TABLE: Final = "DROP TABLE IF EXISTS totals_{{ .partition }};\nCREATE TABLE totals_{{ .partition }} AS"
_NET: Final = "SELECT o.customer, o.day, sum(r.cents) FROM orders o JOIN refunds r ON r.day = o.day {} GROUP BY 1, 2"
_DOUBLE: Final = f"{_reload(OWN)}\nUPDATE totals SET cents = cents * 2"
_COPY: Final = "CREATE TABLE IF NOT EXISTS totals (id bigint, customer text, cents bigint, UNIQUE ({0}));\n"
_COPY_ORDERS: Final = f"INSERT INTO totals SELECT id, customer, cents FROM orders WHERE {OWN}"
_NEWER: Final = (
    f"{TABLE}\nINSERT INTO totals {SUMS} WHERE {OWN} AND day > (SELECT coalesce(max(day), DATE '2000-01-01') "
)

PER_KEY: Final = _in_both_slices(OWN) | {
    "key and day": Idiom(_reload(f"{OWN} AND {RANGE}"), expected=f"{SUMS} WHERE {LOADED} {GROUP}"),
    "key in a list": Idiom(_reload(f"customer IN ({KEY})")),
    "key in uppercase": Idiom(_reload(f"upper(customer) = upper({KEY})")),
    "key as a parameter": Idiom(
        _reload(OWN, f"WITH p AS (SELECT {KEY} AS own) {SUMS} JOIN p ON customer = p.own {GROUP}")
    ),
    "key in a variable": Idiom(
        f"SET VARIABLE own = {KEY};\n" + _reload("customer = getvariable('own')"), databases=DUCKDB
    ),
    "source table per key": Idiom(_reload(OWN, f"{SUMS}_{{{{ .partition }}}} {GROUP}")),
    "target table per key": Idiom(f"{_OWN_TABLE} {_KEY_ROWS};", result=_OWN_TABLES),
    "upsert without a column list": Idiom(
        f"{KEYED}\nINSERT INTO totals SELECT {KEY}, day, sum(cents) FROM orders_{{{{ .partition }}}} GROUP BY day "
        f"ON CONFLICT (customer, day) {OVERWRITE};"
    ),
    "join on the key": Idiom(
        _reload(OWN, _NET.format(f"AND r.customer = o.customer WHERE o.{OWN}")),
        expected=_NET.format("AND r.customer = o.customer"),
    ),
    "update of its own rows": Idiom(
        f"{_DOUBLE} WHERE {OWN};", expected=f"SELECT customer, day, sum(cents) * 2 FROM orders {GROUP}"
    ),
    "the same rebuild for every key": Idiom(f"{TABLE}\nTRUNCATE totals;\nINSERT INTO totals {SUMS} {GROUP};"),
    "replace one key's day": Idiom(
        f"CREATE OR REPLACE TABLE totals AS {SUMS} WHERE {OWN} AND {RANGE} {GROUP};",
        Fix("and the same date range", _reload(f"{OWN} AND {RANGE}")),
        DUCKDB,
        f"{SUMS} WHERE {LOADED} {GROUP}",
    ),
    "replace without a filter": Idiom(
        f"CREATE OR REPLACE TABLE totals AS SELECT {KEY} AS customer, day, sum(cents) FROM orders GROUP BY day;",
        Fix("DELETE and INSERT", _reload(OWN)),
        DUCKDB,
    ),
    "select into": Idiom(
        f"DROP TABLE IF EXISTS totals;\n{_KEY_ROWS.replace(' FROM', ' INTO totals FROM')};",
        Fix("put the key in the name", _reload(OWN)),
        ("postgresql",),
    ),
    "delete only by day": Idiom(
        f"{TABLE}\nDELETE FROM totals WHERE {RANGE};\nINSERT INTO totals {SUMS} WHERE {OWN} AND {RANGE} {GROUP};",
        Fix("add a filter", _reload(f"{RANGE} AND {OWN}")),
        expected=f"{SUMS} WHERE {LOADED} {GROUP}",
    ),
    "delete the staged days": Idiom(
        _staged(OWN, "WHERE day IN (SELECT day FROM stage)"),
        Fix("add a filter", _staged(OWN, f"WHERE day IN (SELECT day FROM stage) AND {OWN}")),
    ),
    "delete the other keys": Idiom(
        f"{TABLE}\nDELETE FROM totals WHERE customer <> {KEY};\nINSERT INTO totals {_KEY_ROWS};", _FILTER_KEY
    ),
    "key only as a label": Idiom(_reload(OWN, f"SELECT {KEY}, day, sum(cents) FROM orders GROUP BY day"), _FILTER_KEY),
    "unfiltered table per key": Idiom(
        f"{_OWN_TABLE} {SUMS} {GROUP};", Fix("add a filter", f"{_OWN_TABLE} {_KEY_ROWS};"), result=_OWN_TABLES
    ),
    "unquoted key": Idiom(_reload("customer = {{ .partition }}"), Fix("sqlQuote", _reload(OWN))),
    "merge by day": Idiom(_merge(_KEY_ROWS, "t.day = s.day"), Fix("add the key's column", _merge(_KEY_ROWS))),
    "merge with the key only in ON": Idiom(
        _merge(f"{SUMS} {GROUP}", f"{MATCH} AND t.{OWN}"),
        Fix("add a filter", _merge(_KEY_ROWS, f"{MATCH} AND t.{OWN}")),
    ),
    "upsert by ID": Idiom(
        f"{_COPY.format('id')}{_COPY_ORDERS} ON CONFLICT (id) {OVERWRITE};",
        Fix(
            "add the key's column",
            f"{_COPY.format('id, customer')}{_COPY_ORDERS} ON CONFLICT (id, customer) {OVERWRITE};",
        ),
        expected="SELECT id, customer, cents FROM orders",
    ),
    "update of all rows": Idiom(
        f"{_DOUBLE};",
        Fix("add a filter", f"{_DOUBLE} WHERE {OWN};"),
        expected=f"SELECT customer, day, sum(cents) * 2 FROM orders {GROUP}",
    ),
    "join without the key": Idiom(
        _reload(OWN, _NET.format(f"WHERE o.{OWN}")),
        Fix("add a filter", _reload(OWN, _NET.format(f"WHERE o.{OWN} AND r.{OWN}"))),
        expected=_NET.format("AND r.customer = o.customer"),
    ),
    "high-water mark of all keys": Idiom(
        f"{_NEWER}FROM totals) {GROUP};", Fix("add a filter", f"{_NEWER}FROM totals WHERE {OWN}) {GROUP};")
    ),
}

_DAY_ROWS: Final = f"{SUMS} WHERE {RANGE} {GROUP}"
_FILTER_DAYS: Final = Fix("filter with", _reload(RANGE))
_ONE_DAY: Final = f"day >= {START} AND day < DATE {START} + 1"
_WITH_END: Final = f"day BETWEEN {START} AND {END}"
_LOOKBACK: Final = f"day >= DATE {START} - 2 AND day < {END}"
_ORDERS: Final = "SELECT customer, day, cents FROM orders"
_RANKED: Final = (
    "SELECT customer, day, cents FROM "
    "(SELECT *, row_number() OVER (PARTITION BY {} ORDER BY cents DESC, id, customer) AS place FROM orders WHERE {}) r "
    "WHERE place = 1"
)
_LARGEST: Final = "SELECT DISTINCT ON ({0}) customer, day, cents FROM orders WHERE {1} ORDER BY {0}, cents DESC"
_RUNNING: Final = "SELECT customer, day, sum(cents) OVER (PARTITION BY customer ORDER BY day {}) AS cents FROM ({}) s"
_THREE_DAYS: Final = "ROWS BETWEEN 2 PRECEDING AND CURRENT ROW"
_REFUNDED: Final = (
    "SELECT o.customer, o.day, sum(r.cents) FROM orders o JOIN refunds r ON r.buyer = o.buyer {} GROUP BY 1, 2"
)
_BOTH_RANGES: Final = f"WHERE {_of('o', RANGE)} AND {_of('r', RANGE)}"
_KEPT: Final = _ORDERS + " o WHERE {} AND NOT EXISTS (SELECT 1 FROM refunds r WHERE r.buyer = o.buyer AND {})"
_BUYERS: Final = (
    "CREATE TABLE IF NOT EXISTS totals (buyer bigint UNIQUE);\nINSERT INTO totals SELECT DISTINCT buyer FROM orders"
)
_SHARE: Final = "SELECT customer, day, cents - (SELECT min(cents) FROM orders i WHERE {}) FROM orders o WHERE {}"


def _blended(wrong: str, advice: str, right: str) -> Idiom:
    """Return a wrong idiom whose fix, over all loaded days at once, also defines the correct result."""
    return Idiom(_reload(RANGE, wrong), Fix(advice, _reload(RANGE, right)), expected=_for_all_days(right))


def _correct(query: str) -> Idiom:
    return Idiom(_reload(RANGE, query), expected=_for_all_days(query))


def _for_all_days(query: str) -> str:
    return query.replace(START, f"'{DAYS[0]}'").replace(END, f"'{DAYS[-1]}'")


PER_DAY: Final = _in_both_slices(RANGE) | {
    "between": Idiom(_reload(f"day BETWEEN {START} AND DATE {END} - 1")),
    "bounds on the left": Idiom(_reload(f"{START} <= day AND {END} > day")),
    "group by position": Idiom(_reload(RANGE, f"{SUMS} WHERE {RANGE} GROUP BY 1, 2")),
    "group by all": Idiom(_reload(RANGE, f"{SUMS} WHERE {RANGE} GROUP BY ALL"), databases=DUCKDB),
    "group by a truncated date": Idiom(
        _reload(
            RANGE,
            f"SELECT customer, date_trunc('day', day) AS d, sum(cents) FROM orders WHERE {RANGE} GROUP BY 1, d",
        )
    ),
    "calendar": Idiom(
        _reload(
            RANGE,
            f"SELECT customer, c.d, sum(cents) "
            f"FROM generate_series(DATE {START}, DATE {END} - 1, INTERVAL '1 day') c (d) "
            "LEFT JOIN orders ON day = c.d GROUP BY customer, c.d",
        )
    ),
    "reload of earlier days": Idiom(_reload(_LOOKBACK), result=f"SELECT * FROM totals WHERE {LOADED}"),
    "full rebuild": Idiom(f"{TABLE}\nTRUNCATE totals;\nINSERT INTO totals {SUMS} {GROUP};", expected=f"{SUMS} {GROUP}"),
    "cleanup": Idiom(f"{_reload(RANGE)}\nDELETE FROM totals WHERE cents IS NULL;"),
    "copy": _correct(f"{_ORDERS} WHERE {RANGE}"),
    "largest order of each day": _correct(_RANKED.format("day", RANGE)),
    "distinct on the day": _correct(_LARGEST.format("customer, day", RANGE)),
    "join on the day": _correct(_REFUNDED.format(f"AND r.day = o.day {_BOTH_RANGES}")),
    "running total": _correct(
        f"SELECT * FROM ({_RUNNING.format('', f'{SUMS} WHERE day < {END} {GROUP}')}) t WHERE day >= {START}"
    ),
    "moving sum": _correct(
        f"SELECT * FROM ({_RUNNING.format(_THREE_DAYS, f'{SUMS} WHERE {_LOOKBACK} {GROUP}')}) t WHERE day >= {START}"
    ),
    "new buyers": Idiom(
        f"{_BUYERS} WHERE {RANGE} ON CONFLICT DO NOTHING;", expected=f"SELECT DISTINCT buyer FROM orders WHERE {LOADED}"
    ),
    "group by order": Idiom(
        _reload(RANGE, f"SELECT customer, min(day), sum(cents) FROM orders WHERE {RANGE} GROUP BY customer, id"),
        expected=f"{_ORDERS} WHERE {LOADED}",
    ),
    "retention": Idiom(f"{_reload(RANGE)}\nDELETE FROM totals WHERE day < DATE {END} - 90;"),
    "end only in a comment": Idiom(f"-- From {START} to {END}\n{_reload(_ONE_DAY)}", _FILTER_DAYS),
    "end only as a column": Idiom(
        _reload(_ONE_DAY, f"SELECT customer, day AS END_DATE, sum(cents) FROM orders WHERE {_ONE_DAY} {GROUP}"),
        _FILTER_DAYS,
    ),
    "insert of one day": Idiom(_reload(RANGE, f"{SUMS} WHERE {_ONE_DAY} {GROUP}"), _FILTER_DAYS),
    "insert of the last day": Idiom(
        _reload(RANGE, f"{SUMS} WHERE day >= DATE {END} - 1 AND day < {END} {GROUP}"), _FILTER_DAYS
    ),
    "one day in a subquery": Idiom(
        _reload(RANGE, f"SELECT * FROM ({SUMS} WHERE {_ONE_DAY} {GROUP}) s WHERE {RANGE}"), _FILTER_DAYS
    ),
    "delete from the start": Idiom(
        f"{TABLE}\nDELETE FROM totals WHERE day >= {START};\nINSERT INTO totals {_DAY_ROWS};", _FILTER_DAYS
    ),
    "delete including the end": Idiom(
        f"{TABLE}\nDELETE FROM totals WHERE {_WITH_END};\nINSERT INTO totals {_DAY_ROWS};", _FILTER_DAYS
    ),
    "append including the end": Idiom(f"{TABLE}\nINSERT INTO totals {SUMS} WHERE {_WITH_END} {GROUP};", _FILTER_DAYS),
    "insert of earlier days": Idiom(_reload(RANGE, f"{SUMS} WHERE {_LOOKBACK} {GROUP}"), _FILTER_DAYS),
    "delete by another column": Idiom(
        f"{TABLE}\nDELETE FROM totals WHERE cents > 0;\nINSERT INTO totals {_DAY_ROWS};", _FILTER_DAYS
    ),
    "start as the date": Idiom(
        _reload(RANGE, f"SELECT customer, DATE {START}, sum(cents) FROM orders WHERE {RANGE} GROUP BY customer"),
        _FILTER_DAYS,
    ),
    "scheduled time as the date": Idiom(
        _reload(RANGE, f"SELECT customer, DATE '{{{{ .SCHEDULE_DATE }}}}' - 1, cents FROM ({_DAY_ROWS}) s"),
        Fix("the row's own date", _reload(RANGE)),
    ),
    "no date in GROUP BY": _blended(
        f"SELECT customer, min(day), sum(cents) FROM orders WHERE {RANGE} GROUP BY customer", "to GROUP BY", _DAY_ROWS
    ),
    "no GROUP BY": _blended(
        f"SELECT 'all', min(day), sum(cents) FROM orders WHERE {RANGE}",
        "to GROUP BY",
        f"SELECT 'all', min(day), sum(cents) FROM orders WHERE {RANGE} GROUP BY day",
    ),
    "group by month": _blended(
        f"SELECT customer, min(day), sum(cents) FROM orders WHERE {RANGE} GROUP BY customer, date_trunc('month', day)",
        "to GROUP BY",
        _DAY_ROWS,
    ),
    "aggregate in a subquery": _blended(
        _SHARE.format(RANGE, RANGE), "to GROUP BY", _SHARE.format("i.day = o.day GROUP BY i.day", RANGE)
    ),
    "distinct on the customer": _blended(
        _LARGEST.format("customer", RANGE), "to the distinct columns", _LARGEST.format("customer, day", RANGE)
    ),
    "deduplication across days": _blended(
        _RANKED.format("customer", RANGE), "to PARTITION BY", _RANKED.format("customer, day", RANGE)
    ),
    "limit": _blended(
        f"{_ORDERS} WHERE {RANGE} ORDER BY cents DESC, id, customer LIMIT 1",
        "rank the rows",
        _RANKED.format("day", RANGE),
    ),
    "join across days": _blended(
        _REFUNDED.format(_BOTH_RANGES), "compare the dates", _REFUNDED.format(f"AND r.day = o.day {_BOTH_RANGES}")
    ),
    "anti-join across days": _blended(
        _KEPT.format(RANGE, RANGE), "compare the dates", _KEPT.format(RANGE, f"{RANGE} AND r.day = o.day")
    ),
}
