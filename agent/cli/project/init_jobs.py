"""The jobs that `prime init --with` adds. Each has its files by their paths in the job's folder.

`@OWNER@` and `@PROJECT@` stand for the names of the user and the project.
"""

from __future__ import annotations

from typing import Final

DBT_PACKAGES: Final = "dbt-core==1.10.23 dbt-duckdb==1.12.0"

_PYTHON: Final = {
    "orders_jobs.py": '''\
# To add a package, run `uv add NAME`.
import prime


# To schedule it, add cron="0 2 * * *" and start="2026-01-01".
@prime.job(name="hello-python", owner="@OWNER@", window="1d")
def orders(run: prime.Run, product: str = "coffee"):
    """Print a day's orders and return the row count."""
    rows = [(run.day, "tea", 3), (run.day, product, 5)]
    for row in rows:
        print(*row)
    return {"rows": len(rows)}
''',
    "test_orders.py": """\
# `uv run pytest` calls the functions directly. `prime test` runs job.test.yaml on an agent.
import prime
from orders_jobs import orders


def test_it_counts_the_orders_of_a_day():
    assert orders(prime.Run.of("2026-01-04")) == {"rows": 2}
""",
    "job.test.yaml": """\
version: 1
job: hello-python
at: 2026-01-05T02:00:00Z

tests:
  - name: it prints the orders of the day before
    given: {/python: real}
    expect:
      /python: {output: {has: [2026-01-04, coffee]}, outputs: {rows: 2}}
""",
}
_SQL: Final = {
    "job.yaml": """\
version: 3
name: hello-sql
owner: @OWNER@
behavior:
  needs_ticks: all                    # each run loads its own day
  retry:
    rules: [{exit_code: 65, action: fail}]   # do not retry a failed check
task:
  name: sql                           # runs assets/query.sql and assets/checks/*.sql in one transaction
  window: {size: 1d}
  config:
    URL: sqlite:////tmp/@PROJECT@-@OWNER@.sqlite   # or duckdb:////PATH, or a secret with postgresql://...
    TABLE: orders
""",
    "assets/query.sql": """\
create table if not exists orders (day text, product text, amount integer);

-- Deleting the window's rows first makes retries and backfills safe.
delete from orders where day >= '{{ .START_DATE }}' and day < '{{ .END_DATE }}';

-- Sample data: two orders for every day. Replace it with your source table.
with recursive days (day) as (
  select '2020-01-01' union all select date(day, '+1 day') from days where day < '{{ .END_DATE }}'
), products (product, amount) as (values ('tea', 3), ('coffee', 5))
insert into orders
select day, product, amount from days, products where day >= '{{ .START_DATE }}' and day < '{{ .END_DATE }}';
""",
    "assets/checks/positive_amounts.sql": """\
-- A check selects invalid rows. If there are any, the load is rolled back.
select * from orders where day >= '{{ .START_DATE }}' and day < '{{ .END_DATE }}' and amount <= 0
""",
    "job.test.yaml": """\
version: 1
at: 2026-01-05T02:00:00Z
with:
  config: {URL: "sqlite:///{{ .test.dir }}/test.sqlite"}   # a separate database for each test

tests:
  - name: it loads the orders of the day before
    given: {/sql: real}
    expect:
      /sql: {outputs: {rows: 2}, assets: {query.sql: {has: "day >= '2026-01-04'"}}}
""",
}
_DBT: Final = {
    "job.yaml": f"""\
version: 3
name: hello-dbt
owner: @OWNER@
behavior:
  needs_ticks: all                    # each run loads its own day
files: [./warehouse]
task:
  name: dbt                           # runs `dbt build`
  window: {{size: 1d}}
  config:
    DIR: warehouse
    PACKAGES: {DBT_PACKAGES}
    DUCKDB_FILE: /tmp/@PROJECT@-@OWNER@.duckdb    # profiles.yml reads it
""",
    "warehouse/dbt_project.yml": """\
name: warehouse
profile: warehouse
flags:
  send_anonymous_usage_stats: false
""",
    "warehouse/profiles.yml": """\
warehouse:
  target: local
  outputs:
    local:
      type: duckdb
      path: "{{ env_var('DUCKDB_FILE') }}"
""",
    "warehouse/models/orders.sql": """\
{{ config(materialized='incremental', incremental_strategy='delete+insert', unique_key='day') }}

-- DSTART is the start of the run's window, even in a backfill.
select date '{{ env_var("DSTART")[:10] }}' as day, product, amount
from (values ('tea', 3), ('coffee', 5)) as delivered (product, amount)
""",
    "warehouse/models/orders.yml": """\
models:
  - name: orders
    columns:
      - name: amount
        data_tests: [not_null]
""",
    "job.test.yaml": """\
version: 1
at: 2026-01-05T02:00:00Z
timeout: 10m                          # the first run installs dbt
with:
  config: {DUCKDB_FILE: "{{ .test.dir }}/test.duckdb"}   # a separate database for each test

tests:
  - name: it builds the model, and its test passes
    given: {/dbt: real}
    expect:
      /dbt: {outputs: {nodes: 2, passed: 2}}
""",
}
_PYTEST: Final = {
    "pyproject.toml": """\
[project]
name = "@PROJECT@-jobs"
version = "0.1.0"
requires-python = ">=3.10"
dependencies = []  # do not add prime: on PyPI that name belongs to another program

[dependency-groups]
dev = ["pytest"]

[tool.pytest.ini_options]
pythonpath = [".", "src"]  # where tasks find your modules
""",
    "conftest.py": '''\
"""Lets tests import the package `prime` of the installed command. Tasks get that package from their agent."""

import importlib.util
import shutil
import subprocess
import sys

if importlib.util.find_spec("prime") is None:
    if shutil.which("prime") is None:
        raise RuntimeError("the tests need the command `prime` on the PATH")
    folder = subprocess.check_output(["prime", "init", "--print-package"], text=True).strip()
    spec = importlib.util.spec_from_file_location("prime", f"{folder}/__init__.py")
    sys.modules["prime"] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(sys.modules["prime"])
''',
}
JOBS: Final = {"python": _PYTHON, "sql": _SQL, "dbt": _DBT}
"""By the name of their task."""


def job_name(task: str) -> str:
    """Return the name of the job with this task, and of its folder."""
    return f"hello-{task}"


def job_files(task: str, project: str, owner: str) -> dict[str, str]:
    """Return the files of the job with this task."""
    return {path: text.replace("@OWNER@", owner).replace("@PROJECT@", project) for path, text in JOBS[task].items()}


def pytest_files(project: str) -> dict[str, str]:
    """Return the files beside prime.yaml with which `uv run pytest` can call the functions of jobs."""
    return {path: text.replace("@PROJECT@", project.lstrip("-_.")) for path, text in _PYTEST.items()}
