"""The end of `prime job validate` for a project with DAG files: how many of them run, and what they need."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from agent.cli.common import count
from agent.cli.terminal.streams import plain
from agent.jobspec.errors import Problem, Severity
from prime._dag_contract import CONNECTION, VARIABLE, secret_name

if TYPE_CHECKING:
    from agent.project.folder import Folder, FolderJob

_SECRETS: Final = {"variables": VARIABLE, "connections": CONNECTION}


def dag_report(
    folder: Folder, jobs: Iterable[FolderJob], problems: Iterable[Problem], below: Path | None
) -> dict[str, Any]:
    """Return the DAGs by their result, and the secrets that they need; nothing if no DAG file was read.

    A file that cannot be imported counts as one refused DAG. `unread` has the folders whose DAGs are unknown.
    """
    if not (read := folder.dags.values()) or folder.project is None:
        return {}
    checked = {job.file.path for job in jobs}
    ids = {path: dag_id for found in read for path, dag_id in found.dag_ids.items() if path in checked}
    named = [(ids[one.file], one.severity) for one in problems if one.file in ids]
    named += [(one.key or one.file, one.severity) for one in folder.dag_problems(below)]
    unread = {found.unread for found in read if found.unread}
    refused = {name for name, severity in named if severity is Severity.ERROR} - unread
    concerned = {name for name, _severity in named}  # DAGs, and files whose problem names no DAG
    warned = {dag_id for path, dag_id in ids.items() if concerned & {dag_id, path.rpartition("#")[0]}} - refused
    variables = [*folder.project.variables, *(name for one in folder.project.namespaces for name in one.variables)]
    given = {secret_name(VARIABLE, name) for name in variables}
    needed = sorted({name for found in read for name in found.secrets} - given)
    return {
        "run": sorted({*ids.values()} - warned - refused),
        "run_with_warnings": sorted(warned),
        "refused": sorted(refused),
        **({"unread": sorted(unread)} if unread else {}),
        **{kind: [name for name in needed if name.startswith(prefix)] for kind, prefix in _SECRETS.items()},
    }


def dag_summary(report: Mapping[str, list[str]]) -> str:
    """Return a report as text."""
    run, warned, refused = (len(report[key]) for key in ("run", "run_with_warnings", "refused"))
    lines = [plain(f"the DAG files in {folder} were not read") for folder in report.get("unread", ())]
    if lines and not run + warned + refused:
        return "\n".join(lines)
    lines += [f"{count(run + warned + refused, 'DAG')}: {run} run, {warned} run with warnings, {refused} refused"]
    lines += (f"{kind.capitalize()} to set as secrets: {plain(', '.join(report[kind])) or 'none'}" for kind in _SECRETS)
    return "\n".join(lines)
