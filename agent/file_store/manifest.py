"""The lists of kept files and held changes, and how changes are merged into them. The functions are pure."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping
from enum import StrEnum
from heapq import nlargest
from typing import Final, NamedTuple

import msgspec

from agent.file_store.errors import NotSaveable
from agent.jobspec.keep import parents
from prime._left_files import named

PIECE_BYTES: Final = 1024 * 1024
BYTES_MAX: Final = 256 * 1024 * 1024  # of one namespace's files, and of one job's held changes (P12)
ENTRIES_MAX: Final = 10_000
DEPTH_MAX: Final = 100  # each level needs a file descriptor
LIMITS: Final = f"{BYTES_MAX // 2**20} MiB in {ENTRIES_MAX:,} files"


class Kind(StrEnum):
    """What a path is."""

    FILE = "file"
    FOLDER = "folder"
    LINK = "link"
    DELETED = "deleted"  # the project has this path, and a task has deleted it


class Entry(msgspec.Struct, array_like=True, frozen=True):
    """One path.

    Attributes:
        content: the SHA-256 of a file or of the deleted file, or the target of a link.
        pieces: the SHA-256 of each PIECE_BYTES of a file.
        replaced: the SHA-256 of the deployed file whose place it has taken, if any.
    """

    kind: Kind
    mode: int = 0
    modified_ns: int = 0
    size: int = 0
    content: str = ""
    pieces: tuple[str, ...] = ()
    replaced: str = ""


type Files = dict[str, Entry]


class Change(NamedTuple):
    """A path's entry when an attempt started, and when it ended. None = it has none."""

    before: Entry | None
    after: Entry | None


type Changes = dict[str, Change]


class Held(msgspec.Struct, frozen=True):
    """What an attempt has left without permission, or could not save.

    Attributes:
        attempt: its name.
        message: the error with which it failed.
        cure: the part of that error which says what to set.
        new, edited: the files outside `keep` that it has created, and those that it has changed or deleted.
        elsewhere: its new files outside its working directory, and the assets that it has changed. None can be kept.
        unsaved: the entries of `keep` whose changes it could not save.
        changes: the content of all these, as far as it could be stored.
        missing: the files and folders that `changes` lacks.
        since_ms: when it ended.
    """

    attempt: str
    run: str
    message: str
    cure: str = ""
    new: list[str] = []
    edited: list[str] = []
    elsewhere: list[str] = []
    unsaved: list[str] = []
    changes: Changes = {}
    missing: list[str] = []
    since_ms: int = 0

    @property
    def files(self) -> Files:
        """The entries that the attempt has created or changed."""
        return results_of(self.changes)


def results_of(changes: Changes) -> Files:
    """Return the entries that some changes create or replace."""
    return {path: change.after for path, change in changes.items() if change.after is not None}


def file_entry(pieces: Iterable[bytes], mode: int, modified_ns: int) -> Entry:
    """Return the entry of a file. pieces: its content, in pieces of PIECE_BYTES."""
    whole = hashlib.sha256()
    hashes: list[str] = []
    size = 0
    for piece in pieces:
        whole.update(piece)
        hashes.append((hashlib.sha256(piece) if hashes else whole).hexdigest())  # most files have one piece
        size += len(piece)
    return Entry(Kind.FILE, mode & 0o777, modified_ns, size, whole.hexdigest(), tuple(hashes))


def is_same(one: Entry | None, other: Entry | None) -> bool:
    """Return whether a task could not tell two entries apart."""
    if one is None or other is None:
        return one is other
    return _visible(one) == _visible(other)


def _visible(entry: Entry) -> tuple[object, ...]:
    return entry.kind, entry.mode, entry.modified_ns, entry.content


def merged(files: Mapping[str, Entry], changes: Changes) -> Files:
    """Return the files after some changes. Applying them twice changes nothing. Raises NotSaveable."""
    result = dict(files)
    conflicts = set()
    for path, (before, after) in changes.items():
        current = files.get(path)
        if is_same(current, after):
            continue
        if not is_same(current, before):
            conflicts.add(path)
        elif after is None:
            del result[path]
        else:
            result[path] = after
    if conflicts:
        raise NotSaveable(f"something else has saved {named(conflicts)} in the meantime")
    if both := _files_used_as_folders(result):
        raise NotSaveable(f"{named(both)} would be both a file and a folder")
    if share_of_limits(result) > 1:
        raise NotSaveable(f"a namespace can keep {LIMITS}; the largest are {largest(result)}")
    return result


def _files_used_as_folders(files: Files) -> set[str]:
    folders = {folder for path, entry in files.items() if entry.kind is not Kind.DELETED for folder in parents(path)}
    return {folder for folder in folders & files.keys() if files[folder].kind in (Kind.FILE, Kind.LINK)}


def share_of_limits(files: Mapping[str, Entry]) -> float:
    """Return how much of the nearer limit some files take. 1 is all of it."""
    return max(sum(entry.size for entry in files.values()) / BYTES_MAX, len(files) / ENTRIES_MAX)


def largest(files: Mapping[str, Entry]) -> str:
    """Name the top-level files and folders that take the most of the limits."""
    groups: dict[str, Files] = {}
    for path, entry in files.items():
        groups.setdefault(path.partition("/")[0], {})[path] = entry
    tops = nlargest(3, groups, key=lambda top: share_of_limits(groups[top]))
    return ", ".join(f"{named([top])} ({share_of_limits(groups[top]):.0%} of the limit)" for top in tops)
