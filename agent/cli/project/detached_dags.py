"""The applied DAGs that lose their asset links, because they are rejected while the other DAGs are applied."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from http import HTTPStatus
from typing import TYPE_CHECKING, Any

from agent.cli.common import listed
from agent.client.errors import suppress_refused

if TYPE_CHECKING:
    from agent.cli import api
    from agent.project.airflow.dag_folders import DagFolder


def detached_dag_warnings(client: api.Client, project: str, folders: Mapping[str, DagFolder]) -> Iterator[str]:
    """Yield a warning for each namespace with such DAGs. folders: by namespace."""
    for namespace, folder in folders.items():
        if not (folder.errors and folder.jobs):
            continue
        if names := _detached(client, project, namespace, folder):
            yield (
                f"warning: DAGs that use assets are left out of this apply: {listed(names)}. Once the other DAGs in "
                f"{namespace} are applied, their updates do not start these DAGs or reach their inlet_events, and "
                "`&` conditions ignore these DAGs' outlets. Fix the errors and apply again, then rerun any "
                "producers that ran in between"
            )


def _detached(client: api.Client, project: str, namespace: str, folder: DagFolder) -> list[str]:
    accepted = {job.path.rpartition("#")[2] for job, _parents in folder.jobs}
    with suppress_refused(HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND):
        jobs = client.get(("projects", project, "namespaces", namespace, "jobs"))["jobs"]
        left_out = [job["name"] for job in jobs if job["dag"] and job["name"] not in accepted]
        return [name for name in left_out if _uses_assets(client.get(("projects", project, "jobs", name))["spec"])]
    return []


def _uses_assets(spec: Mapping[str, Any]) -> bool:
    has_tables = any(step.get("reads") or step.get("writes") for step in spec.get("steps") or ())
    return has_tables or "asset_events" in (spec.get("params") or ())
