"""The secrets that the attempts in a workspace have received, and that any of its files may therefore contain.

The run table cannot tell: a secret may have been rotated since, and a repair may reuse the folder with another version
of the job. Each line of the record is an encrypted note (`masked_secrets.py`). All functions block.
"""

from __future__ import annotations

import os
from collections.abc import Collection
from pathlib import Path
from typing import Final

from agent.security.keyring import Keyring, SecretError
from agent.util.files import closing_fd, write_all
from agent.worker.start.masked_secrets import note_of, values_in

_RECORD: Final = "secrets"  # beside the shared folder, where tasks cannot write


def record_secrets(workspace: Path, values: Collection[str], keyring: Keyring) -> None:
    """Add the secrets of an attempt that is about to start. Raises OSError."""
    known = {value for note in _notes(workspace, keyring) for value in note or ()} if values else set()
    if new := sorted({*values} - known):
        with closing_fd(os.open(workspace.with_name(_RECORD), os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)) as record:
            write_all(record, f"{note_of(new, keyring, _RECORD)}\n".encode())
            os.fsync(record)


def recorded_secrets(workspace: Path, keyring: Keyring) -> set[str]:
    """Return the secrets of all attempts that have started so far. Raises SecretError, OSError."""
    notes = _notes(workspace, keyring)
    if None in notes:
        raise SecretError("the secrets of a workspace cannot be decrypted")
    return {value for note in notes for value in note or ()}


def _notes(workspace: Path, keyring: Keyring) -> list[tuple[str, ...] | None]:
    try:
        *lines, _unfinished = workspace.with_name(_RECORD).read_text(errors="replace").split("\n")
    except FileNotFoundError:
        return []
    return [values_in(line, keyring, _RECORD) for line in lines]
