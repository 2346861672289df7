"""Captures of Airflow in format 1, which has only the last success of each DAG, and not its times."""

from __future__ import annotations

from typing import Any, Final

FORMATS: Final = (1,)


def upgrade(content: dict[str, Any]) -> None:
    """Convert the JSON of an old capture in place. A DAG's last success becomes a result that took no time."""
    for dag in content.get("dags", {}).values():
        last = dag.pop("last_success", None) or {}
        if due := last.get("run_after") or last.get("data_interval_end"):
            dag["results"] = [f"success {due} {due} {due}"]
