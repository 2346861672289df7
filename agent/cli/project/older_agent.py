"""Applying through a 0.30.0 agent during a rolling upgrade. It has no deployments, and misreads some jobs."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final, cast

from agent.cli.common import REFUSED, fail, listed
from agent.client.errors import Refused, suppress_refused
from agent.project.requests import APPLY_S, FILES, job_body, send_jobs

if TYPE_CHECKING:
    from agent.cli import api
    from agent.project.folder import FolderJob

_IGNORED: Final = ("notify", "window")
_JOINED: Final = ("warnings", "notes", "unused_state", "new_plugins")
_MENTIONED: Final = re.compile(r"""(^|[{,] *)["']?(notify|window)["']? *:""", re.MULTILINE)


def refuse_ignored_keywords(client: api.Client, jobs: Iterable[FolderJob]) -> None:
    """Exit if the agent is older than this release, and would ignore a keyword in one of these jobs' files."""
    files = dict.fromkeys(file for job in jobs for file in ((job.file.path, job.file.text), *job.file.parents))
    suspects = [(path, text) for path, text in files if _MENTIONED.search(text)]
    if not suspects or not client.has_older_agent():
        return
    from agent.jobspec.files.keywords import keywords_in
    from agent.jobspec.yaml_document import Problems, compose

    for path, text in suspects:
        for name, entry in keywords_in(compose(text, path, Problems())).items():
            if name in _IGNORED:
                message = f"{path}:{entry.position.line}: this agent is older than 0.31.0, and would ignore `{name}`"
                fail(message, REFUSED, hint="finish the upgrade first, or write the key that this keyword stands for")


def refuse_unreviewed(client: api.Client, plans: Iterable[api.PlannedJobView]) -> None:
    """Exit if the agent is older than this release, and one of its stored jobs would change.

    The CLI fills in some new defaults itself, such as an inherited window. That agent cannot tell them from edits.
    """
    changed = sorted(plan["name"] for plan in plans if plan["effect"] == "changed")
    if changed and client.has_older_agent():
        fail(
            "nothing was applied, because this agent is older than 0.31.0, and cannot check whether this CLI gives "
            f"new defaults to {listed(changed)}",
            REFUSED,
            hint="use the 0.30.0 CLI until the upgrade is finished, or review `prime job plan` and pass "
            "--accept-defaults",
        )


def apply_in_parts(
    client: api.Client, project: str, batches: Sequence[tuple[str, Sequence[FolderJob]]], body: api.DeploymentBody
) -> api.DeployedView:
    """Send the parts of a deployment one by one, and return their responses as one."""
    responses: list[Any] = []
    settings = body.get("settings")
    if settings and not settings.pop("schedules"):
        fail("this agent is older than 0.31.0, and cannot apply `schedules: false`", REFUSED, hint="finish the upgrade")
    if settings and "config" in settings:
        responses.append(client.put(("projects", project), settings))
    elif settings:
        for name, values in (settings["namespaces"] or {}).items():
            scope: Any = {**values, "environment": settings.get("environment", "")}
            responses.append(client.put(("projects", project, "namespaces", name), scope))
    if plugins := body.get("plugins"):
        responses.append(client.post(("projects", project, "plugins"), {"plugins": plugins}))

    def post(namespace: str, jobs: Sequence[FolderJob]) -> api.JobsAppliedView:
        url: Final = ("projects", project, "namespaces", namespace, "jobs")
        options = {key: True for key in ("move", "prune_partitions") if body.get(key)}
        sent = {"specs": list(map(job_body, jobs)), "unchanged": unchanged.pop(namespace, {}), **options}
        return send_jobs(lambda whole: client.post(url, whole, read_s=APPLY_S), sent)

    unchanged = dict(body.get("unchanged", {}))
    responses += [post(namespace, jobs) for namespace, jobs in batches]
    responses += [post(namespace, []) for namespace in list(unchanged)]
    deleted = {}
    for name, namespace in body.get("deleted", {}).items():
        with suppress_refused("unknown_job"):
            deleted[name] = client.delete(("projects", project, "namespaces", namespace, "jobs", name))["notes"]
    lists = {key: [one for some in responses for one in some.get(key, ())] for key in _JOINED}
    return cast("api.DeployedView", {**lists, "deleted": deleted, "deployment": None})


def refuse_newer_files(client: api.Client, specs: Sequence[dict[str, Any]]) -> None:
    """Raise Refused if the agent is older than this release, and cannot take the files of these `job_body` results."""
    reason = next((reason for spec in specs if FILES in spec for reason in _newer_files(spec)), "")
    if reason and client.has_older_agent():
        text = f"this agent is older than 0.31.0, and {reason}, or finish the upgrade first"
        raise Refused(HTTPStatus.CONFLICT, "feature_level", text)


def _newer_files(spec: dict[str, Any]) -> Iterator[str]:
    from agent.jobspec.file_entries import IMPLIED_PROJECT

    for entry, archive in spec[FILES].items():
        if entry == IMPLIED_PROJECT:
            yield f"{spec['path']} needs the project's files; list them in `files`"
        if archive.ignored:
            yield f"cannot check whether a job would lose {listed(archive.ignored)}; list them in .primeignore"
        if folders := sorted(archive.listing.empty_folders):
            yield f"cannot receive the empty folder {folders[0]}; list it in .primeignore"
