"""A project with every kind of model: a daily load, two dbt jobs, and a daily report below each."""

from __future__ import annotations

import json
from typing import Any, Final

_NEWER: Final = "{% if is_incremental() %} where day > (select max(day) from {{ this }}) {% endif %}"
_RELOADED: Final = "{% if is_incremental() %} where loaded > (select max(loaded) from {{ this }}) {% endif %}"
_BY_FLAG: Final = _NEWER.replace("is_incremental()", "execute and load_relation(this) and not flags.FULL_REFRESH")
_APPEND: Final = "materialized='incremental'"
_MERGE: Final = f"{_APPEND}, incremental_strategy='merge', unique_key='id'"
_BATCHES: Final = (
    f"{_APPEND}, incremental_strategy='microbatch', batch_size='day', begin='2026-03-01', concurrent_batches=false, "
    "unique_key=('id' if target.type == 'postgres' else none)"
)


def _model(config: str, parent: str, where: str = "") -> str:
    relation = f"ref('{parent}')" if parent else "source('raw', 'events')"
    return (
        f"{{{{ config({config}, event_time='day') }}}} select id, day, cents, loaded from {{{{ {relation} }}}} {where}"
    )


MODELS: Final = {
    "stage": _model("materialized='view'", ""),
    "plain": _model("materialized='table'", "stage"),
    "appended": _model(f"{_APPEND}, on_schema_change='fail'", "plain", _NEWER),
    "micro": _model(_BATCHES, "stage"),
    "merged": _model(_MERGE, "micro", _NEWER),
    "micro_below": _model(_BATCHES, "appended"),
    "total": _model("materialized='table'", "micro_below"),
    "protected": _model(f"{_APPEND}, full_refresh=false", "stage", _NEWER),
    "careful": _model(f"{_MERGE}, meta={{'prime_handles_late_rows': true}}", "stage", _RELOADED),
    "second": _model(_APPEND, "merged", _BY_FLAG),
}
REPORTS: Final = {"report": "total", "second_report": "second"}  # the table that each reads
_SNAPSHOT: Final = """{% snapshot history %} {{ config(unique_key='id', strategy='check', check_cols=['cents']) }}
select id, cents from {{ ref('appended') }} {% endsnapshot %}"""
_SOURCES: Final = "sources: [{name: raw, schema: shop, tables: [{name: events, config: {event_time: day}}]}]"


def jobs(mode: str) -> dict[str, dict[str, Any]]:
    """Return the jobs by name, without the keys that all share. mode: the config INCREMENTAL."""
    daily = {"name": "container", "executor": "mock", "config": {"IMAGE": "none"}, "window": {"size": "1d"}}
    found: dict[str, dict[str, Any]] = {"load": {"task": daily, "writes": ["shop.events"]}}
    for name, table in REPORTS.items():
        found[name] = {"task": daily, "reads": [f"shop.{table}"]}
    for name, arguments in (("models", "build --exclude second"), ("marts", "build --select second")):
        config = {"MODELS": "true", "INSTALL": "false", "INCREMENTAL": mode, "ARGS": arguments, "TABLE_STATS": "true"}
        task = {"name": "dbt", "executor": "mock", "config": config}
        found[name] = {"task": task, "files": ["dbt"], "behavior": {"needs_ticks": "latest", "max_active_runs": 1}}
        found[name]["allow"] = ["empty_selector"]  # some shops have no model `second`
    return found


def files(models: dict[str, str], all_jobs: dict[str, dict[str, Any]], targets: dict[str, Any]) -> dict[str, str]:
    """Return the files of the project."""
    found = {
        "optimus.yaml": "{project: {name: p}, namespaces: [{name: n, job: {path: jobs}}]}",
        "dbt/dbt_project.yml": "{name: shop, profile: shop, flags: {send_anonymous_usage_stats: false}}",
        "dbt/profiles.yml": json.dumps({"shop": {"target": "live", "outputs": targets}}),
        "dbt/models/sources.yml": _SOURCES,
        "dbt/snapshots/history.sql": _SNAPSHOT,
    }
    for name, text in models.items():
        found[f"dbt/models/{name}.sql"] = text
    shared = {"version": 3, "owner": "me", "schedule": {"start_date": "2026-02-01", "interval": "0 2 * * *"}}
    for name, job in all_jobs.items():
        behavior = {"retry": {"count": 0}, **job.get("behavior", {})}
        found[f"jobs/{name}/job.yaml"] = json.dumps({"name": name, **shared, **job, "behavior": behavior})
    return found
