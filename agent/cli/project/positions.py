"""Matches an agent's problems with the names that jobs refer to, by the file and key of each."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from agent.jobspec.jobspec import JobSpec
    from agent.project.folder import FolderJob


def names_by_position(
    jobs: Sequence[FolderJob], names: Callable[[JobSpec], dict[str, str]]
) -> dict[tuple[str, str], str]:
    """Return the names that jobs refer to, by (file, key). names: returns those of one job, by key."""
    named = {}
    for folder_job in jobs:
        file = folder_job.file
        parsed = file.parsed
        if parsed.job is None:
            continue
        for key, name in names(parsed.job).items():
            position = parsed.positions.get(key)
            named[position.file if position is not None else file.path, key] = name
    return named
