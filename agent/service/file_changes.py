"""The differences between two versions of a job's `files`."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Final

from agent.jobspec.file_archive import FileChange, Listing, Member, changed_files
from agent.jobspec.file_entries import KEY
from agent.service.file_archives import FileArchives
from agent.service.hidden_files import hidden_files
from agent.service.run_diff import TEXT_CHARACTERS_MAX, FileDifferences
from agent.store.errors import BlobError

log: Final = logging.getLogger(__name__)

NAMED_MAX: Final = 1000  # files in the differences between two runs (P12)
TEXTS_MAX: Final = 20  # of these, with their changed lines

Entries = Mapping[str, str]
"""The hashes of a job's archives, by entry."""


class Comparison:
    """The differences between versions of `files`, for one request. Each pair of archives is compared once."""

    def __init__(self, archives: FileArchives, received: Mapping[str, Listing] | None = None) -> None:
        """received: the listings of the request's archives, which may not be stored."""
        self._archives = archives
        self._received = received or {}
        self._known: dict[tuple[frozenset[str], frozenset[str]], list[FileChange]] = {}

    async def changes(self, before: Entries, after: Entries) -> list[FileChange]:
        """Return the files that differ, sorted by path. Raises BlobError."""
        if before.keys() != after.keys():  # a file can move to another entry
            return await self._between(before.values(), after.values())
        found = [change for entry in after for change in await self._between([before[entry]], [after[entry]])]
        return sorted(found, key=lambda change: change.path)

    async def without_repacked(self, before: Entries, after: Entries) -> dict[str, str]:
        """Return `after`, with the earlier archive for each entry whose files are the same.

        Another version of zlib can pack the same files to other bytes, and that is no change of a job.
        """
        kept = dict(after)
        for entry in before.keys() & after.keys():
            try:
                if not await self._between([before[entry]], [after[entry]]):
                    kept[entry] = before[entry]
            except BlobError:
                log.warning("an archive of an applied job is missing", extra={"blob": before[entry]})
        return kept

    async def _between(self, before: Collection[str], after: Collection[str]) -> list[FileChange]:
        old = frozenset(before).difference(after)
        new = frozenset(after).difference(before)
        if not old and not new:
            return []
        if (old, new) not in self._known:
            sides = await self._listings(old), await self._listings(new)
            self._known[old, new] = await asyncio.to_thread(changed_files, *sides)
        return self._known[old, new]

    async def _listings(self, digests: Iterable[str]) -> list[Listing]:
        return [self._received.get(digest) or await self._archives.listing(digest) for digest in digests]


def values_of(changes: Sequence[FileChange], most: int) -> list[tuple[str, str | None, str | None]]:
    """Return (what, before, after) for the first of these changes, and one more with the number of the others."""
    values = [(f"{KEY}/{one.path}", _version(one.before), _version(one.after)) for one in changes[:most]]
    return values + ([(KEY, None, f"{len(changes) - most} more files differ")] if len(changes) > most else [])


def _version(file: Member | None) -> str | None:
    if file is None:
        return None
    return f"{file.digest[:8]}, {file.size} bytes{', executable' if file.executable else ''}"


async def file_differences(
    archives: FileArchives, before: Entries, after: Entries, *, reads_all: bool
) -> FileDifferences:
    """Return the files that differ, and both versions of the first texts that have changed."""
    try:
        changes = await Comparison(archives).changes(before, after)
        texts = await changed_texts(archives, changes, before, after, reads_all=reads_all)
    except BlobError as error:
        return FileDifferences(unavailable=f"they differ, and an archive is no longer available: {error}")
    lines = [f"{change.kind} {change.path}" for change in changes[:NAMED_MAX]]
    lines += [f"and {len(changes) - NAMED_MAX} more"] if len(changes) > NAMED_MAX else []
    return FileDifferences(values_of(changes, NAMED_MAX), texts, "\n".join(lines))


async def changed_texts(
    archives: FileArchives,
    changes: Sequence[FileChange],
    before: Entries,
    after: Entries,
    sent: Mapping[str, bytes] | None = None,
    *,
    reads_all: bool,
) -> dict[str, tuple[str, str]]:
    """Return both versions of the first texts among some changes. Raises BlobError.

    sent: as for `contents`. reads_all: False leaves out the `hidden_files`.
    """
    paths = [change.path for change in changes if _has_lines(change)][:TEXTS_MAX]
    if not reads_all:
        stored = {entry: digest for entry, digest in after.items() if digest not in (sent or {})}
        hidden = await hidden_files(archives, before, paths) | await hidden_files(archives, stored, paths)
        paths = [path for path in paths if path not in hidden]
    texts = {}
    old = await archives.contents(before.values(), paths)
    new = await archives.contents(after.values(), paths, sent)
    for path in paths:
        with suppress(UnicodeDecodeError):  # it is no text, and only named
            texts[f"{KEY}/{path}"] = old[path].decode(), new[path].decode()
    return texts


def _has_lines(change: FileChange) -> bool:
    """Return whether a file has other content than before, and is small enough to be compared line by line."""
    before = change.before
    after = change.after
    if before is None or after is None:
        return False
    return before.digest != after.digest and max(before.size, after.size) <= TEXT_CHARACTERS_MAX
