"""The files of `files: [.]` whose content is hidden from viewers and operators.

An apply searches only the files that a job uses for passwords (`agent/project/used_files.py`). So of a whole folder,
these roles can read only code in which the same search finds nothing, and of a project that the job never
listed, nothing. A user can run any code, and so read any file.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping
from typing import Final

from agent.jobspec.file_entries import IMPLIED_PROJECT, place_of
from agent.project.passwords import find_passwords
from agent.runtable.rows.catalog_rows import Role
from agent.service.auth.rights import Rights
from agent.service.file_archives import FileArchives

_CODE: Final = (".py", ".sh", ".sql")


def reads_all_files(rights: Rights, project: str, *namespaces: str) -> bool:
    """Return whether no file of the jobs in these namespaces is hidden from a caller."""
    return all(rights.allows(Role.USER, project, namespace) for namespace in namespaces)


async def hidden_files(archives: FileArchives, entries: Mapping[str, str], paths: Collection[str]) -> set[str]:
    """Return those of some paths that a viewer may not read. entries: a job's archives. Raises BlobError."""
    hidden = set[str]()
    for entry, digest in entries.items():
        if place_of(entry) or not paths:
            continue
        present = (await archives.listing(digest)).files.keys() & paths
        shown = [path for path in present if path.endswith(_CODE) and entry != IMPLIED_PROJECT]
        code = await archives.contents([digest], shown)
        hidden |= present - await asyncio.to_thread(_without_passwords, code)
    return hidden


def _without_passwords(contents: Mapping[str, bytes]) -> set[str]:
    return {path for path, content in contents.items() if not find_passwords(path, content)}
