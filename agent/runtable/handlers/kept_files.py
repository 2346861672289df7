"""The command that replaces kept files and held changes, and what happens to them when their owner changes.

A project has a key exactly as long as it has a manifest, so removing all files also recovers from a lost key.
"""

from __future__ import annotations

from agent.runtable import commands as c
from agent.runtable.rows.catalog_rows import Secret
from agent.runtable.rows.file_rows import Manifests, files_secret
from agent.runtable.table import Table


def manifests_of(table: Table, project: str, namespace: str, job: str) -> Manifests:
    """Return what a job of a namespace starts with. Another namespace's job of that name is none of its business."""
    rows = table.rows
    held = rows.held_files.get(f"{project}/{job}", "")
    is_own = held and table.has_job(project, namespace, job)
    return Manifests(rows.kept_files.get(f"{project}/{namespace}", ""), held if is_own else "")


def save(table: Table, cmd: c.SaveFiles) -> str:
    """Replace both manifests if neither has changed. The work is done, so a full table accepts this too."""
    rows = table.rows
    if cmd.project not in rows.projects:
        return "unknown_project"
    if cmd.writer is not None and table.open_attempt(*cmd.writer) is None:
        return "stale"
    if cmd.after == cmd.before:  # a download, which is only audited
        return "ok"
    name = files_secret(cmd.project)
    secret = rows.secrets.get(name) or Secret(cmd.key, rows.time_ms)
    if (cmd.key, cmd.before) != (secret.ciphertext, manifests_of(table, cmd.project, cmd.namespace, cmd.job)):
        return "files_moved"
    if cmd.after.held != cmd.before.held:
        if not table.has_job(cmd.project, cmd.namespace, cmd.job):
            return "unknown_job"
        _put(rows.held_files, f"{cmd.project}/{cmd.job}", cmd.after.held)
    _put(rows.kept_files, f"{cmd.project}/{cmd.namespace}", cmd.after.kept)
    rows.secrets[name] = secret
    table.size(f"secret/{name}", secret)
    _drop_unused_key(table, cmd.project)
    return "ok"


def job_renamed(table: Table, project: str, old: str, new: str) -> None:
    """Let a job keep its held changes and its first success."""
    rows = table.rows
    _put(rows.held_files, f"{project}/{new}", rows.held_files.pop(f"{project}/{old}", ""))
    if (success_ms := rows.first_successes.pop(f"{project}/{old}", None)) is not None:
        rows.first_successes[f"{project}/{new}"] = success_ms


def job_deleted(table: Table, project: str, job: str) -> None:
    """Drop a job's held changes. Its kept files belong to the namespace, and stay."""
    table.rows.first_successes.pop(f"{project}/{job}", None)
    if table.rows.held_files.pop(f"{project}/{job}", ""):
        _drop_unused_key(table, project)


def project_deleted(table: Table, project: str) -> None:
    """Drop all files of a project."""
    rows = table.rows
    for by_path in (rows.kept_files, rows.held_files, rows.first_successes):
        for path in [path for path in by_path if path.startswith(f"{project}/")]:
            del by_path[path]
    _drop_unused_key(table, project)


def _put(manifests: dict[str, str], path: str, digest: str) -> None:
    if digest:
        manifests[path] = digest
    else:
        manifests.pop(path, None)


def _drop_unused_key(table: Table, project: str) -> None:
    rows = table.rows
    if not any(path.startswith(f"{project}/") for path in (*rows.kept_files, *rows.held_files)):
        rows.secrets.pop(files_secret(project), None)
        table.size(f"secret/{files_secret(project)}", None)
