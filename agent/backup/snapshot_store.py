"""A folder or bucket with snapshots (docs/design/backups.md). `catalog.py` has the names in it.

Paths are relative to the store's root. Everything here blocks, and raises BackupStoreAway if the store fails.
"""

from __future__ import annotations

import hashlib
import logging
import os
import re
import secrets
import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path, PurePosixPath
from typing import Any, Final

import msgspec

from agent.backup import catalog
from agent.backup.catalog import RECEIPT, UNFINISHED, Entry
from agent.backup.snapshot_file import SnapshotError
from agent.store.errors import BackupStoreAway, is_full
from agent.store.url_store import UrlStore

log = logging.getLogger(__name__)

BLOCK_BYTES: Final = 5 * 1024 * 1024  # of one request; the least that S3 accepts for a part of an upload
_RECEIPT_BYTES_MAX: Final = 4096
_FULL_CODES: Final = re.compile("QuotaExceeded|StorageFull|InsufficientStorage")  # of stores like S3


class Receipt(msgspec.Struct, frozen=True):
    """The proof that a snapshot was read back.

    Attributes:
        size, sha256: of its bytes.
        lacking: the number of referenced blobs that it lacks.
    """

    size: int
    sha256: str
    lacking: int = 0


class Tally:
    """The size and the hash of bytes that come in pieces."""

    def __init__(self, pieces: Iterable[bytes] = ()) -> None:
        """Begin with these pieces."""
        self.size = 0
        self._hash = hashlib.sha256()
        for piece in pieces:
            self.add(piece)

    def add(self, piece: bytes) -> None:
        """Count the next piece."""
        self.size += len(piece)
        self._hash.update(piece)

    @property
    def sha256(self) -> str:
        """The hash so far, hexadecimal."""
        return self._hash.hexdigest()

    def must_equal(self, sent: Tally, url: str) -> None:
        """Raise SnapshotError unless the bytes that were read back are those that were sent."""
        if self.sha256 != sent.sha256:
            sizes = f"{sent.size} bytes were written, but {self.size} different bytes were read back"
            raise SnapshotError(f"{url}: {sizes}; check the store and the network")


class SnapshotStore(UrlStore):
    """A store of snapshots. Thread-safe."""

    def __init__(self, place: str) -> None:
        """place: a URL or a folder. Raises ValueError if it cannot be used. Does not connect."""
        super().__init__(place if "://" in place else f"file://{Path(place).absolute()}")
        self.url = place.rstrip("/")

    def url_of(self, path: str) -> str:
        """Return the name by which users know a file or folder of the store."""
        return f"{self.url}/{path}".rstrip("/")

    def _away(self, text: str) -> BackupStoreAway:
        return BackupStoreAway(f"backup store {self.url}: {text}")

    def _at(self, path: str) -> str:
        return f"{self._root}/{path}".rstrip("/")

    # -- reading -----------------------------------------------------------------------------------------------------

    def is_file(self) -> bool:
        """Return whether the URL names an existing file instead of a store."""
        return self._type() == "file"

    def is_folder(self) -> bool:
        """Return whether the URL names an existing folder."""
        return self._type() == "directory"

    def _type(self) -> str:
        with self._errors():
            self._fs.invalidate_cache()
            try:
                return str(self._fs.info(self._root)["type"])
            except FileNotFoundError:
                return ""
            except PermissionError:  # credentials for `backups/*` cannot ask whether `backups` is an object
                if self._fs.isdir(self._root):
                    return "directory"
                raise

    def names(self, folder: str) -> list[str]:
        """Return the names in a folder, sorted. A missing folder has none, but a missing store is an error."""
        with self._errors():
            self._fs.invalidate_cache()
            try:
                paths = self._fs.ls(self._at(folder), detail=False)
            except FileNotFoundError:
                self._must_be_there()
                return []
        return sorted(PurePosixPath(path).name for path in paths)

    def entries(self, folder: str) -> list[Entry]:
        """Return the snapshots in the folder of a generation, oldest first."""
        return catalog.entries_of(self.names(folder))

    def generations(self) -> list[str]:
        """Return the folders of generations. The root can be a store, or the folder of a cluster or generation."""
        if catalog.GENERATION.fullmatch(PurePosixPath(self._root).name):
            return [""]
        names = self.names("")
        found = [name for name in names if catalog.GENERATION.fullmatch(name)]
        for cluster in filter(catalog.CLUSTER.fullmatch, names):
            found += (f"{cluster}/{name}" for name in self.names(cluster) if catalog.GENERATION.fullmatch(name))
        return found

    def read(self, path: str, piece_bytes: int = BLOCK_BYTES) -> Iterator[bytes]:
        """Yield the bytes of a file in order."""
        with self._errors():
            self._fs.invalidate_cache()
            with self._fs.open(self._at(path), "rb", cache_type="none") as file:
                while piece := file.read(piece_bytes):
                    yield piece

    def receipt(self, path: str) -> Receipt | None:
        """Return the receipt of a snapshot. None: it is missing or damaged, or the snapshot has another size now."""
        with self._errors():
            try:
                data = self._fs.cat_file(self._at(path + RECEIPT), start=0, end=_RECEIPT_BYTES_MAX)
                receipt = msgspec.json.decode(data, type=Receipt)
                return receipt if self._fs.size(self._at(path)) == receipt.size else None
            except FileNotFoundError, msgspec.DecodeError, UnicodeDecodeError:
                return None

    # -- writing -----------------------------------------------------------------------------------------------------

    def write(self, path: str, pieces: Iterable[bytes]) -> Tally:
        """Write a whole file, and return what was sent."""
        upload = Upload(self, path)
        try:
            for piece in pieces:
                upload.write(piece)
            upload.finish()
        finally:
            upload.discard()
        return upload.sent

    def write_verified(self, path: str, pieces: Iterable[bytes]) -> Tally:
        """Write a whole file, and read it back. Raises SnapshotError if it differs."""
        sent = self.write(path, pieces)
        Tally(self.read(path)).must_equal(sent, self.url_of(path))
        return sent

    def write_receipt(self, path: str, verified: Tally, lacking: int) -> None:
        """Let a snapshot count that was read back."""
        self.write(path + RECEIPT, [msgspec.json.encode(Receipt(verified.size, verified.sha256, lacking))])

    def delete(self, path: str) -> None:
        """Delete a file, if it exists."""
        with self._errors(), suppress(FileNotFoundError):
            self._fs.rm_file(self._at(path))

    def check(self) -> None:
        """List the store, write a small file, read it back and delete it. Raises SnapshotError if it differs."""
        path = f"check-{secrets.token_hex(8)}"
        self.names("")
        sent = self.write(path, [path.encode()])
        try:
            Tally(self.read(path)).must_equal(sent, self.url_of(path))
        finally:
            self.delete(path)

    # -- the steps of an upload --------------------------------------------------------------------------------------

    def begin_file(self, path: str) -> Any:
        """Open a new file, which readers do not see before `finish_file`."""
        with self._errors():
            if self._flat:
                return self._fs.open(self._at(path), "wb", block_size=BLOCK_BYTES)
            self._must_be_there()
            self._make_folder(self._at(path).rpartition("/")[0])
            self._make_file(self._at(path + UNFINISHED))
            return self._fs.open(self._at(path + UNFINISHED), "wb")

    def append(self, file: Any, piece: bytes) -> None:
        """Write the next piece of a file.

        fsspec uploads its whole buffer as one part once it holds a block. Splitting the piece at block boundaries makes
        all parts equally large, which Cloudflare R2 requires.
        """
        with self._errors():
            while piece:
                room = BLOCK_BYTES - file.tell() % BLOCK_BYTES if self._flat else len(piece)
                file.write(piece[:room])
                piece = piece[room:]

    def finish_file(self, path: str, file: Any) -> None:
        """Make a file durable under its name."""
        with self._errors():
            file.close()
            if self._flat:
                return
            self._sync(self._at(path + UNFINISHED))
            self._forget_pages(self._at(path + UNFINISHED))
            self._fs.mv(self._at(path + UNFINISHED), self._at(path))
            for folder in PurePosixPath(path).parents:
                self._sync(self._at(str(folder)))

    def discard_file(self, path: str, file: Any) -> None:
        """Remove what the store has of an unfinished file."""
        if self._flat:
            with self._errors():
                file.closed = True  # else its finalizer would complete the object
                file.discard()
            return
        with suppress(OSError):  # it tries again to write what has just failed
            file.close()
        self.delete(path + UNFINISHED)

    def _forget_pages(self, path: str) -> None:
        """Drop a synced file from this host's cache, so that the next read comes from the disk."""
        if self._local and sys.platform == "linux":
            with Path(path).open("rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


class Upload:
    """One file on its way into a store. Not thread-safe.

    sent: the bytes so far.
    """

    def __init__(self, store: SnapshotStore, path: str) -> None:
        """Prepare the upload. Does not connect."""
        self.sent = Tally()
        self._store = store
        self._path = path
        self._file: Any = None
        self._ended = False

    def write(self, piece: bytes) -> None:
        """Send the next piece."""
        self._store.append(self._opened(), piece)
        self.sent.add(piece)

    def finish(self) -> None:
        """Complete the file."""
        self._store.finish_file(self._path, self._opened())
        self._file = None
        self._ended = True

    def discard(self) -> None:
        """Give up an unfinished file; a finished one stays. A failure is only logged, as it follows another one."""
        file = self._file
        self._file = None
        self._ended = True
        if file is None:
            return
        try:
            self._store.discard_file(self._path, file)
        except BackupStoreAway as error:
            log.warning("an unfinished snapshot stays in the store", extra={"error": str(error)})

    def _opened(self) -> Any:
        if self._ended:
            raise BackupStoreAway(f"{self._store.url_of(self._path)}: the upload was abandoned")
        if self._file is None:
            self._file = self._store.begin_file(self._path)
        return self._file


@dataclass(frozen=True, slots=True)
class StoredFile:
    """A file in a store. path: "" if the store's URL names the file itself."""

    store: SnapshotStore
    path: str

    def __str__(self) -> str:
        return self.store.url_of(self.path)


def is_store_full(error: BackupStoreAway) -> bool:
    """Return whether a store has refused data for lack of space or of quota."""
    cause = error.__cause__
    response = getattr(cause and cause.__cause__, "response", None)  # s3fs wraps the errors of botocore
    if not isinstance(response, dict):
        return is_full(error)
    status = response.get("ResponseMetadata", {}).get("HTTPStatusCode")
    code = response.get("Error", {}).get("Code") or ""
    return status == HTTPStatus.INSUFFICIENT_STORAGE or _FULL_CODES.search(code) is not None
