"""Sends the settings, plugins and jobs of a project folder to an agent."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final, cast

from agent.cli.common import count, listed, show_applied
from agent.cli.families import applied_families
from agent.cli.project.environment import refuse_other, show_unexpanded
from agent.cli.project.older_agent import apply_in_parts, refuse_newer_files
from agent.cli.project.project_settings import Change, applied_settings, changes_of, lines_of, note_kept, own_settings
from agent.cli.terminal import formatting
from agent.cli.terminal.progress import Progress
from agent.client.errors import Refused, suppress_refused
from agent.project.requests import APPLY_S, JOBS_MAX, archives_of, digest_of, ignored_paths, job_body, send_jobs

if TYPE_CHECKING:
    from agent.cli import api
    from agent.cli.connection.own_namespaces import Own
    from agent.cli.project.job_selection import Selection
    from agent.project.folder import Folder, FolderJob
    from agent.project.sent_files import Packed

APPLY_BATCH_BYTES: Final = 24 * 1024 * 1024  # size of one request
GIT_S: Final = 60.0
ARCHIVES_BATCH_BYTES: Final = 40 * 1024 * 1024  # in addition, if the agent lacks all of them


def deploy(client: api.Client, selection: Selection, body: api.DeploymentBody) -> api.DeployedView:
    """Apply the selected jobs together with the other changes in `body`, all or none. Raises Refused."""
    from agent.cli.project.plugin_files import refuse_unapplied, with_plugin_advice
    from agent.cli.project.warnings import disk_warnings

    folder = selection.folder
    if not body.get("plugins"):
        refuse_unapplied(client, folder.valid_project.name, folder, selection.jobs)
    try:
        response = _deploy_changed(client, selection, body)
    except Refused as error:
        if not error.problems or body.get("plugins"):
            raise
        problems = with_plugin_advice(error.problems, client, folder, selection.changed)
        raise Refused(error.status, error.code, error.detail, problems) from error
    response["warnings"] += disk_warnings(selection)
    response["jobs"] = list(map(selection.name_of, selection.jobs))  # in the order of the folder
    return response


def _deploy_changed(client: api.Client, selection: Selection, body: api.DeploymentBody) -> api.DeployedView:
    """Send the changed jobs. If the unchanged ones have changed meanwhile, send all."""
    project = selection.folder.valid_project.name
    unchanged: dict[str, dict[str, str]] = {}
    for job in selection.jobs:
        if found := selection.unchanged.get(job.file.path):
            unchanged.setdefault(job.namespace, {})[found["name"]] = found["digest"]
    if unchanged:
        with suppress_refused("jobs_changed"):
            return _send(client, project, selection.changed, {**body, "unchanged": unchanged})
        selection.unchanged.clear()
    return _send(client, project, selection.jobs, body)


def _send(client: api.Client, project: str, jobs: Sequence[FolderJob], body: api.DeploymentBody) -> api.DeployedView:
    """Upload the jobs that do not fit into one request, and then apply everything with the last one."""

    def post(last: tuple[str, ...], batch: Sequence[FolderJob], rest: Mapping[str, object]) -> Any:
        url: Any = ("projects", project, "deployments", *last)
        specs = [spec | {"namespace": job.namespace} for job, spec in zip(batch, _specs(client, batch), strict=True)]
        return send_jobs(lambda sent: client.post(url, sent, read_s=APPLY_S), {"specs": specs, **rest})

    *earlier, last = _batches(jobs)
    receipts = []
    try:
        with Progress("applying jobs", len(jobs)) as progress:
            for batch in earlier:
                receipts.append(post(("parts",), batch, {})["receipt"])
                progress.done += len(batch)
            return cast("api.DeployedView", post((), last, {**body, "receipts": receipts}))
    except Refused as error:
        if error.status != HTTPStatus.NOT_FOUND or not client.has_older_agent():
            raise
    return apply_in_parts(client, project, batches_of(jobs), body)


def _specs(client: api.Client, jobs: Sequence[FolderJob]) -> list[dict[str, Any]]:
    """Return jobs for a request, with the paths that Git ignores, so that the agent can refuse to drop one of them."""
    specs = list(map(job_body, jobs))
    refuse_newer_files(client, specs)
    if ignored := ignored_paths(specs):
        specs[0]["ignored"] = ignored
    return specs


def skipped_job_notes(selection: Selection) -> list[str]:
    """Return a note that names the stored jobs, if others were skipped as unchanged."""
    skipped = selection.unchanged
    stored = list(map(selection.name_of, selection.changed))
    if not skipped:
        return []
    if not stored:
        return ["no jobs were added or updated"]
    return [f"updated {listed(stored)}; {count(len(skipped), 'job')} unchanged"]


def plan_jobs(
    client: api.Client, project: str, namespace: str, jobs: Sequence[FolderJob], settings: Mapping[str, object]
) -> list[api.PlannedJobView]:
    """Return what an apply would change about some jobs of one namespace, in a project with these settings."""
    url: Final = ("projects", project, "namespaces", namespace, "plan")
    specs = _specs(client, jobs)
    return send_jobs(lambda body: client.post(url, body, read_s=APPLY_S), {"specs": specs, **settings})["jobs"]


def batches_of(jobs: Sequence[FolderJob]) -> list[tuple[str, list[FolderJob]]]:
    """Return jobs in requests of bounded size, each with the namespace of all its jobs."""
    by_namespace: dict[str, list[FolderJob]] = {}
    for job in jobs:
        by_namespace.setdefault(job.namespace, []).append(job)
    return [(name, batch) for name, members in by_namespace.items() for batch in _batches(members)]


def _batches(jobs: Sequence[FolderJob]) -> list[list[FolderJob]]:
    batches: list[list[FolderJob]] = [[]]
    size = 0
    share = 0.0
    archives = set[str]()
    for job in jobs:
        texts = (job.file.text, *(text for _path, text in job.file.parents))
        job_size = sum(map(len, job.file.assets.values())) + sum(map(len, texts))
        shares = {one.digest: _share(one) for one in archives_of(job).values()}
        added = sum(part for digest, part in shares.items() if digest not in archives)
        is_full = len(batches[-1]) == JOBS_MAX or size + job_size > APPLY_BATCH_BYTES or (added and share + added > 1)
        if batches[-1] and is_full:
            batches.append([])
            size = 0
            share = 0.0
            archives = set()
            added = sum(shares.values())
        batches[-1].append(job)
        size = size + job_size
        share = share + added
        archives.update(shares)
    return batches


def _share(archive: Packed) -> float:
    """Return the part of a request's limits that an archive takes."""
    from agent.jobspec.limits import REQUEST_FILES_BYTES_MAX, REQUEST_FILES_MAX

    listing = archive.listing
    return max(
        len(archive.data) / ARCHIVES_BATCH_BYTES,
        listing.size / REQUEST_FILES_BYTES_MAX,
        (len(listing.files) + len(listing.folders)) / REQUEST_FILES_MAX,
    )


def unapplied_match_notes(client: api.Client, selection: Selection) -> list[str]:
    """Return a note for each job outside the applied path that does not wait yet for a job that its pattern matches."""
    folder = selection.folder
    notes: list[str] = []
    changed = set(map(selection.name_of, selection.changed)) if selection.below is not None else set()
    paths = {job.file.path for job in selection.jobs}
    if not changed:
        return notes
    for file in folder.job_files():
        if file.path in paths or changed.isdisjoint(file.matches) or (job := file.parsed.job) is None:
            continue
        with suppress_refused(HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND):
            applied = client.get(("projects", folder.valid_project.name, "jobs", job.name))["spec"]["dependencies"]
            if new := sorted(changed.intersection(file.parsed.by_pattern) - {one["job"] for one in applied}):
                notes.append(f"a pattern in {job.name} matches {listed(new)}; reapply {job.name} to add the dependency")
    return notes


def unlisted_members(client: api.Client, selection: Selection) -> list[str]:
    """Return the active members whose keys were deleted from the fixed lists of the selected jobs."""
    from agent.jobspec.partitions import member_name

    families = {family["name"]: family for family in applied_families(client, selection.folder.valid_project.name)}
    specs = (job.file.parsed.job for job in selection.jobs if selection.name_of(job) in families)
    return [
        member_name(spec.name, key["key"])
        for spec in specs
        if spec is not None and isinstance(spec.partitions, tuple)
        for key in families[spec.name]["keys"]
        if key["active"] and key["key"] not in spec.partitions
    ]


def settings_body(before: api.ProjectView | None, folder: Folder, own: Own, *, switch: bool) -> api.ProjectBody:
    """Return the settings that an apply sends. With `own`, these are only the settings of those namespaces.

    switch: the project may have another environment than the folder.
    """
    refuse_other(before, folder, own, switch=switch)
    show_unexpanded(folder)
    note_kept(before, folder, own)
    body = own_settings(folder, own) | ({"environment": folder.environment} if folder.environment else {})
    body["schedules"] = folder.has_schedules
    if before is not None and before["environment"] not in ("", folder.environment):
        body["switch_environment"] = True
    return cast("api.ProjectBody", body)


def show_settings(before: api.ProjectView | None, folder: Folder, own: Own) -> list[Change]:
    """Print and return the settings that an apply has changed. Nothing is printed for a new project."""
    changes = changes_of(before, folder, own)
    for line in lines_of(folder.valid_project.name, changes) if before is not None else ():
        formatting.note(line)
    return changes


def apply_project(
    client: api.Client, folder: Folder, own: Own = None, *, switch: bool = False, record: bool = True
) -> list[Change]:
    """Apply only the settings in the project file, and return those that have changed."""
    before = applied_settings(client, folder, consistent=True)
    body: api.DeploymentBody = {"settings": settings_body(before, folder, own, switch=switch), "record": record}
    body |= git_state(folder) if record else {}
    response = _send(client, folder.valid_project.name, [], body)
    changes = show_settings(before, folder, own)
    show_applied(response)
    return changes


def plugin_bodies(selection: Selection) -> list[api.SpecFile]:
    """Return the folder's plugins, unless the caller may only change some namespaces."""
    return [{"path": path, "yaml": text} for path, text in selection.folder.plugin_files if selection.own is None]


def skipped_jobs(before: api.ProjectView | None, client: api.Client, selection: Selection) -> dict[str, str]:
    """Return the digest of each job that PATH or an error leaves out, by name, if the apply changes a setting."""
    folder = selection.folder
    is_whole = selection.below is None and not folder.unread and not any(one.errors for one in folder.dags.values())
    if is_whole or before is None or not changes_of(before, folder, selection.own):
        return {}
    selected = {job.file.path for job in selection.jobs}
    others = [job for job in folder.jobs() if job.file.path not in selected]
    skipped = {draft.name: digest_of(job) for job in others if (draft := job.file.parsed.draft) is not None}
    if rejecting := {name for name, dags in folder.dags.items() if dags.errors}:
        known = {*skipped, *map(selection.name_of, selection.jobs)}
        applied = client.get(("projects", folder.valid_project.name, "jobs"))["jobs"]
        dags = (job["name"] for job in applied if job["dag"] and job["namespace"] in rejecting)
        skipped |= {name: "" for name in dags if name not in known}
    return skipped


def show_deployed(response: api.DeployedView, folder: Folder | None) -> None:
    """Print the warnings and notes of a deployment, including those about its plugins and deleted jobs."""
    notes = [f"{name}: {text}" for name, texts in response["deleted"].items() for text in texts]
    if plugins := response["new_plugins"]:
        notes.append(f"applied {count(len(plugins), 'plugin')}: {listed(plugins)}")
    show_applied(response, folder)
    show_applied({"notes": notes})


def git_state(folder: Folder) -> api.DeploymentBody:
    """Return the commit of a project's folder, and whether any file in it differs or is untracked. Git is optional."""
    import subprocess

    options = ("--no-optional-locks", "-c", "core.fsmonitor=false", "-C", folder.root)
    command = ("git", *options, "status", "--porcelain=v2", "--branch", "--no-ahead-behind", "-unormal", "--", ".")
    try:
        lines = subprocess.run(command, capture_output=True, check=True, timeout=GIT_S).stdout.splitlines()
    except OSError, subprocess.SubprocessError:
        return {}
    commit = lines[0].removeprefix(b"# branch.oid ").decode()
    is_dirty = any(not line.startswith(b"#") for line in lines)
    return {"commit": commit, "dirty": is_dirty} if commit.isalnum() else {}  # else `(initial)`
