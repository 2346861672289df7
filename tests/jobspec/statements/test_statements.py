"""The partition and batch checks on SQL that the oracle's databases cannot run, and their places and comments."""

from __future__ import annotations

import pytest

from agent.jobspec.checks.batch_checks import batch_problems, is_fit_for_batches
from agent.jobspec.checks.batch_sql import DATE_RANGE, TIME_RANGE
from agent.jobspec.checks.partition_sql import partition_sql_problems, shared_read_problems
from tests.jobspec.statements.checked import END, KEY, OWN, RANGE, START, key_problems, sql_job, window_problems

OWN_ROWS = f"SELECT * FROM orders WHERE {OWN}"
DAYS = f"SELECT * FROM orders WHERE {RANGE}"
TIMES = "ts >= '{{ .DSTART }}' AND ts < '{{ .DEND }}'"
NAME = "{{ .partition }}"


@pytest.mark.parametrize(
    ("dialect", "query", "warns"),
    [
        ("spark", f"INSERT OVERWRITE TABLE totals {OWN_ROWS}", True),
        ("spark", f"INSERT OVERWRITE TABLE totals PARTITION (day) {OWN_ROWS}", True),
        ("spark", f"INSERT OVERWRITE TABLE totals PARTITION (customer = {KEY}) {OWN_ROWS}", False),
        ("spark", f"INSERT OVERWRITE TABLE totals PARTITION (customer) {OWN_ROWS}", False),
        ("spark", f"INSERT INTO totals SELECT * FROM orders ANTI JOIN ({OWN_ROWS}) o ON o.id = orders.id", True),
        ("databricks", f"INSERT INTO totals REPLACE WHERE {OWN} {OWN_ROWS}", False),
        ("databricks", f"INSERT INTO totals REPLACE WHERE day > '2026' {OWN_ROWS}", True),
        ("hive", f"ALTER TABLE totals DROP PARTITION (customer = {KEY})", False),
        ("hive", "ALTER TABLE totals DROP PARTITION (day = '2026-03-01')", True),
        ("clickhouse", f"ALTER TABLE totals DELETE WHERE {OWN}", False),
        ("clickhouse", "ALTER TABLE totals DELETE WHERE cents = 0", True),
        ("mysql", f"INSERT INTO `totals` {OWN_ROWS} ON DUPLICATE KEY UPDATE cents = 1", False),
        ("mysql", f"UPDATE totals t JOIN orders o ON o.customer = t.customer SET t.cents = 1 WHERE o.{OWN}", False),
        ("bigquery", f"DECLARE own STRING DEFAULT {KEY}; DELETE FROM `p.d.totals` WHERE customer = own", False),
        ("tsql", f"SELECT * INTO #own FROM orders WHERE {OWN}; INSERT INTO totals SELECT * FROM #own", False),
        ("", f"DELETE FROM `totals` WHERE {OWN}", False),
        ("", f"COPY ({OWN_ROWS}) TO 'totals.csv'", True),
        ("", f"COPY ({OWN_ROWS}) TO 'totals_{NAME}.csv'", False),
        ("", f"COPY ({OWN_ROWS}) TO 'totals' (PARTITION_BY (customer))", False),
        ("", f"COPY totals FROM '{NAME}.csv'", False),
        ("", "COPY totals FROM 'all.csv'", True),
        ("", f"INSERT INTO totals SELECT * FROM read_csv('{NAME}.csv')", False),
        ("", f"INSERT INTO totals SELECT {KEY}, n FROM range(3) r (n), unnest([1, 2])", False),
        ("", f"INSERT INTO totals VALUES ({KEY}, 1) ON CONFLICT (customer) DO NOTHING", False),
        ("", f"INSERT INTO totals (customer, id) VALUES ({KEY}, 1) ON CONFLICT (id) DO NOTHING", True),
        ("", "INSERT INTO totals DEFAULT VALUES", False),
        ("", "INSERT INTO buyers SELECT buyer FROM orders ON CONFLICT (buyer) DO NOTHING", False),
        ("", f"INSERT INTO totals {OWN_ROWS} EXCEPT SELECT * FROM orders", False),
        ("", f"INSERT INTO totals {OWN_ROWS} UNION ALL SELECT 'none', 0", False),
        ("", f"INSERT INTO totals SELECT * FROM ({OWN_ROWS}) o RIGHT JOIN buyers USING (buyer)", True),
        ("", f"INSERT INTO totals SELECT * FROM ({OWN_ROWS}) o FULL JOIN ({OWN_ROWS}) p USING (customer)", False),
        ("", f"SELECT * FROM ({OWN_ROWS}) o LEFT JOIN refunds r USING (customer)", False),
        ("", f"SELECT * FROM ({OWN_ROWS}) o, LATERAL (SELECT * FROM refunds r WHERE r.customer = o.customer) l", False),
        ("", "WITH RECURSIVE n (i) AS (SELECT 1 UNION SELECT i + 1 FROM n) INSERT INTO totals SELECT * FROM n", False),
        ("", f"MERGE INTO totals USING ({OWN_ROWS}) s USING (customer, day) WHEN MATCHED THEN UPDATE", False),
        ("", f"MERGE INTO totals t USING rates r ON t.day = r.day AND t.{OWN} WHEN MATCHED THEN DELETE", False),
        ("", f"DELETE FROM totals WHERE customer NOT LIKE {KEY}", True),
        ("", f"DELETE FROM totals WHERE customer LIKE '{NAME}%'", True),
        ("", f"DELETE FROM totals WHERE customer ILIKE '%' || {KEY}", True),
        ("", f"INSERT INTO totals SELECT * FROM orders WHERE customer LIKE concat({KEY}, '%')", True),
        ("", f"DELETE FROM totals WHERE path LIKE '%/' || {KEY} || '/%'", False),
        ("", f"DELETE FROM totals WHERE customer IN ({KEY}, 'other')", True),
        ("", f"DELETE FROM totals WHERE ({OWN} AND cents < 0) OR ({OWN} AND cents > 9)", False),
        (
            "",
            f"DELETE FROM totals WHERE customer = (SELECT {KEY}) AND day = {{{{ sqlQuote .tasks.a.outputs.b }}}}",
            False,
        ),
        ("", f"SET search_path TO {NAME}; TRUNCATE totals; INSERT INTO totals SELECT * FROM orders", False),
        ("", f"USE {NAME}; TRUNCATE mart.totals", True),
        (
            "",
            f"CREATE SCHEMA IF NOT EXISTS {NAME}; CREATE INDEX i ON totals (day); ALTER TABLE totals ADD n int",
            False,
        ),
        ("", "CREATE OR REPLACE VIEW net AS SELECT * FROM refunds; VACUUM; FROBNICATE ALL THE THINGS", False),
        ("", f"CREATE TABLE s AS {OWN_ROWS}; INSERT INTO totals SELECT * FROM s; DROP TABLE s", False),
        ("", f"CREATE TEMP TABLE s AS {OWN_ROWS}; INSERT INTO s FROM orders; INSERT INTO totals FROM s", True),
        ("", f"CREATE TEMP TABLE s AS {OWN_ROWS}; DELETE FROM s WHERE cents = 0; INSERT INTO totals FROM s", False),
        ("", f"WITH gone AS (DELETE FROM orders WHERE {OWN} RETURNING *) INSERT INTO totals SELECT * FROM gone", False),
        ("", f"CALL reload({KEY})", False),
        ("", "CALL reload()", True),
        ("", f"DO $$ BEGIN DELETE FROM totals WHERE {OWN}; END $$", True),
        ("", "SELECT 'unclosed", True),
        pytest.param("", " UNION ".join([OWN_ROWS] * 1100), True, id="nested too deeply"),
    ],
)
def test_other_dialects_and_statements_are_checked_for_their_key(dialect, query, warns):
    steps = {"a": {"task": "shell", "config": {"SCRIPT": "true"}}, "b": {"task": "sql", "after": ["a"]}}
    steps["b"]["config"] = {"DIALECT": dialect, "TABLE": "totals"}
    family = sql_job({}, partitions="customers", task=None, steps=steps)
    warnings = partition_sql_problems(family, {"query.sql": query.encode()}, {"sql://p/refunds"})
    assert len(warnings) == warns
    assert all((problem.severity == "warning") == ("cannot parse" in problem.message) for problem in warnings)
    of_other_families = shared_read_problems(family, {"query.sql": query.encode()}, {"sql://p/refunds"})
    assert {*of_other_families, *partition_sql_problems(family, {"query.sql": query.encode()})} >= {*warnings}
    assert all("refunds" in problem.message for problem in of_other_families)


@pytest.mark.parametrize(
    ("url", "warns"),
    [
        (f"duckdb:////data/{NAME}.duckdb", False),
        ("{{ .partition_secret.URL }}", False),
        (f"postgresql://{NAME}:{{{{ .partition_secret.PASSWORD }}}}@host/shop", True),
    ],
)
def test_a_key_may_replace_the_tables_of_its_own_database(url, warns):
    assert len(key_problems("CREATE OR REPLACE TABLE totals AS SELECT * FROM orders", URL=url)) == warns


@pytest.mark.parametrize(
    ("query", "warns"),
    [
        (f"INSERT OVERWRITE TABLE totals PARTITION (day) {DAYS}", False),
        (f"INSERT OVERWRITE TABLE totals {DAYS}", True),
        (f"INSERT INTO totals SELECT * FROM orders WHERE (day, day) OVERLAPS ({START}, {END})", False),
        (f"INSERT INTO totals SELECT * FROM orders WHERE day > {START} AND day <= {END}", False),
        (f"INSERT INTO totals SELECT unnest(generate_series(DATE {START}, DATE {END} - 1, INTERVAL 1 DAY))", False),
        (f"INSERT INTO totals SELECT * FROM generate_series(DATE {START}, DATE {END}, INTERVAL 1 DAY)", True),
        (
            f"INSERT INTO totals SELECT range, 1 FROM range(DATE {START}, DATE {END}, INTERVAL 1 DAY) GROUP BY 1",
            False,
        ),
        (f"INSERT INTO totals SELECT DISTINCT * FROM ({DAYS})", False),
        (f"INSERT INTO totals SELECT buyer FROM ({DAYS}) UNION SELECT buyer FROM ({DAYS})", True),
        (f"INSERT INTO totals SELECT sum(cents) OVER w FROM ({DAYS}) WINDOW w AS (PARTITION BY day)", False),
        (f"INSERT INTO totals SELECT sum(cents) OVER (ORDER BY day) FROM ({DAYS})", True),
        (f"INSERT INTO totals SELECT strftime(day, '%Y-%m-%d'), count(*) FROM ({DAYS}) GROUP BY 1", False),
        (f"INSERT INTO totals SELECT strftime(day, '%Y-%m'), count(*) FROM ({DAYS}) GROUP BY 1", True),
        (f"INSERT INTO totals {DAYS} AND buyer IN (SELECT buyer FROM refunds WHERE {RANGE})", True),
        (f"INSERT INTO totals {DAYS} AND day IN (SELECT day FROM refunds WHERE {RANGE})", False),
        (f"SELECT count(*) FROM totals WHERE {RANGE} HAVING count(*) = 0", False),
        ("INSERT INTO buyers SELECT buyer FROM orders WHERE buyer NOT IN (SELECT buyer FROM buyers)", False),
        (f"INSERT INTO totals {DAYS}; INSERT INTO audit VALUES (now())", False),
        (f"INSERT INTO totals SELECT {START} FROM `orders` WHERE {RANGE}; SELECT ((", True),
    ],
)
def test_other_statements_are_checked_for_their_window(query, warns):
    problems = window_problems(query)
    assert bool(problems) == warns
    assert all((problem.severity == "warning") == ("cannot be parsed" in problem.message) for problem in problems)


@pytest.mark.parametrize(
    ("cron", "window", "group", "warns"),
    [
        ("0 * * * *", "1h", "date_trunc('hour', ts)", False),
        ("0 * * * *", "1h", "ts::date", True),
        ("0 2 * * *", "1d", "ts::date", False),
        ("0 2 1 * *", "1M", "date_trunc('month', ts)", False),
    ],
)
def test_a_group_must_not_span_several_ticks(cron, window, group, warns):
    query = f"INSERT INTO totals SELECT {group}, count(*) FROM events WHERE {TIMES} GROUP BY 1"
    assert len(window_problems(query, cron=cron, window=window)) == warns


def test_an_hourly_job_is_not_advised_to_filter_by_dates():
    query = "INSERT INTO totals SELECT * FROM events"
    assert DATE_RANGE in window_problems(query)[0].hint
    assert TIME_RANGE in window_problems(query, cron="0 * * * *", window="1h")[0].hint


def test_a_comment_silences_one_check_for_one_statement():
    query = """\ufeffTRUNCATE a; -- prime: ignore partitions
        TRUNCATE b;
        /* Prime: ignore batch_size, partitions */
        TRUNCATE c;
        -- prime: ignore batch_size
        TRUNCATE d;
        DELETE FROM e WHERE note = 'prime: ignore partitions';
    """.replace("\n", "\r\n")
    assert [(problem.file, problem.line) for problem in key_problems(query)] == [("query.sql", n) for n in (2, 6, 7)]


def test_a_comment_does_not_lift_a_rejection():
    query = f"-- prime: ignore batch_size\nDELETE FROM totals WHERE day = {START} OR day = {END}"
    assert {problem.severity for problem in window_problems(query)} == {"error"}


def test_an_error_about_a_hook_points_to_its_config():
    hook = {"name": "sql", "instance": "tidy", "hooktype": "post", "config": {"QUERY": "TRUNCATE totals"}}
    family = sql_job({"QUERY": OWN_ROWS}, partitions=["eu"], hooks=[hook])
    assert [problem.key for problem in partition_sql_problems(family, {}, ())] == ["hooks[0].config.QUERY"]


def test_a_batched_job_may_have_a_sql_hook():
    hook = {"name": "sql", "instance": "check", "hooktype": "post", "config": {"QUERY": DAYS}}
    assert batch_problems(sql_job({"QUERY": DAYS}, behavior={"batch_size": 3}, hooks=[hook]), {}, "job.yaml") == []


def test_the_days_may_come_from_for_each():
    config = {"QUERY": "INSERT INTO totals SELECT * FROM orders WHERE day = {{ sqlQuote .item }}"}
    task = {"name": "sql", "window": {"size": "1d"}, "config": config}
    task["for_each"] = {"values": ["{{ .START_DATE }}", "{{ .END_DATE }}"]}
    assert batch_problems(sql_job({}, task=task, behavior={"batch_size": 3}), {}, "job.yaml") == []


@pytest.mark.parametrize(
    ("query", "is_fit"),
    [
        (f"INSERT INTO totals {DAYS}", True),
        (f"INSERT INTO totals {DAYS} LIMIT 1", False),
        ("CREATE OR REPLACE TABLE totals AS SELECT * FROM orders WHERE day = current_date", False),
    ],
)
def test_batches_are_suggested_only_for_sql_that_uses_its_window_correctly(query, is_fit):
    assert is_fit_for_batches(sql_job({"QUERY": query}, behavior={"batch_size": 2}), {}) == is_fit
