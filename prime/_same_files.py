"""The versions of files that are no new delivery, because only their metadata, storage class or folder has changed.

A version with a run leaves a few *marks*: hashes of what such changes preserve. They are kept while it is listed.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Mapping
from hashlib import blake2b
from typing import Final

from prime._file_listing import File
from prime._seen_files import HASH_BYTES, SeenFiles

_SAMPLE_BYTES: Final = 4096
_SAMPLES_AT_ONCE: Final = 1000  # between two signs of life
_STANDARD: Final = "STANDARD"
_STORAGE_CLASSES: Final = (
    *(_STANDARD, "NEARLINE", "COLDLINE", "ARCHIVE", "MULTI_REGIONAL", "REGIONAL", "DURABLE_REDUCED_AVAILABILITY"),
    *("STANDARD_IA", "ONEZONE_IA", "INTELLIGENT_TIERING", "GLACIER", "GLACIER_IR", "DEEP_ARCHIVE"),
    "REDUCED_REDUNDANCY",
)

Marks = tuple[bytes, ...]  # the most important first


class SameFiles:
    """The marks of one attempt's files. hash_of: returns the hash of some values in the watcher's epoch."""

    def __init__(self, seen: SeenFiles, hash_of: Callable[..., bytes]) -> None:
        self._seen = seen
        self._hash_of = hash_of
        self._samples: dict[bytes, str] = {}  # by version
        self._loaded: dict[bytes, tuple[str, Marks]] | None = None  # with their paths; None = before any listing
        self._copies: set[bytes] = set()
        self._marks_max = 0  # of each version

    def read_samples(self, files: Mapping[bytes, File]) -> Iterator[None]:
        """Read the samples that `compare` needs. That can take minutes after a restart, so it yields now and then."""
        self._samples = {version: sample for version, sample in self._samples.items() if version in files}
        unread = [version for version, file in files.items() if file.inode and version not in self._samples]
        for number, version in enumerate(unread, start=1):
            if (sample := sample_of(files[version].path)) is not None:
                self._samples[version] = sample
            if number % _SAMPLES_AT_ONCE == 0:
                yield None

    def compare(self, files: Mapping[bytes, File]) -> set[bytes]:
        """Record the versions of a listing that need no run, and return those that must wait for the next listing.

        An object store moves an object by copying and deleting it, and a listing can come between the two.
        """
        unseen = {version: file for version, file in files.items() if version not in self._seen}
        self._marks_max = self._seen.room_for_marks(len(unseen)) // max(1, len(files))
        loaded = {one: (file.path, self.marks(one, file)) for one, file in files.items() if one not in unseen}
        listed = {mark for _path, marks in loaded.values() for mark in marks}
        copies = set()
        for version, file in unseen.items():
            origins = {*filter(self._seen.has_mark, self._possible_origins(file))}
            if origins - listed or self._is_relabeled(version, file):
                loaded[version] = file.path, self.marks(version, file)
            elif origins:
                copies.add(version)
        self._keep(loaded, {file.path for file in files.values()})
        waiting, self._copies = copies - self._copies, copies
        return waiting

    def note_run(self, version: bytes, file: File) -> None:
        """Record a version whose run has been committed."""
        assert self._loaded is not None
        self._loaded[version] = file.path, self.marks(version, file)
        self._seen.add({version: self.marks(version, file)})

    def marks(self, version: bytes, file: File) -> Marks:
        """Return the marks of a listed version, as far as the shelf has room for them."""
        marks = self._identity(version, file), self._in_class(file, file.storage_class), self._at_depth(file)
        return tuple(filter(None, marks))[: self._marks_max]

    def _keep(self, loaded: dict[bytes, tuple[str, Marks]], paths: set[str]) -> None:
        """Store the loaded versions. A listing can miss a file that is being moved, so marks outlast one absence."""
        marks = {version: marks for version, (_path, marks) in loaded.items()}
        self._seen.add({version: marks[version] for version in loaded if version not in self._seen})
        missed = {one: marks for one, (path, marks) in (self._loaded or {}).items() if path not in paths}
        self._seen.replace_marks(marks, missed, keeps_others=self._loaded is None)
        self._loaded = loaded

    def _is_relabeled(self, version: bytes, file: File) -> bool:
        if self._seen.has_mark(self._identity(version, file)):
            return True
        if not file.size and file.storage_class == _STANDARD:  # a marker that was written again after it was archived
            return False
        others = (other for other in _STORAGE_CLASSES if file.storage_class and other != file.storage_class)
        return any(self._seen.has_mark(self._in_class(file, other)) for other in others)

    def _identity(self, version: bytes, file: File) -> bytes:
        """Return the mark that only new content changes, if the file system has one.

        Inodes are reused, and archives give many files the same time, so a local file's sample must match too.
        """
        if file.generation:
            return self._hash_of(file.path, file.size, file.generation)
        if version not in self._samples:
            return b""
        name = "" if file.size else file.path.rpartition("/")[2]  # all that an empty file says
        return self._hash_of("inode", file.inode, file.size, f"{file.modified_s:.6f}", self._samples[version], name)

    def _in_class(self, file: File, storage_class: str) -> bytes:
        if not (file.checksum and storage_class):
            return b""
        return self._hash_of("class", file.path, file.size, file.checksum, storage_class)

    def _at_depth(self, file: File, depth: int | None = None) -> bytes:
        """Return the mark of a remote file's name and content, in a folder of some depth or in its own."""
        if file.inode or not file.size:
            return b""
        depth = file.path.count("/") if depth is None else depth
        return self._hash_of("depth", depth, file.path.rpartition("/")[2], file.size, file.checksum or file.modified_s)

    def _possible_origins(self, file: File) -> Iterator[bytes]:
        """Yield the marks that a remote file would have had before a move to a deeper folder, such as an archive.

        At the same depth, it could just as well be another day's or customer's file with the same content.
        """
        return (self._at_depth(file, depth) for depth in range(file.path.count("/")))


def sample_of(path: str) -> str | None:
    """Return a hash of the beginning and the end of a local file. "" = it is unreadable, and None = it is gone."""
    try:
        with open(path, "rb", buffering=0) as stream:  # noqa: PTH123
            beginning = stream.read(_SAMPLE_BYTES)
            stream.seek(max(len(beginning), os.fstat(stream.fileno()).st_size - _SAMPLE_BYTES))
            return blake2b(beginning + stream.read(_SAMPLE_BYTES), digest_size=HASH_BYTES).hexdigest()
    except FileNotFoundError:
        return None
    except OSError:
        return ""
