"""`prime run import --capture`: the last scheduled success of each DAG in a capture of Airflow, and its assets."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import click

from agent.cli import api
from agent.cli.common import REFUSED, USAGE, count, fail
from agent.cli.project.captured_assets import AssetImport, outcome_lines
from agent.cli.project.captures import with_dags
from agent.cli.terminal import formatting
from agent.cli.terminal.streams import plain
from agent.project.airflow.capture.content import Capture, CapturedDag, Success
from agent.project.airflow.listed_runs import tick_ending_at
from prime._dag_contract import job_name


def import_successes(client: api.Client, project: str, file: Path, only: str | None) -> None:
    """Import the last success and the assets of each applied DAG. only: the one job or DAG to import."""
    capture = with_dags(file)
    captured = capture.dags
    if only is not None:
        captured = {dag_id: dag for dag_id, dag in captured.items() if only in (dag_id, job_name(dag_id))}
        if not captured:
            fail(plain(f"DAG {only} was not found in {file}"), USAGE)
    applied = {job["name"]: job for job in client.get(("projects", project, "jobs"), consistent=True)["jobs"]}
    dags = {dag_id: dag for dag_id, dag in captured.items() if job_name(dag_id) in applied}
    if not dags:
        fail(plain(f"no selected DAG in {file} is applied to project {project}; run `prime job apply` first"), USAGE)
    imported = []
    for dag_id, dag in dags.items():
        tick = _tick(client, project, job_name(dag_id), dag.last_success or Success())
        if tick is not None:
            body: api.ReportBody = {"scheduled_at": _text(tick), "state": "success"}
            run = client.post(("projects", project, "jobs", job_name(dag_id), "imported"), body)["run"]
            imported.append({"dag": dag_id, "job": run["job"], "run": run["id"], "scheduled_at": run["scheduled_at"]})
    assets = AssetImport(client, project, capture)
    assets.run(dags)
    left_behind = [*_not_captured(capture, file, dags), *assets.left_behind]
    left_behind += assets.unused() if only is None else assets.unused_by(next(iter(dags)))
    result = {
        "imported": imported,
        "without_success": sorted(dags.keys() - {one["dag"] for one in imported}),
        "not_applied": sorted(captured.keys() - dags.keys()),
        "not_paused": [dag_id for dag_id, dag in dags.items() if not dag.paused],
        "assets": assets.outcomes,
        "left_behind": left_behind,
    }
    formatting.output(result, _show)
    for text in (*_warnings(dags, applied), *left_behind):
        formatting.note(plain(f"warning: {text}"))
    if assets.has_failed:
        cure = "fix the cause, and repeat this import before you enable the jobs"
        fail("some assets were not imported", REFUSED, hint=cure)


def _text(at: datetime) -> str:
    """Return a time for the API. Only that of a continuous DAG has a fraction of a second."""
    return at.astimezone(UTC).isoformat().replace("+00:00", "Z")


def _not_captured(capture: Capture, file: Path, dags: Mapping[str, CapturedDag]) -> Iterator[str]:
    """Yield a sentence for each thing that a capture lacks for some DAGs."""
    if capture.assets is None and "assets" not in capture.unread:
        lacked = "asset state, past and queued asset events, pending partitions or partitioned DAGs' runs"
        yield f"{file} was made by an older script, and has no {lacked}; if your DAGs use these, capture again"
    yield from (str(note) for note in capture.left_behind if note.dag in ("", *dags))


def _tick(client: api.Client, project: str, job: str, success: Success) -> datetime | None:
    """Return the tick of a run. Airflow 2 does not store it, and a timetable can run later than its data ends."""
    if success.run_after is not None or success.data_interval_end is None:
        return success.run_after
    return tick_ending_at(client.get(("projects", project, "jobs", job))["yaml"], success.data_interval_end)


def _show(result: Mapping[str, Any]) -> None:
    for one in result["imported"]:
        click.echo(plain(f"{one['run']} imported for {one['job']} at {one['scheduled_at']}: success"))
    for line in outcome_lines(result["assets"]):
        click.echo(plain(line))
    if names := result["without_success"]:
        click.echo(plain(f"no scheduled run has succeeded in Airflow: {', '.join(names)}"))
    if names := result["not_applied"]:
        click.echo(plain(f"left out, because they are not applied: {', '.join(names)}"))


def _warnings(dags: Mapping[str, CapturedDag], applied: Mapping[str, api.JobView]) -> Iterator[str]:
    again = "capture again, and repeat this import before you enable the job"
    for dag_id, dag in dags.items():
        if not dag.paused:
            yield f"{dag_id} was not paused, so Airflow may have run it since; pause it, {again}"
        elif dag.unfinished and _is_continuous(applied[job_name(dag_id)]):
            yield (
                f"{dag_id} is @continuous and was paused during a run, whose interval prime will cover again; "
                "leave it paused, and before you enable the job, wait for its running tasks to end "
                "and undo any of that run's work that must not be repeated"
            )
        elif dag.unfinished:
            runs = count(dag.unfinished, "unfinished run")
            yield f"{dag_id} had {runs}, which stopped when it was paused; let Airflow finish that work, {again}"


def _is_continuous(job: api.JobView) -> bool:
    trigger = job["trigger"]
    return trigger is not None and trigger["continuous"]
