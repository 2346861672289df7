"""dbt's models as tables, with real dbt and DuckDB. dbt starts slowly, so one project shows many things."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from agent.config.task_environment import DEVELOPMENT
from agent.project import dbt_listing
from tests.cli.terminal import Answer, prime
from tests.e2e.agents import AgentProcess
from tests.plugins.attempts import write
from tests.plugins.real_packages import CACHE, DBT_DUCKDB

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

ENDED = {"start_date": "2024-01-01", "end_date": "2024-02-01", "interval": "@daily"}  # no tick comes during the test
DAILY = {"version": 3, "owner": "me", "schedule": ENDED}
SCHEMA = {
    "sources": [{"name": "shop", "schema": "raw", "tables": [{"name": "orders"}]}],
    "models": [
        {"name": "orders", "config": {"materialized": "table"}, "columns": [{"name": "id", "data_tests": ["unique"]}]}
    ],
}
LOAD = "create schema raw; create table raw.orders as select 1 as id union all select 1"


def project(database: Path) -> dict[str, str]:
    script = f"import duckdb\nduckdb.connect({str(database)!r}).execute({LOAD!r})\n"
    load = {"name": "python", "config": {"REQUIREMENTS": "packages.txt"}}
    config = {"PACKAGES": DBT_DUCKDB, "ARGS": "build --exclude rates", "MODELS": "true", "KEY": "{{ .secret.KEY }}"}
    config["TABLE_STATS"] = "true"
    report = {"name": "shell", "config": {"SCRIPT": "true"}}
    return {
        "optimus.yaml": "{project: {name: shop}, namespaces: [{name: n, job: {path: jobs}}]}",
        "jobs/load/job.yaml": json.dumps({**DAILY, "name": "load", "task": load, "writes": ["RAW.orders"]}),
        "jobs/load/assets/main.py": script,
        "jobs/load/assets/packages.txt": DBT_DUCKDB.replace(" ", "\n"),
        "jobs/models/job.yaml": json.dumps(
            {**DAILY, "name": "models", "files": ["dbt"], "task": {"name": "dbt", "config": config}}
        ),
        "jobs/report/job.yaml": json.dumps({**DAILY, "name": "report", "task": report, "reads": ["main.days"]}),
        "dbt/dbt_project.yml": "{name: shop, profile: shop}",
        "dbt/profiles.yml": f"shop: {{target: a, outputs: {{a: {{type: duckdb, path: {database}}}}}}}",
        "dbt/models/schema.yml": json.dumps(SCHEMA),
        "dbt/models/inner.sql": "{{ config(materialized='ephemeral') }} select * from {{ source('shop', 'orders') }}",
        "dbt/models/orders.sql": "select * from {{ ref('inner') }} -- {{ env_var('KEY') }} {{ env_var('DSTART') }}",
        "dbt/models/rates.sql": "select 1 as rate",
        "dbt/models/daily.sql": "{{ config(alias='days') }} select * from {{ ref('orders') }}, {{ ref('rates') }}",
    }


@pytest.fixture
def agent(tmp_path: Path) -> Iterator[AgentProcess]:
    options = ("--executors", "process", "--python-cache", str(CACHE), "--task-environment", ",".join(DEVELOPMENT))
    one = AgentProcess(tmp_path / "agent", *options)
    one.start()
    yield one
    one.leave()


def test_a_dbt_job_waits_for_the_writer_of_its_source_and_a_failed_test_shows_at_its_model(
    agent: AgentProcess, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder, database = tmp_path / "project", tmp_path / "shop.duckdb"
    write(folder, project(database))

    def typed(*words: str, code: int = 0) -> Answer:
        variables = {"PRIME_PYTHON_CACHE": str(CACHE), "DBT_TARGET": "of_the_laptop"}
        done = prime("--host", agent.url, *words, folder=folder, env=variables, stdin="open sesame\n")
        assert done.code == code, done.out + done.err
        return done

    def table(name: str) -> Any:
        found = typed("table", "show", name, "-o", "json").json()
        return found | {key: [one.rpartition("/")[2] for one in found[key]] for key in ("upstream", "downstream")}

    planned = typed("job", "plan", "-o", "json", code=5).json()["dependencies"]
    assert {(one["job"], one["on"]) for one in planned} == {
        ("shop/models", "shop/load"),
        ("shop/report", "shop/models"),
    }
    with monkeypatch.context() as patch:
        patch.setattr(dbt_listing, "LIST_S", 0)  # dbt must not run again for the same files
        typed("job", "apply")
        typed("job", "plan")
    assert not database.exists()
    typed("secret", "set", "KEY")
    assert table("main.orders")["result"] == "unknown"

    typed("replay", "create", "models", "2024-01-02")
    typed("replay", "create", "load", "2024-01-02", "--wait")
    agent.wait_final(typed("run", "list", "--job", "models", "-o", "json").json()["runs"][0]["id"], 300)
    orders, days = table("main.orders"), table("main.days")
    (test,) = orders["model"]["failed_tests"]
    assert (orders["model"]["result"], "unique_orders_id" in test, days["model"]["result"]) == (
        "built",
        True,
        "skipped",
    )
    assert (orders["state"], orders["upstream"], orders["downstream"]) == ("open", ["RAW.orders"], ["main.days"])
    assert (days["upstream"], days["readers"]) == (["main.orders", "main.rates"], ["shop/report"])
    assert (table("raw.orders")["downstream"], table("main.rates")["state"]) == (["main.orders"], "external")
    assert "unique_orders_id" in typed("table", "show", "main.orders").out
    assert (orders["rows"], orders["columns"]) == (2, [{"name": "id", "type": "INTEGER", "description": ""}])
    assert "-- *** 2024" in typed("table", "show", "main.orders", "--sql").out
    (problem,) = typed("problems", "-o", "json").json()["problems"]
    assert "having count(*) > 1" in typed(*problem["output"].split("`")[1].split()[1:]).out

    write(folder, {"dbt/models/daily.sql": "select * from {{ ref('misspelt') }}"})
    refused = typed("job", "apply", code=4).err
    assert ("jobs/models/job.yaml" in refused, "misspelt" in refused, "Traceback" in refused) == (True, True, False)
