"""The shipped task `sql` in jobs: its dependencies, and its timeout on a real agent."""

from __future__ import annotations

import sys
from pathlib import Path

import psycopg
import pytest

from tests.cli.project import Prime
from tests.cli.terminal import prime
from tests.plugins.attempts import write

pytestmark = pytest.mark.system


AT = "2026-03-02T00:00:00Z"
SCHEDULED = """
version: 3
name: %s
owner: me
schedule: {start_date: "2026-01-01", interval: "@daily"}
task: {name: sql, window: {size: 1d}, config: {URL: "{{ .secret.DB }}", %s}}
"""
AWAITS = f"""
version: 1
at: {AT}
tests:
  - name: waits for the orders alone
    with: {{secrets: {{DB: x}}}}
    expect: {{awaits: {{orders: [{AT}]}}}}
"""
SLOW = f"""
version: 3
name: slow
owner: me
behavior: {{retry: {{count: 20, delay: 1s, exponential_backoff: false}}}}
task:
  name: sql
  timeout: 3s
  config: {{URL: "%s", INSTALL: "false", PYTHON: "{sys.executable}"}}
"""


def test_upstreams_follow_from_table_and_query_although_the_url_is_a_secret(tmp_path: Path) -> None:
    query = "with other as (select * from RAW.orders) insert into sums select $$ from x $$ from other, people"
    files = {
        "optimus.yaml": "project: {name: shop}\nnamespaces: [{name: n, job: {path: jobs}}]\n",
        "jobs/orders/job.yaml": SCHEDULED % ("orders", "TABLE: raw.orders, QUERY: select 1"),
        "jobs/other/job.yaml": SCHEDULED % ("other", "TABLE: other, QUERY: select * from sums"),
        "jobs/people/job.yaml": SCHEDULED % ("people", "TABLE: people, DATABASE: crm, QUERY: select 1"),
        "jobs/sums/job.yaml": SCHEDULED % ("sums", "TABLE: sums, FILE: load.sql"),
        "jobs/sums/assets/load.sql": query,
        "jobs/sums/job.test.yaml": AWAITS,
    }
    write(tmp_path, files)
    assert prime("job", "validate", "-o", "json", folder=tmp_path).json()["warnings"] == []
    other = prime("job", "compile", "other", "--at", AT, "-o", "json", folder=tmp_path).json()
    assert (other["destination"], other["sources"]) == ("sql://shop/other", ["sql://shop/sums"])
    assert [test["state"] for test in prime("test", "-o", "json", folder=tmp_path).json()["tests"]] == ["passed"]


def test_a_timeout_and_its_retry_write_one_row_p3(ask: Prime, folder: Path, postgresql_url: str) -> None:
    # No rollback resets a sequence, so only the first statement that reaches the server is slow.
    query = "insert into timed_out select 1 from pg_sleep(case nextval('timed_out_tries') when 1 then 600 else 0 end)"
    write(folder, {"jobs/slow/job.yaml": SLOW % postgresql_url, "jobs/slow/assets/query.sql": query})
    with psycopg.connect(postgresql_url, autocommit=True) as server:
        server.execute("create table timed_out (a int); create sequence timed_out_tries")
        try:
            ran = ask("job", "run", "-f", "jobs/slow/job.yaml", "--wait")
            assert ran.code == 0, ran
            assert not server.execute("select 1 from pg_stat_activity where query = %s", [query]).fetchall()
            assert server.execute("select count(*) from timed_out").fetchone() == (1,)
        finally:
            server.execute("drop table timed_out; drop sequence timed_out_tries")


def test_validate_warns_of_queries_in_files_and_of_tables_that_it_cannot_see(tmp_path: Path) -> None:
    jobs = {
        "template": ("FILE: sql/a.sql", "files: [sql]"),
        "reader": ("FILE: sql/b.sql, CHECKS: ''", "files: [sql]"),
        "alone": ("FILE: sql/b.sql, TABLE: Orders, CHECKS: sql/checks", "files: [sql]"),
        "caller": ("QUERY: call p()", ""),
        "named": ("QUERY: call p()", "dependencies: [{job: caller}]"),
        "asset": ("", ""),
    }
    files = {
        "optimus.yaml": "project: {name: shop}\nnamespaces: [{name: n, job: {path: jobs}}]\n",
        "sql/a.sql": "select '{{ Date .DSTART }}'",
        "sql/b.sql": """select '{{1,2},{3,4}}', '{{"a"}}' from orders""",
        "sql/checks/c.sql": "select 1 where false",
        "jobs/asset/assets/query.sql": "select 1;\ncall p()",
        **{f"jobs/{name}/job.yaml": SCHEDULED % (name, config) + keys for name, (config, keys) in jobs.items()},
    }
    write(tmp_path, files)
    report = prime("job", "validate", "-o", "json", folder=tmp_path).json()
    assert [one["check"] for one in report["errors"]] == ["ignored_setting"]
    assert sorted((one["file"], one["key"]) for one in (*report["errors"], *report["warnings"])) == [
        ("jobs/asset/assets/query.sql", ""),
        ("jobs/caller/job.yaml", "task.config"),
        ("jobs/reader/job.yaml", "files"),
        ("jobs/template/job.yaml", "files"),  # the action
        ("jobs/template/job.yaml", "files"),  # the checks beside its query
    ]
