"""Finding what a task has changed under some paths. Unlike a listing, a scan fails rather than miss a file.

It hashes every file, because neither size nor time shows all edits. No link is followed.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Collection, Iterator
from contextlib import AbstractContextManager

import msgspec

from agent.file_store.errors import NotSaveable
from agent.file_store.manifest import (
    DEPTH_MAX,
    ENTRIES_MAX,
    LIMITS,
    PIECE_BYTES,
    Change,
    Changes,
    Entry,
    Files,
    Kind,
    file_entry,
    is_same,
    largest,
    share_of_limits,
)
from agent.file_store.skipped import is_installed, is_scratch
from agent.jobspec.keep import covers, parents, scratch_name_in
from agent.util.files import closing_fd, open_if
from agent.worker.folder_changes import Folder, by_folder
from agent.worker.kept_files.baseline import Baseline
from prime._left_files import named


def changes_under(base: Baseline, entries: Collection[str]) -> Changes:
    """Return the changes to the paths that some entries cover. Blocks; raises NotSaveable."""
    entries = set(entries)
    found, installed = _outline(base, entries)
    if share_of_limits({path: entry for path, entry in found.items() if path not in base.written}) > 1:
        raise NotSaveable(f"a namespace can keep {LIMITS}; the largest are {largest(found)}")
    missing = (
        path
        for path in (*base.written, *base.kept)
        if path not in found and installed.isdisjoint((path, *parents(path)))
    )
    earlier = [path for path in missing if covers(entries, path) and not _is_ignored(base, path)]
    found |= dict(_hashed(base.folder, found))
    changes = {}
    for path in dict.fromkeys((*found, *earlier)):
        change = Change(base.kept.get(path), _entry_to_store(base, path, found.get(path)))
        if not is_same(*change):
            changes[path] = change
    return changes


def read_piece(folder: Folder, path: str, position: int) -> bytes:
    """Return one piece of a file. Blocks; raises NotSaveable."""
    try:
        with folder.opened(path.split("/")[:-1]) as parent, _opened(parent, path) as file:
            return os.pread(file, PIECE_BYTES, position * PIECE_BYTES)
    except OSError as error:
        raise _unreadable(path, error) from error


def _entry_to_store(base: Baseline, path: str, now: Entry | None) -> Entry | None:
    """Return the entry that gives later tasks what this one has left at a path. None: they need no entry."""
    old = base.kept.get(path)
    replaced = base.deployed_digest(path) or (old.replaced if old else "")
    if now is None:
        if path in base.written or replaced:
            return Entry(Kind.DELETED, content=replaced, replaced=replaced)
        return old if old is not None and old.kind is Kind.DELETED else None  # another job may deploy that folder
    if path not in base.present and _is_as_deployed(base, path, now):
        return None
    return msgspec.structs.replace(now, replaced=replaced)


def _is_as_deployed(base: Baseline, path: str, now: Entry) -> bool:
    """Return whether a path is the project's own. A new mode does not count, because scripts often run `chmod +x`."""
    if path not in base.written:
        return False
    if (state := base.written[path]) is None:
        return now.kind is Kind.FOLDER
    is_touched = state.size >= 0 and now.modified_ns != state.written_ns  # after a restart, the time can be unknown
    return now.kind is Kind.FILE and now.content == base.deployed_digest(path) and not is_touched


def _is_ignored(base: Baseline, path: str) -> bool:
    """Return whether a path is neither saved nor recorded as deleted."""
    is_deployed_scratch = path not in base.kept and bool(scratch_name_in(path))
    return path in base.assets or is_deployed_scratch


def _outline(base: Baseline, entries: Collection[str]) -> tuple[Files, set[str]]:
    """Return the covered paths without the hashes of files, and the folders of packages that were left out."""
    on_the_way = {folder for entry in entries for folder in parents(entry)}
    found: Files = {}
    installed: set[str] = set()
    pending = [""]
    for prefix in pending:  # grows in the loop
        if prefix.count("/") > DEPTH_MAX:
            raise NotSaveable(f"{named([prefix.partition('/')[0]])} has more than {DEPTH_MAX} levels of folders")
        for path, entry in _children(base, entries, prefix):
            if entry is None:
                installed.add(path)
                continue
            if is_covered := covers(entries, path):
                found[path] = entry
            if entry.kind is Kind.FOLDER and (is_covered or path in on_the_way):
                pending.append(f"{path}/")
            if len(found) > ENTRIES_MAX + len(base.written):
                raise NotSaveable(f"a namespace can keep {LIMITS}; the largest are {largest(found)}")
    return found, installed


def _children(base: Baseline, entries: Collection[str], prefix: str) -> Iterator[tuple[str, Entry | None]]:
    """Yield the files, folders and links in one folder, with None for packages. Sockets and pipes hold no data."""
    try:
        with base.folder.opened(prefix.split("/")[:-1]) as folder, os.scandir(folder) as children:
            for child in children:
                path = prefix + child.name
                is_own = not prefix and base.folder.is_own(path)
                if is_own or is_scratch(path, child.name, folder) or _is_ignored(base, path):
                    continue
                status = child.stat(follow_symlinks=False)
                if stat.S_ISREG(status.st_mode):
                    yield path, Entry(Kind.FILE, status.st_mode, status.st_mtime_ns, status.st_size)
                elif stat.S_ISDIR(status.st_mode):
                    is_left_out = is_installed(path, entries, child.name, folder) and not _is_kept(base, path)
                    yield path, None if is_left_out else Entry(Kind.FOLDER, status.st_mode & 0o777)
                elif stat.S_ISLNK(status.st_mode):
                    yield (
                        path,
                        Entry(Kind.LINK, content=_target(base.folder, prefix, os.readlink(child.name, dir_fd=folder))),
                    )
    except OSError as error:
        raise _unreadable(prefix or "its working directory", error) from error


def _is_kept(base: Baseline, folder: str) -> bool:
    """Return whether a task started with kept files in a folder, which must then not be left out."""
    return any(covers([folder], path) for path in base.present)


def _target(folder: Folder, prefix: str, target: str) -> str:
    """Return a link's target. One in the working directory becomes relative, because the next task gets another."""
    if os.path.isabs(target):  # noqa: PTH117
        written = "/".join((folder.root, *folder.below))
        for top in (written, os.path.realpath(written)):
            if f"{target}/".startswith(f"{top}/"):
                return "../" * prefix.count("/") + (target.removeprefix(top).lstrip("/") or ".")
    return target


def _hashed(folder: Folder, outline: Files) -> Iterator[tuple[str, Entry]]:
    """Yield the files of an outline with their hashes."""
    for names, paths in by_folder(path for path, entry in outline.items() if entry.kind is Kind.FILE):
        path = paths[0]
        try:
            with folder.opened(names) as parent:
                for path in paths:
                    with _opened(parent, path) as file:
                        entry = file_entry(_pieces(file), outline[path].mode, outline[path].modified_ns)
                    yield path, entry
        except OSError as error:
            raise _unreadable(path, error) from error


def _pieces(file: int) -> Iterator[bytes]:
    """Yield the content of a file in pieces of PIECE_BYTES, even if the file system returns less at a time."""
    piece = b""
    while more := os.read(file, PIECE_BYTES - len(piece)):
        piece += more
        if len(piece) == PIECE_BYTES:
            yield piece
            piece = b""
    if piece:
        yield piece


def _opened(parent: int, path: str) -> AbstractContextManager[int]:
    """Open a task's file in its folder.

    The agent may be more privileged, so a hard link to another user's file does not count.
    """

    def is_own(status: os.stat_result) -> bool:
        return stat.S_ISREG(status.st_mode) and (status.st_nlink == 1 or status.st_uid == os.fstat(parent).st_uid)

    descriptor = open_if(is_own, path.rpartition("/")[2], parent)
    if descriptor is None:
        raise NotSaveable(f"{named([path])} is not a regular file of the task's user")
    return closing_fd(descriptor)


def _unreadable(path: str, error: OSError) -> NotSaveable:
    return NotSaveable(f"{named([path])} cannot be read: {error.strerror}")
