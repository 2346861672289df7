"""Sends the jobs, variables and presets of a project folder to an agent."""

from __future__ import annotations

from collections.abc import Collection, Container, Mapping, Sequence
from http import HTTPStatus
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, TypeVar, cast

from agent.cli.common import count, listed, show_applied
from agent.cli.families import applied_families
from agent.cli.project.environment import refuse_other, show_unexpanded
from agent.cli.project.older_agent import refuse_newer_files
from agent.cli.project.positions import names_by_position
from agent.cli.project.project_settings import Change, applied_settings, changes_of, lines_of, note_kept, own_settings
from agent.cli.terminal import formatting
from agent.cli.terminal.progress import Progress
from agent.client.errors import Refused, suppress_refused
from agent.project.requests import APPLY_S, JOBS_MAX, archives_of, ignored_paths, job_body, send_jobs

if TYPE_CHECKING:
    from agent.cli import api
    from agent.cli.connection.own_namespaces import Own
    from agent.cli.project.job_selection import Selection
    from agent.project.folder import Folder, FolderJob
    from agent.project.sent_files import Packed

T = TypeVar("T")
APPLY_BATCH_BYTES: Final = 24 * 1024 * 1024  # size of one request
ARCHIVES_BATCH_BYTES: Final = 40 * 1024 * 1024  # in addition, if the agent lacks all of them


def apply_jobs(
    client: api.Client, selection: Selection, *, move: bool = False, prune: bool = False, accept_defaults: bool = False
) -> list[api.JobsAppliedView]:
    """Send jobs, by namespace, and return the responses. Raises Refused, with advice if a plugin is not applied yet.

    move: let them come from other namespaces. prune: end the keys that were deleted from fixed lists.
    accept_defaults: give this release's defaults to jobs that an earlier one has stored.
    """
    from agent.cli.project.plugin_files import refuse_unapplied
    from agent.cli.project.warnings import disk_warnings, recheck_across_requests

    folder = selection.folder
    jobs = selection.jobs
    refuse_unapplied(client, folder.valid_project.name, folder, jobs)
    requests = batches_of(jobs, selection.unchanged)
    options = {"move": True} if move else {}
    if accept_defaults:
        options["accept_defaults"] = True
    if prune:
        options["prune_partitions"] = True
    responses = []
    with Progress("applying jobs", len(jobs)) as progress:
        for number, (_namespace, batch) in enumerate(requests, 1):
            try:
                responses += _apply_batch(client, batch, selection, options)
            except Refused as error:
                whole = _with_other_problems(error, client, requests[number:], selection)
                raise _with_advice(whole, client, folder, selection.changed) from error
            progress.done += len(batch)
    _drop_settled_tables(client, responses)
    recheck_across_requests(client, selection, responses)
    if responses:
        responses[-1]["warnings"] += disk_warnings(selection)
    return responses


def _apply_batch(
    client: api.Client, jobs: Sequence[FolderJob], selection: Selection, options: dict[str, bool]
) -> list[api.JobsAppliedView]:
    """Apply the jobs of one request, and return its response. If unchanged ones have changed meanwhile, send all."""
    found = [selection.unchanged[job.file.path] for job in jobs if job.file.path in selection.unchanged]
    if not found:
        return [_post(client, jobs, selection, options)]
    with suppress_refused("jobs_changed"):
        unchanged = {job["name"]: job["digest"] for job in found}
        response = _post(client, jobs, selection, {**options, "unchanged": unchanged})
        return [{**response, "jobs": list(map(selection.name_of, jobs))}]  # in the order of the folder
    for job in jobs:
        selection.unchanged.pop(job.file.path, None)
    return [_post(client, batch, selection, options) for _namespace, batch in batches_of(jobs)]


def skipped_job_notes(responses: Sequence[api.JobsAppliedView], selection: Selection) -> list[str]:
    """Return a note that names the stored jobs, if others were skipped as unchanged."""
    skipped = {job["name"] for job in selection.unchanged.values()}
    stored = [name for response in responses for name in response["jobs"] if name not in skipped]
    if not skipped:
        return []
    if not stored:
        return ["no jobs were added or updated"]
    return [f"updated {listed(stored)}; {count(len(skipped), 'job')} unchanged"]


def _post(
    client: api.Client, jobs: Sequence[FolderJob], selection: Selection, options: Mapping[str, object]
) -> api.JobsAppliedView:
    """Send the changed ones among some jobs of one namespace."""
    url: Final = ("projects", selection.folder.valid_project.name, "namespaces", jobs[0].namespace, "jobs")
    specs = _specs(client, [job for job in jobs if job.file.path not in selection.unchanged])
    return send_jobs(lambda body: client.post(url, body, read_s=APPLY_S), {"specs": specs, **options})


def _specs(client: api.Client, jobs: Sequence[FolderJob]) -> list[dict[str, Any]]:
    """Return jobs for a request, with the paths that Git ignores, so that the agent can refuse to drop one of them."""
    specs = list(map(job_body, jobs))
    refuse_newer_files(client, specs)
    if ignored := ignored_paths(specs):
        specs[0]["ignored"] = ignored
    return specs


def _drop_settled_tables(client: api.Client, responses: Sequence[api.JobsAppliedView]) -> None:
    """Remove the warnings about lost writers if a later request has brought a writer, or has changed the readers."""

    def is_settled(key: str) -> bool:
        name = key.removeprefix("writes.")
        if name == key or "://" not in name:  # it is another warning
            return False
        try:
            return bool(client.get(("table",), name=name, min_index=responses[-1]["index"])["writers"])
        except Refused as error:  # the jobs are applied, so another refusal only keeps the warning
            return error.code == "unknown_table"

    for response in responses[:-1]:
        response["warnings"] = [warning for warning in response["warnings"] if not is_settled(warning["key"])]


def drop_settled_warnings(responses: Sequence[api.JobsAppliedView], folder: Folder, jobs: Sequence[FolderJob]) -> None:
    """Remove warnings about dependencies on jobs that a later response reports as applied.

    responses: all responses of one command, in order. An agent warns about jobs that are not applied at that moment.
    """
    warnings = (warning for response in responses for warning in response["warnings"])
    files = {warning["file"] for warning in warnings if warning["key"].startswith(("dependencies", "schedule.after"))}
    warned = [job for job in jobs if job.file.path in files or any(path in files for path, _text in job.file.parents)]
    upstreams = _upstream_jobs(folder.valid_project.name, warned)
    later: set[str] = set()
    for response in reversed(responses):
        response["warnings"] = [
            warning for warning in response["warnings"] if upstreams.get((warning["file"], warning["key"])) not in later
        ]
        later.update(response["jobs"])


def _with_other_problems(
    error: Refused, client: api.Client, requests: Sequence[tuple[str, list[FolderJob]]], selection: Selection
) -> Refused:
    """Return the refusal with the problems of all jobs that were not sent yet. A dry run finds them, applying none."""
    problems = list(error.problems)
    if problems:
        for _namespace, batch in requests:
            try:
                _post(client, batch, selection, {"dry_run": True})
            except Refused as other:
                problems += other.problems
    return Refused(error.status, error.code, error.detail, problems)


def plan_jobs(
    client: api.Client, project: str, jobs: Sequence[FolderJob], settings: Mapping[str, object]
) -> list[api.PlannedJobView]:
    """Return what an apply would change about some jobs of one namespace, in a project with these settings."""
    url: Final = ("projects", project, "namespaces", jobs[0].namespace, "plan")
    specs = _specs(client, jobs)
    return send_jobs(lambda body: client.post(url, body, read_s=APPLY_S), {"specs": specs, **settings})["jobs"]


def batches_of(jobs: Sequence[FolderJob], unsent: Container[str] = ()) -> list[tuple[str, list[FolderJob]]]:
    """Return jobs in requests of bounded size, each with their namespace. An agent checks a request as a whole.

    unsent: the paths of the jobs whose files are not sent.
    """
    by_namespace: dict[str, list[FolderJob]] = {}
    for job in jobs:
        by_namespace.setdefault(job.namespace, []).append(job)
    return [(name, batch) for name, members in by_namespace.items() for batch in _batches(members, unsent)]


def _batches(jobs: Sequence[FolderJob], unsent: Container[str]) -> list[list[FolderJob]]:
    batches: list[list[FolderJob]] = [[]]
    size = 0
    share = 0.0
    archives = set[str]()
    for job in jobs:
        job_size = 0
        shares = {}
        if job.file.path not in unsent:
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


def _with_advice(error: Refused, client: api.Client, folder: Folder, jobs: Sequence[FolderJob]) -> Refused:
    """Return the refusal, with advice about the plugins that are not applied yet."""
    if not error.problems:
        return error
    from agent.cli.project.plugin_files import with_plugin_advice

    return Refused(error.status, error.code, error.detail, with_plugin_advice(error.problems, client, folder, jobs))


def _upstream_jobs(project: str, jobs: Sequence[FolderJob]) -> dict[tuple[str, str], str]:
    """Return the jobs that these jobs depend on, by (file, key). project: the project of all these jobs."""
    from agent.jobspec.instances import named_jobs

    return names_by_position(jobs, lambda job: {named.key: named.name_in(project) for named in named_jobs(job)})


def removed_job_notes(client: api.Client, selection: Selection, where: Path, applied: Sequence[str]) -> list[str]:
    """Return notes about applied jobs that are no longer in the folder, one note per namespace.

    Covers the namespaces whose folder is completely below `where`. applied: the names that were applied just now.
    """
    if any(found.errors for found in selection.folder.dags.values()):  # the job of a refused DAG stays
        return []
    return [
        f"{count(len(names), 'applied job')} no longer in the {namespace} namespace's folder: "
        f"{listed(names)}; use `prime job apply --prune` to delete removed jobs"
        for namespace, names in missing_jobs(client, selection, where, applied).items()
    ]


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


def missing_jobs(client: api.Client, selection: Selection, where: Path, names: Collection[str]) -> dict[str, list[str]]:
    """Return the applied jobs that the folder does not have, by namespace.

    Covers the caller's namespaces whose folder exists and is completely below `where`.

    names: the jobs that the folder has.
    """
    from agent.jobspec.partitions import split_member

    folder = selection.folder
    own = selection.own
    whole = [
        namespace.name
        for namespace in folder.valid_project.namespaces
        if all(_is_below(folder.root / path, where) for path in folder.paths_of(namespace))
        if (own is None or namespace.name in own) and namespace.name not in selection.unchecked
    ]
    try:
        jobs = client.get(("projects", folder.valid_project.name, "jobs"))["jobs"] if whole else []
    except Refused as error:
        if error.code != "unknown_project":
            raise
        return {}  # nothing was applied yet
    present = set(names)
    # A new family adopts the jobs that are named like its members.
    families = {spec.name for job in selection.changed if (spec := job.file.parsed.job) and spec.partitions}
    missing = {namespace: list[str]() for namespace in whole}
    homes = {job["name"]: job["namespace"] for job in jobs if not _is_deleted_by_agent(job)}
    if whole:
        homes |= {family["name"]: family["namespace"] for family in applied_families(client, folder.valid_project.name)}
    for name, namespace in homes.items():
        if name not in present and namespace in missing and not split_member(name, families):
            missing[namespace].append(name)
    return {namespace: sorted(found) for namespace, found in missing.items() if found}


def _is_deleted_by_agent(job: api.JobView) -> bool:
    """Return whether a job is a family's member, a watcher, or the publisher of an Airflow asset watcher."""
    from prime._dag_contract import trigger_digest

    return bool(job["family"] or job["watcher_of"] or (job["trigger"] and trigger_digest(job["name"])))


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


def _is_below(folder: Path, where: Path) -> bool:
    return folder.resolve().is_relative_to(where.resolve()) and folder.exists()


def apply_project(client: api.Client, folder: Folder, own: Own = None, *, switch: bool = False) -> list[Change]:
    """Send the settings in the project file to the agent, and return those that have changed.

    They are printed at once, because they stay changed if the rest of the command fails. A new project has no earlier
    settings to lose, so nothing is printed for it. With `own`, only the settings of these namespaces are sent.

    switch: the project may have another environment than the folder.
    """
    before = applied_settings(client, folder, consistent=True)
    refuse_other(before, folder, own, switch=switch)
    show_unexpanded(folder)
    project = folder.valid_project.name
    settings = own_settings(folder, own)
    environment = {"environment": folder.environment} if folder.environment else {}
    if own is None:
        replaces = before is not None and before["environment"] not in ("", folder.environment)
        body = settings | environment | ({"switch_environment": True} if replaces else {})
        responses = [client.put(("projects", project), cast("api.ProjectBody", body))]
    else:
        responses = [
            client.put(("projects", project, "namespaces", name), scope | environment)
            for name, scope in settings["namespaces"].items()
            if before is None or scope != before["namespaces"].get(name)
        ]
    note_kept(before, folder, own)
    changes = changes_of(before, folder, own)
    if before is not None:
        for line in lines_of(folder.valid_project.name, changes):
            formatting.note(line)
    for response in responses:
        show_applied(response)
    return changes
