"""Where a command with a cluster imports DAG files: here, or in a one-off run on an agent (docs/design/dags.md)."""

from __future__ import annotations

import uuid
import zlib
from contextlib import suppress
from dataclasses import replace
from http import HTTPStatus
from typing import Final

from agent.cli import api
from agent.cli.terminal import formatting
from agent.client.errors import ClientError, Refused, suppress_refused
from agent.project.airflow.facts import Facts
from agent.project.airflow.imports import DagImport, Imported
from agent.project.airflow.rejections import AssetUse
from agent.project.children import ChildFailed
from agent.project.folder import FolderJob, JobOnDisk
from agent.project.jobs_files import as_yaml
from agent.project.requests import APPLY_S, job_body, send_jobs
from prime._dag_contract import FACTS, FACTS_OFFSET

FACTS_BYTES_MAX: Final = 128 * 1024 * 1024  # P12
_WAIT_S: Final = 10


def import_dags(client: api.Client, project: str, order: DagImport, *, is_plan: bool) -> Imported:
    """Import the DAG files of a namespace with what its tasks get, if the caller may. Raises ChildFailed, OSError."""
    imported = _import(client, project, order, is_plan=is_plan)
    cluster = client.get(("cluster",))
    hosts = sum("process" in agent["executors"] for agent in cluster["agents"])
    return replace(imported, has_several_hosts=hosts > 1, missing=_missing(client, project, order, imported.facts))


def _missing(client: api.Client, project: str, order: DagImport, facts: Facts | None) -> dict[str, AssetUse]:
    """Return the assets of the applied DAGs that may be in a file which cannot be imported. Their jobs stay."""
    missing: dict[str, AssetUse] = {}
    if facts is None or not facts.errors:
        return missing
    found = {dag.job for dag in facts.dags}
    with suppress_refused(HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND):  # a new namespace, or another team's
        for job in client.get(("projects", project, "namespaces", order.namespace, "jobs"))["jobs"]:
            if job["dag"] and job["name"] not in found:
                uses = client.get(("projects", project, "jobs", job["name"], "imported-assets"))
                needed = frozenset((*uses["awaited"], *uses["histories"]))
                missing[job["name"]] = AssetUse(needed, frozenset(uses["outlets"]))
    return missing


def _import(client: api.Client, project: str, order: DagImport, *, is_plan: bool) -> Imported:
    secrets, denial = _secrets(client, project, order.namespace)
    withheld = order.depending_on(secrets or ())
    if not order.source.mounts:
        return Imported(order.run_here({}), withheld)
    if not any((withheld, order.source.image, denial)) and order.has_paths_here():
        return Imported(order.run_here({}), knows_secrets=True)
    if secrets is None and is_plan:
        denial = denial or "the project is not applied yet"  # a run would create it
    if not denial:
        try:
            return Imported(order.facts_in(_run(client, project, order, secrets or {})), knows_secrets=True)
        except Refused as error:
            causes = "; ".join(dict.fromkeys(one["message"] for one in error.problems)) or error.detail
            if error.status != HTTPStatus.FORBIDDEN:
                raise ChildFailed(f"the cluster rejected the DAG import: {causes}") from None
            denial = causes
    return Imported(None if order.source.image else order.run_here({}), withheld, denial, knows_secrets=True)


def _secrets(client: api.Client, project: str, namespace: str) -> tuple[dict[str, str] | None, str]:
    """Return the secrets that a namespace gets with their keys, or None, and why the caller may not list them."""
    try:
        try:
            found = client.get(("projects", project, "secrets"), consistent=True)
        except Refused as error:
            if error.code != "no_leader":
                raise
            found = client.get(("projects", project, "secrets"))  # a plan needs no leader
    except Refused as error:
        if error.status not in (HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND):
            raise
        return None, error.detail if error.status == HTTPStatus.FORBIDDEN else ""
    places = [(one["namespace"], one["name"], "") for one in found["external"]]
    places += [(one["namespace"], one["name"], one.get("key", "")) for one in found["secrets"]]
    return {name: key for own, name, key in sorted(places) if own in ("", namespace)}, ""


def _run(client: api.Client, project: str, order: DagImport, secrets: dict[str, str]) -> bytes:
    """Run the reader on an agent, and return its JSON. Raises ChildFailed, ClientError."""
    keys, assets = order.as_job(secrets)
    path = f"{order.packer.project_file}#import"
    job = FolderJob(order.namespace, JobOnDisk(path, as_yaml(keys), assets, ()), order.packer)
    url: Final = ("projects", project, "namespaces", order.namespace, "runs")
    body = {"spec": job_body(job), "reason": "import of the DAG files"}
    key = uuid.uuid4().hex
    accepted = send_jobs(lambda sent: client.post(url, sent, key=key, read_s=APPLY_S), body)
    for text in (f"using an agent to import the DAG files in {order.namespace}", *accepted["notes"]):
        formatting.note(f"note: {text}")
    run = _ended(client, accepted["run"])
    if run["state"] != "success":
        raise ChildFailed(f"the import failed on the agent: {_cause(client, run)}; see `prime run logs {run['id']}`")
    outputs = client.get(("runs", run["id"], "outputs"), consistent=True)["outputs"]
    try:
        packed = bytes(ord(letter) - FACTS_OFFSET for letter in outputs[-1]["outputs"][FACTS])
        return zlib.decompressobj().decompress(packed, FACTS_BYTES_MAX)
    except LookupError, TypeError, ValueError, zlib.error:
        raise ChildFailed(f"the DAG import on the agent returned no result; see `prime run show {run['id']}`") from None


def _ended(client: api.Client, run: api.RunView) -> api.RunView:
    """Wait for the end of a run, which has a deadline. Ctrl-C cancels it."""
    run_id = run["id"]
    is_noted = False
    try:
        while run["finished_at"] is None:
            run = client.patient(lambda: client.poll(("runs", run_id, "wait"), _WAIT_S))["run"]
            if run["state"] == "queued" and not is_noted:
                is_noted = True
                formatting.note(f"the import has not started yet; `prime run explain {run_id}` shows why")
    except KeyboardInterrupt:
        with suppress(ClientError):
            client.post(("runs", run_id, "cancel"))
        raise
    return run


def _cause(client: api.Client, run: api.RunView) -> str:
    """Return the last line of a failed import, or else the reason of its end."""
    instance = run["instances"][0]
    if instance["reason"] == "exit_code":
        log = client.text(("runs", run["id"], "instances", instance["name"], "logs"), stream="stderr", tail=1)
        if line := b"".join(log).decode(errors="replace").strip():
            return line
    return instance["message"] or instance["reason"] or run["state"]
