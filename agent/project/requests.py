"""A project folder in the form of requests to an agent."""

from __future__ import annotations

import base64
from collections.abc import Callable, Sequence
from dataclasses import asdict
from typing import Any, Final, NoReturn

from agent.client.errors import Refused
from agent.jobspec.errors import Problem, has_errors
from agent.project.command_packages import unpackable_requirements
from agent.project.folder import Folder, FolderJob, JobOnDisk, entries_of
from agent.project.job_digests import job_digest
from agent.project.sent_files import Packed

FILES: Final = "files"
JOBS_MAX: Final = 10_000  # in one request
IGNORED_MAX: Final = 20_000  # paths in one request
APPLY_S: Final = 300.0  # for the response to such a request


def job_body(job: FolderJob) -> dict[str, Any]:
    """Return a job in the form of a request, for `send_jobs`. Raises Refused for errors of its `files` or models."""
    file = _as_sent(job)
    archives = archives_of(job)
    return {
        "path": file.path,
        "yaml": file.text,
        "assets": {path: base64.b64encode(data).decode() for path, data in file.assets.items()},
        "parents": [{"path": path, "yaml": text} for path, text in file.parents],
        **({"executable": sorted(file.executable)} if file.executable else {}),
        **({FILES: archives} if archives else {}),
        **({"matches": list(file.matches)} if file.matches else {}),
    }


def digest_of(job: FolderJob) -> str:
    """Return the hash of what `job_body` sends, "" if that raises."""
    try:
        file = _as_sent(job)
        archives = archives_of(job)
    except Refused:
        return ""
    return job_digest(file, {entry: archive.digest for entry, archive in archives.items()})


def _as_sent(job: FolderJob) -> JobOnDisk:
    """Return a job with the graph of its dbt models. Raises Refused if they cannot be listed."""
    if not job.may_have_models:
        return job.file
    from agent.project.job_bundles import with_models

    listed, problems = with_models(job)
    if has_errors(problems):
        _refuse(job.file, problems)
    return listed.file


def archives_of(job: FolderJob) -> dict[str, Packed]:
    """Return the archives of a job's `files` and `requirements` by entry. Raises Refused if an entry has errors."""
    file = job.file
    entries = entries_of(job.file)
    if job.packer is None or not entries:
        return {}
    packed, messages = job.packer.pack(file.path, entries)
    if any(archive.suspects for archive in packed.values()) and (spec := file.parsed.draft) is not None:
        from agent.project.used_files import passwords_in_used  # slow to import

        messages += passwords_in_used(packed, spec, file.assets, job.packer.project_file)
    if messages:
        problems = unpackable_requirements(job.packer, file.path, file.parsed)
        _refuse(file, problems or [Problem(*file.parsed.positions[FILES], FILES, message) for message in messages])
    return packed


def ignored_paths(specs: Sequence[dict[str, Any]]) -> list[str]:
    """Return the paths that the archives of some results of `job_body` lack only because Git ignores them."""
    archives: dict[str, Packed] = {one.digest: one for spec in specs for one in spec.get(FILES, {}).values()}
    paths = {path for archive in archives.values() for path in archive.ignored if path.isprintable()}
    return sorted(paths)[:IGNORED_MAX]


def _refuse(file: JobOnDisk, problems: Sequence[Problem]) -> NoReturn:
    text = f"{file.path}: {problems[0].key}: {problems[0].message}"
    raise Refused(422, "spec_invalid", text, [asdict(problem) for problem in problems])


def send_jobs[T](post: Callable[[Any], T], body: dict[str, Any]) -> T:
    """Send a request whose `spec` or `specs` are from `job_body`, and return the response. Raises what `post` raises.

    The request names archives by their hashes. If the agent lacks some, it is repeated with these.
    """
    specs = body.get("specs") or [body.get("spec", {})]
    archives: dict[str, Packed] = {one.digest: one for spec in specs for one in spec.get(FILES, {}).values()}
    if not archives:
        return post(body)
    sent: dict[str, str] = {}
    while True:  # the next try may reach another agent, which lacks others
        named = _with_hashes(specs, sent)
        try:
            return post({**body, **({"specs": named} if "specs" in body else {"spec": named[0]})})
        except Refused as error:
            missing = {problem["key"].removeprefix("archives.") for problem in error.problems}
            wanted = (missing & archives.keys()) - sent.keys()
            if error.code != "files_missing" or not wanted:
                raise
        sent |= {digest: base64.b64encode(archives[digest].data).decode() for digest in wanted}


def _with_hashes(specs: Sequence[dict[str, Any]], archives: dict[str, str]) -> list[dict[str, Any]]:
    """Return jobs with the hashes of their archives. The first one carries the archives that are sent."""
    named = [
        {**spec, FILES: {entry: one.digest for entry, one in spec[FILES].items()}} if FILES in spec else spec
        for spec in specs
    ]
    return [{**named[0], "archives": archives}, *named[1:]] if archives else named


def project_body(folder: Folder) -> dict[str, Any]:
    """Return the settings in the project file in the form of a request."""
    project = folder.project
    assert project is not None
    return {
        "config": project.config,
        "variables": project.variables,
        "presets": {
            name: {
                key: value
                for key in ("size", "shift_by", "truncate_to", "location")
                if (value := getattr(preset.window, key))
            }
            for name, preset in folder.presets.items()
        },
        "namespaces": {
            namespace.name: {"config": namespace.config, "variables": namespace.variables}
            for namespace in project.namespaces
        },
    }
