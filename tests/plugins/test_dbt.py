"""The task `dbt` with real dbt. Each start of dbt takes seconds, so one project shows many things."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from agent.plugins.programs.dbt_task import find_project
from agent.plugins.programs.reporting import FAILED, WRONG_CONFIG, Failure
from tests.plugins.attempts import Host, write
from tests.plugins.real_packages import DBT_DUCKDB, online, online_host, outputs_of

PROJECT = {
    "dbt/dbt_project.yml": "{name: shop, profile: shop, models: {+tags: daily}}",
    "dbt/profiles.yml": """shop: {target: a, outputs: {a: {type: duckdb, path: "{{ env_var('DATABASE') }}"}}}""",
    "dbt/packages.yml": "packages: [{local: ../shared}]",
    "dbt/selectors.yml": "selectors: [{name: daily, definition: {union: ['tag:daily', {exclude: [weekly]}]}}]",
    "dbt/models/days.sql": "{{ config(materialized='table') }} select '{{ env_var('DSTART') }}' as day",
    "dbt/models/passing.sql": "{{ config(materialized='ephemeral') }} select * from {{ ref('days') }}",
    "dbt/models/orders.sql": "select {{ env_var('COLUMN') }} as day from {{ ref('passing') }}",
    "dbt/models/orders/below.sql": "select 1 as a",  # `--select orders` would include it
    "dbt/models/weekly.sql": "select misspelt from {{ ref('orders') }}",
    "dbt/tests/window.sql": "select * from {{ ref('orders') }} where day <> '2026-03-01T00:00:00Z'",
    "dbt/tests/filled.sql": "select * from {{ ref('days') }} where day is null",
    "shared/dbt_project.yml": "{name: shared, models: {+tags: daily, +schema: shared}}",
    "shared/models/orders.sql": "select 1 as a",
}


@pytest.mark.slow
@pytest.mark.no_cover
def test_a_retry_runs_only_the_nodes_that_failed_or_were_skipped(tmp_path: Path) -> None:
    host = online_host(tmp_path)
    config = {
        **online(),
        "PACKAGES": DBT_DUCKDB,
        "ARGS": "build --selector daily",
        "DATABASE": f"{tmp_path}/shop.duckdb",
        "DSTART": "2026-03-01T00:00:00Z",
        "DIR": "dbt",
    }
    code, output = host.run("dbt", PROJECT, **config, COLUMN="misspelt")
    left = outputs_of(host)
    assert code == FAILED, output
    assert "shop.orders" in output.splitlines()[-1]
    assert "misspelt" in output.splitlines()[-1]
    assert [left[key] for key in ("nodes", "passed", "errors", "skipped")] == [6, 4, 1, 1]
    assert left["failed"] == ["model.shop.orders"]
    assert not (host.attempts[-1] / "in/dbt/dbt_packages").exists()  # `in/` can be read-only

    code, output = host.run("dbt", {**PROJECT, ".outputs.json": json.dumps(left)}, **config, COLUMN="day")
    assert code == 0, output
    assert outputs_of(host) == {"nodes": 6, "passed": 6, "warned": 0, "errors": 0, "skipped": 0, "ran": 2, "failed": []}


def test_an_attempt_without_packages_is_refused(tmp_path: Path) -> None:
    assert Host(tmp_path).run("dbt", PROJECT)[0] == WRONG_CONFIG


def test_the_only_project_needs_no_name(tmp_path: Path) -> None:
    write(tmp_path, {"one/dbt_project.yml": ""})
    assert find_project(tmp_path, "") == tmp_path / "one"
    write(tmp_path, {"two/dbt_project.yml": ""})
    assert find_project(tmp_path, "two") == tmp_path / "two"
    for named in ("", "three"):
        with pytest.raises(Failure):
            find_project(tmp_path, named)
