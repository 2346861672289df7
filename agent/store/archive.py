"""The log archive: attempts' output at a URL that fsspec supports and that all agents share.

    URL/<cluster>/<generation>/<run>/<instance>/<attempt>/000001.log, ...     the segments as they are on the disk
                                                          manifest.json       their names, sizes and hashes

The manifest is written last. Without it an attempt does not count as archived, so the remains of a crash are ignored
and written again. Everything here blocks. fsspec is imported only when an archive is opened.
"""

from __future__ import annotations

import hashlib
import re
import secrets
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from agent.store.errors import ArchiveAway, ArchiveDamaged, LogsError
from agent.store.url_store import UrlStore
from agent.util.ids import AttemptKey
from executors.log_segments import InMemory, Segments, segment_numbers

MANIFEST: Final = "manifest.json"
MARK: Final = "archived.json"  # beside the segments on the disk: where they are archived

_MANIFEST_BYTES_MAX: Final = 1024 * 1024
_SEGMENT: Final = re.compile(r"\d{6,18}\.log")


class Segment(msgspec.Struct, frozen=True):
    """One archived file. size: bytes. sha256: hexadecimal."""

    name: str
    size: int
    sha256: str


class Manifest(msgspec.Struct, frozen=True):
    """The segments of an archived attempt, in order."""

    segments: tuple[Segment, ...]
    version: int = 1

    @property
    def size(self) -> int:
        """Bytes of all segments."""
        return sum(segment.size for segment in self.segments)


class ArchiveMark(msgspec.Struct, frozen=True):
    """The note beside archived segments on the disk. at: the URL of their directory in the archive."""

    at: str
    manifest: Manifest


@dataclass(frozen=True, slots=True)
class ArchivedLog:
    """An archived attempt. path: fsspec's name of its directory."""

    path: str
    manifest: Manifest


class Archive(UrlStore):
    """The archive of one cluster. `put` and `find` are thread-safe. id: 8 bytes that differ for any other place."""

    def __init__(self, url: str, cluster: str, generation: int) -> None:
        """Raises ValueError if the URL cannot be used or needs a missing package. Does not connect."""
        super().__init__(url)
        self._cluster = cluster
        self._generation = generation
        self.id = hashlib.sha256(f"{self.url}/{cluster}/{generation}".encode()).digest()[:8]

    def put(self, key: AttemptKey, directory: Segments) -> int:
        """Archive a finished log, and mark its directory as archived. Returns the number of bytes sent.

        Raises ArchiveAway: nothing counts as archived, and the call may succeed later. Raises LogsError for this
        agent's disk.
        """
        manifest = described(directory)
        sent = 0
        path = self._path(key, self._generation)
        archived = self._found(path)
        if archived is None or archived.manifest != manifest:
            with self._errors():
                self._send(path, directory, manifest)
            sent = manifest.size
        if isinstance(directory, Path):
            _write_mark(directory, ArchiveMark(self._where(key), manifest))
        return sent

    def has(self, key: AttemptKey, directory: Path) -> bool:
        """Whether the log in the directory is archived in its current state. Uses only its mark, not the archive."""
        with suppress(OSError, msgspec.DecodeError):
            mark = msgspec.json.decode((directory / MARK).read_bytes(), type=ArchiveMark)
            archived = [(segment.name, segment.size) for segment in mark.manifest.segments]
            return mark.at == self._where(key) and archived == [
                (path.name, path.stat().st_size) for path in _files(directory)
            ]
        return False

    def find(self, key: AttemptKey) -> ArchivedLog | None:
        """Return an attempt in the archive. None: it is not there or incomplete. Raises ArchiveAway.

        A recovered cluster also searches what its earlier generations archived.
        """
        with self._errors():
            self._fs.invalidate_cache()
        for generation in range(self._generation, 0, -1):
            found = self._found(self._path(key, generation))
            if found is not None:
                return found
        return None

    def fetch(self, found: ArchivedLog, into: Path) -> None:
        """Copy an attempt's segments into an empty directory, and close the directory to other users.

        Raises ArchiveAway, ArchiveDamaged, LogsError, OSError.
        """
        into.chmod(0o700)
        for segment in found.manifest.segments:
            target = into / segment.name
            with self._errors():
                self._fs.get_file(f"{found.path}/{segment.name}", str(target))
            if _segment(target) != segment:
                raise ArchiveDamaged(f"{found.path}/{segment.name} in the archive has changed since it was stored")

    def check(self) -> None:
        """Store and find an empty output in a folder of its own, and remove the folder. Raises ArchiveAway."""
        path = f"{self._root}/check-{secrets.token_hex(8)}"
        self._found(path)
        with self._errors():
            try:
                self._send(path, Path(), Manifest(()))
                self._fs.cat_file(f"{path}/{MANIFEST}")
            finally:
                if self._fs.exists(path):
                    self._fs.rm(path, recursive=True)

    def _send(self, path: str, directory: Segments, manifest: Manifest) -> None:
        """Send the segments. The old manifest is removed first, and the new one is written last."""
        fs = self._fs
        with suppress(FileNotFoundError):
            fs.rm_file(f"{path}/{MANIFEST}")
        self._make_folder(path)
        for segment in manifest.segments:
            self._make_file(f"{path}/{segment.name}")
            if isinstance(directory, InMemory):
                fs.pipe_file(f"{path}/{segment.name}", directory.data)
            else:
                fs.put_file(str(directory / segment.name), f"{path}/{segment.name}")
            self._sync(f"{path}/{segment.name}")
            size = fs.info(f"{path}/{segment.name}")["size"]
            if size != segment.size:
                raise OSError(f"{path}/{segment.name} is {size} bytes in the archive, but {segment.size} locally")
        data = msgspec.json.encode(manifest)
        if self._flat:
            fs.pipe_file(f"{path}/{MANIFEST}", data)
            return
        self._make_file(f"{path}/{MANIFEST}.new")
        fs.pipe_file(f"{path}/{MANIFEST}.new", data)
        self._sync(f"{path}/{MANIFEST}.new")
        fs.mv(f"{path}/{MANIFEST}.new", f"{path}/{MANIFEST}")
        self._sync(path)

    def _found(self, path: str) -> ArchivedLog | None:
        with self._errors():
            try:
                data = self._fs.cat_file(f"{path}/{MANIFEST}", start=0, end=_MANIFEST_BYTES_MAX)
            except FileNotFoundError:
                self._must_be_there()
                return None
        try:
            manifest = msgspec.json.decode(data, type=Manifest)
        except msgspec.DecodeError:  # truncated while it was written
            return None
        if manifest.version != 1 or not all(_SEGMENT.fullmatch(segment.name) for segment in manifest.segments):
            raise ArchiveDamaged(f"{path}/{MANIFEST} in the archive is not a manifest that this version can read")
        return ArchivedLog(path, manifest)

    def _away(self, text: str) -> ArchiveAway:
        return ArchiveAway(f"log archive {self.url}: {text}")

    def _path(self, key: AttemptKey, generation: int) -> str:
        run, instance, number = key
        return f"{self._root}/{self._cluster}/{generation}/{run}/{instance}/{number}"

    def _where(self, key: AttemptKey) -> str:
        return self.url + self._path(key, self._generation).removeprefix(self._root)


def described(directory: Segments) -> Manifest:
    """Return the manifest of the log in the directory. Raises LogsError."""
    if isinstance(directory, InMemory):
        return Manifest((Segment("000001.log", len(directory.data), hashlib.sha256(directory.data).hexdigest()),))
    return Manifest(tuple(_segment(path) for path in _files(directory)))


def _files(directory: Path) -> list[Path]:
    return [directory / f"{number:06d}.log" for number in segment_numbers(directory)]


def _segment(path: Path) -> Segment:
    try:
        with path.open("rb") as file:
            digest = hashlib.file_digest(file, "sha256")
            size = file.tell()
    except OSError as error:
        raise LogsError(f"log {path}: {error}; check the disk") from error
    return Segment(path.name, size, digest.hexdigest())


def _write_mark(directory: Path, mark: ArchiveMark) -> None:
    temporary = directory / f"{MARK}.new"
    try:
        temporary.write_bytes(msgspec.json.encode(mark))
        temporary.rename(directory / MARK)
    except OSError as error:
        raise LogsError(f"log {directory}: {error}; check the disk") from error
