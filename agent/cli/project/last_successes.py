"""`prime run import --capture`: the last scheduled success of each DAG in a capture of Airflow."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import click

from agent.cli import api
from agent.cli.common import USAGE, count, fail
from agent.cli.project.captures import with_dags
from agent.cli.terminal import formatting
from agent.cli.terminal.streams import plain
from agent.project.airflow.capture.content import CapturedDag, Success
from agent.project.airflow.listed_runs import tick_ending_at
from prime._dag_contract import job_name


def import_successes(client: api.Client, project: str, file: Path, only: str | None) -> None:
    """Report the last success of each applied DAG. only: the one job or DAG to report."""
    captured = with_dags(file).dags
    if only is not None:
        captured = {dag_id: dag for dag_id, dag in captured.items() if only in (dag_id, job_name(dag_id))}
        if not captured:
            fail(plain(f"DAG {only} was not found in {file}"), USAGE)
    applied = {job["name"] for job in client.get(("projects", project, "jobs"), consistent=True)["jobs"]}
    dags = {dag_id: dag for dag_id, dag in captured.items() if job_name(dag_id) in applied}
    if not dags:
        fail(plain(f"no selected DAG in {file} is applied to project {project}; run `prime job apply` first"), USAGE)
    imported = []
    for dag_id, dag in dags.items():
        tick = _tick(client, project, job_name(dag_id), dag.last_success or Success())
        if tick is not None:
            body: api.ReportBody = {"scheduled_at": f"{tick.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}", "state": "success"}
            run = client.post(("projects", project, "jobs", job_name(dag_id), "imported"), body)["run"]
            imported.append({"dag": dag_id, "job": run["job"], "run": run["id"], "scheduled_at": run["scheduled_at"]})
    result = {
        "imported": imported,
        "without_success": sorted(dags.keys() - {one["dag"] for one in imported}),
        "not_applied": sorted(captured.keys() - dags.keys()),
        "not_paused": [dag_id for dag_id, dag in dags.items() if not dag.paused],
    }
    formatting.output(result, _show)
    for text in _warnings(dags):
        formatting.note(plain(f"warning: {text}"))


def _tick(client: api.Client, project: str, job: str, success: Success) -> datetime | None:
    """Return the tick of a run. Airflow 2 does not store it, and a timetable can run later than its data ends."""
    if success.run_after is not None or success.data_interval_end is None:
        return success.run_after
    return tick_ending_at(client.get(("projects", project, "jobs", job))["yaml"], success.data_interval_end)


def _show(result: Mapping[str, Any]) -> None:
    for one in result["imported"]:
        click.echo(plain(f"{one['run']} imported for {one['job']} at {one['scheduled_at']}: success"))
    if names := result["without_success"]:
        click.echo(plain(f"no scheduled run has succeeded in Airflow: {', '.join(names)}"))
    if names := result["not_applied"]:
        click.echo(plain(f"left out, because they are not applied: {', '.join(names)}"))


def _warnings(dags: Mapping[str, CapturedDag]) -> Iterator[str]:
    again = "capture again, and repeat this import before you enable the job"
    for dag_id, dag in dags.items():
        if not dag.paused:
            yield f"{dag_id} was not paused, so Airflow may have run it since; pause it, {again}"
        elif dag.unfinished:
            runs = count(dag.unfinished, "unfinished run")
            yield f"{dag_id} had {runs}, which stopped when it was paused; let Airflow finish that work, {again}"
