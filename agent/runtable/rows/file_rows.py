"""What the table records about kept files and held changes (docs/design/kept-files.md)."""

from __future__ import annotations

from agent.runtable.rows.base_row import FrozenRow
from agent.runtable.rows.catalog_rows import secret_key


class Manifests(FrozenRow, frozen=True):
    """The blobs that list a namespace's kept files, and the held changes of one of its jobs. "" = there are none."""

    kept: str = ""
    held: str = ""


def files_secret(project: str) -> str:
    """Return the name of the secret that encrypts a project's files. No project is called "", so no job can read it."""
    return secret_key("", "files", project)
