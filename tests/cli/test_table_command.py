"""`prime table` against a real agent, with shell, SQL and Python jobs that only their tables connect."""

from __future__ import annotations

import json
import sys
from pathlib import Path

import pytest

from tests.cli.project import Prime
from tests.framework.waiting import until

pytestmark = pytest.mark.e2e

SCHEDULE = {"start_date": "2024-01-01", "end_date": "2024-01-02", "interval": "0 2 * * *"}
PYTHON = """\
import prime

@prime.job(reads=["mart"], writes=["s3://out/report"])
def report():
    pass
"""


def test_a_shell_job_a_query_and_a_shell_job_run_in_order_through_their_tables(applied: Prime, folder: Path) -> None:
    database, copy = folder / "shop.sqlite", folder / "copy"
    sql = f'{sys.executable} -c \'import sqlite3, sys; db = sqlite3.connect("{database}", isolation_level=None); '
    load = sql + """db.executescript("CREATE TABLE orders AS SELECT 1 AS id UNION SELECT 2")'"""
    export = sql + f"""print(db.execute("SELECT * FROM mart").fetchall())' > {copy}"""
    query = "CREATE TABLE mart (id int); INSERT INTO mart SELECT id * 10 FROM orders"
    jobs = {
        "export": {"reads": ["MART"], "task": {"name": "shell", "config": {"SCRIPT": export}}},
        "daily": {"task": {"name": "sql", "config": {"URL": f"sqlite:///{database}", "TABLE": "mart", "QUERY": query}}},
        "load": {"reads": ["s3://drop"], "writes": ["orders"], "task": {"name": "shell", "config": {"SCRIPT": load}}},
    }
    for name, keys in jobs.items():
        job = {"version": 3, "name": name, "owner": "o", "schedule": {**SCHEDULE, "end_date": "2024-01-01T12:00"}}
        job |= {**keys, "behavior": {"catch_up": True}, "task": {**keys["task"], "window": {"size": "1d"}}}
        (folder / "jobs" / name).mkdir()
        (folder / "jobs" / name / "job.yaml").write_text(json.dumps(job))
    (folder / "jobs" / "report_jobs.py").write_text(PYTHON)
    assert applied("job", "apply").code == 0
    until(lambda: copy.exists() and copy.read_text(), "the export has run")
    assert copy.read_text() == "[(10,), (20,)]\n"
    assert [line.split() for line in applied("table", "list").out.splitlines()[1:]] == [
        ["mart", "daily", "complete", "2024-01-01", "2", "export,", "report"],
        ["orders", "load", "complete", "2024-01-01", "-", "daily"],
        ["s3://drop", "-", "external", "-", "-", "load"],
        ["s3://out/report", "report", "unscheduled", "-", "-", "-"],
    ]
    first = applied("table", "list", "-L", "1", "-o", "name")
    assert (first.out, "--limit" in first.err) == ("mart\n", True)
    shown = applied("table", "show", "mart").out.splitlines()
    assert [line.split() for line in shown[6:8]] == [["upstream", "orders"], ["downstream", "s3://out/report"]]
    assert shown[-1].split()[:4] == ["2024-01-02T02:00:00Z", "2024-01-01", "success", "2"]
    assert applied("table", "show", "marts").code == 4
