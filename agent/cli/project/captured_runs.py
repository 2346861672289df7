"""`prime run import --capture`: the results of each DAG in a capture of Airflow, and its assets."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime
from itertools import batched
from pathlib import Path
from typing import Any

import click
import msgspec

from agent.cli import api
from agent.cli.common import REFUSED, USAGE, count, fail
from agent.cli.project.captured_assets import AssetImport, outcome_lines
from agent.cli.project.captures import with_dags
from agent.cli.terminal import formatting
from agent.cli.terminal.streams import plain
from agent.client.errors import Refused
from agent.project.airflow.capture.content import Capture, CapturedDag, Result
from agent.project.airflow.listed_runs import ticks_by_end
from agent.project.requests import APPLY_S
from agent.util.text import listed
from prime._dag_contract import IMPORTED_RESULTS_MAX, job_name


def import_capture(client: api.Client, project: str, file: Path, only: str | None) -> None:
    """Import the results and the assets of each applied DAG. only: the one job or DAG to import."""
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
    runs = _RunImport(client, project, capture, applied)
    accepted = {dag_id: dag for dag_id, dag in dags.items() if runs.send_results(dag_id)}
    assets = AssetImport(client, project, capture)
    assets.run(accepted)
    for dag_id in (one for one in accepted if one not in assets.failed):
        runs.finish(dag_id)
    left_behind = [str(note) for note in capture.left_behind if note.dag in ("", *dags)]
    left_behind += (f"{listed(dag_ids, 20)} could not be imported: {why}" for why, dag_ids in runs.refused.items())
    left_behind += assets.left_behind
    if not runs.refused:  # or else the assets of the refused DAGs would seem unused
        left_behind += assets.unused() if only is None else assets.unused_by(next(iter(dags)))
    result = {
        "imported": runs.imported,
        "without_success": [dag_id for dag_id, dag in dags.items() if not _has_success(dag)],
        "not_applied": sorted(captured.keys() - dags.keys()),
        "not_paused": [dag_id for dag_id, dag in dags.items() if not dag.paused],
        "assets": assets.outcomes,
        "left_behind": left_behind,
    }
    formatting.output(result, _show)
    for text in (*_warnings(dags, applied), *left_behind):
        formatting.note(plain(f"warning: {text}"))
    if runs.refused or assets.failed:
        cure = "fix the cause, and repeat this import before you enable the jobs"
        fail("some DAGs were not fully imported", REFUSED, hint=cure)


class _RunImport:
    """The import of some DAGs' results and statuses.

    Attributes:
        imported: for each DAG with results, their numbers and the latest tick.
        refused: the DAGs for each reason that the agent has given.
    """

    def __init__(self, client: api.Client, project: str, capture: Capture, applied: Mapping[str, api.JobView]) -> None:
        self._client = client
        self._project = project
        self._capture = capture
        self._applied = applied
        self.imported: list[dict[str, Any]] = []
        self.refused: dict[str, list[str]] = {}

    def send_results(self, dag_id: str) -> bool:
        """Import the results of a DAG, and return whether the agent has accepted them."""
        results = self._results(dag_id)
        try:
            batches = [*batched(results, IMPORTED_RESULTS_MAX, strict=False)] or [()]
            new = sum(self._send(dag_id, batch, complete=False) for batch in batches)
        except Refused as refusal:
            self.refused.setdefault(refusal.detail, []).append(dag_id)
            return False
        if results:
            failed = sum(one["state"] == "failed" for one in results)
            counts = {"results": len(results), "failed": failed, "new": new}
            latest = results[-1]["scheduled_at"]
            self.imported.append({"dag": dag_id, "job": job_name(dag_id), "scheduled_at": latest, **counts})
        return True

    def finish(self, dag_id: str) -> None:
        """Report that all of a DAG is imported, so that it can be enabled."""
        self._send(dag_id, (), complete=True)

    def _results(self, dag_id: str) -> list[api.ImportedResult]:
        """Return one result for each tick. Airflow 2 stores no tick, and a timetable can run after its data ends."""
        captured = self._capture.dags[dag_id].results
        ticks = {}
        if captured and self._capture.airflow.startswith("2."):
            ticks = ticks_by_end(self._client.get(("projects", self._project, "jobs", job_name(dag_id)))["yaml"])
        newest = {ticks.get(one.due, one.due): one for one in captured}
        return [_as_sent(tick, one) for tick, one in newest.items()]

    def _send(self, dag_id: str, results: Sequence[api.ImportedResult], *, complete: bool) -> int:
        dag = self._capture.dags[dag_id]
        job = job_name(dag_id)
        body: api.RunImportBody = {
            "captured_at": _text(self._capture.captured_at),
            "paused": dag.paused,
            "running": bool(dag.unfinished) and not _is_continuous(self._applied[job]),  # which is never idle
            "results": results,
            "unscheduled": msgspec.to_builtins(dag.unscheduled),
            "complete": complete,
        }
        answer = self._client.post(("projects", self._project, "jobs", job, "imported-runs"), body, read_s=APPLY_S)
        return answer["imported"]


def _as_sent(tick: datetime, result: Result) -> api.ImportedResult:
    return {
        "scheduled_at": _text(tick),
        "state": result.state,
        "started_at": _text(result.started_at),
        "finished_at": _text(result.finished_at),
    }


def _has_success(dag: CapturedDag) -> bool:
    return any(one.state == "success" for one in dag.results)


def _text(at: datetime) -> str:
    """Return a time for the API."""
    return at.astimezone(UTC).isoformat().replace("+00:00", "Z")


def _show(result: Mapping[str, Any]) -> None:
    for one in result["imported"]:
        numbers = f"{count(one['results'], 'result')} up to {one['scheduled_at']}"
        click.echo(plain(f"{one['job']}: imported {numbers} ({one['new']} new, {one['failed']} failed)"))
    for line in outcome_lines(result["assets"]):
        click.echo(plain(line))
    if names := result["without_success"]:
        click.echo(plain(f"no scheduled run has succeeded in Airflow: {', '.join(names)}"))
    if names := result["not_applied"]:
        click.echo(plain(f"left out, because they are not applied: {', '.join(names)}"))


def _warnings(dags: Mapping[str, CapturedDag], applied: Mapping[str, api.JobView]) -> Iterator[str]:
    again = "capture again, and repeat this import. Until then, the job cannot be enabled"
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
