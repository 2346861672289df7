"""What a shared working directory contained before an attempt.

The listing is saved beside the folder until the instance has passed its check for lost files, so that a retry or a
restarted agent compares with the same state. It is deleted with the workspace at the latest.
"""

from __future__ import annotations

import contextlib
import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from agent.jobspec.file_archive import Member
from agent.worker.folder_changes import Folder, Listing

# The names that prime itself uses beside the folder
_BESIDE: Final = re.compile(r"files|volumes|secrets|user|\.env|run(\.new)?|deployed(\..*)?|listing-.*\.prime").fullmatch


@dataclass(frozen=True, slots=True)
class WorkdirListing:
    """A shared working directory before an attempt. Its methods block.

    Attributes:
        name: identifies the run and the instance.
        deployed: the job's `files` in it.
        is_last: no later instance can read the files that appear now.
    """

    folder: Path
    name: str
    deployed: Mapping[str, Member]
    is_last: bool
    entries: Listing
    beside: Listing

    @classmethod
    def take(cls, folder: Path, name: str, deployed: Mapping[str, Member], *, is_last: bool) -> WorkdirListing:
        """Return the listing of a folder as it is now, and save it if possible."""
        entries = Folder(str(folder)).listing()
        beside = entries_beside(folder)
        text = json.dumps([is_last, entries, beside])  # msgspec rejects names that are not UTF-8
        with contextlib.suppress(OSError):  # the task may need no disk space, or may be the one that frees some
            _file(folder, name).write_text(text)
        return cls(folder, name, deployed, is_last, entries, beside)

    @classmethod
    def saved(cls, folder: Path, name: str, deployed: Mapping[str, Member]) -> WorkdirListing | None:
        """Return the listing that `take` has saved. None: there is none, or it cannot be read."""
        try:
            saved = json.loads(_file(folder, name).read_text())
            is_last, entries, beside = msgspec.convert(saved, tuple[bool, Listing, Listing])
        except OSError, ValueError, msgspec.ValidationError:
            return None
        return cls(folder, name, deployed, is_last, entries, beside)

    def discard(self) -> None:
        """Delete the saved listing, if possible."""
        with contextlib.suppress(OSError):
            _file(self.folder, self.name).unlink()


def entries_beside(folder: Path) -> Listing:
    """Return what tasks have left in the parent of a shared working directory."""
    return Folder(str(folder.parent), (), _BESIDE).foreign_entries()


def _file(folder: Path, name: str) -> Path:
    return folder.with_name(f"listing-{name}.prime")
