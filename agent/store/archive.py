"""The log archive: attempts' output at a URL that fsspec supports and that all agents share.

    URL/<cluster>/<generation>/<run>/<instance>/<attempt>/000001.log, ...     the segments as they are on the disk
                                                          manifest.json       their names, sizes and hashes

The manifest is written last. Without it an attempt does not count as archived, so the remains of a crash are ignored
and written again. Everything here blocks. fsspec is imported only when an archive is opened.
"""

from __future__ import annotations

import hashlib
import os
import re
import secrets
import stat
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

import msgspec

from agent.store.errors import ArchiveAway, ArchiveDamaged, LogsError
from agent.util.ids import AttemptKey
from executors.log_segments import InMemory, Segments, segment_numbers

MANIFEST: Final = "manifest.json"
MARK: Final = "archived.json"  # beside the segments on the disk: where they are archived
URL_EXAMPLE: Final = "s3://bucket/logs or file:///mnt/logs"

_CHUNK_BYTES: Final = 1024 * 1024
_MANIFEST_BYTES_MAX: Final = 1024 * 1024
_ERROR_MAX: Final = 300
_SEGMENT: Final = re.compile(r"\d{6,18}\.log")
_FLAT: Final = frozenset({"s3", "s3a", "gs", "gcs", "az", "abfs", "abfss", "adl", "oss", "oci"})
"""Object stores: an object exists completely or not at all, and needs no directory."""
_AZURE: Final = ("abfs", "abfss", "az")  # in their URLs, the name before @ is the container
_S3: Final = ("s3", "s3a")
_S3_ENDPOINTS: Final = ("AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3")
_S3_CHECKSUMS: Final = ("request_checksum_calculation", "response_checksum_validation")  # settings of botocore
_SECRETS: Final = (  # in URLs that a store's error may repeat
    (re.compile(r"://[^/\s\"'@]*@"), "://"),
    (re.compile(r"(://[^\s\"'?]*)\?[^\s\"')]*"), r"\1?..."),
)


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


def check_url(url: str) -> None:
    """Raise ValueError for an invalid URL or one with credentials, which must come from the environment (P8)."""
    parts = urlsplit(url)
    if "://" not in url or not parts.scheme:
        raise ValueError(f"expected a URL, such as {URL_EXAMPLE}")
    user = parts.username and parts.scheme not in _AZURE
    if user or parts.password or parts.query:
        raise ValueError("the URL must not contain credentials or a query: fsspec reads these from the environment")


class Archive:
    """The archive of one cluster. `put` and `find` are thread-safe. id: 8 bytes that differ for any other place."""

    def __init__(self, url: str, cluster: str, generation: int) -> None:
        """Raises ValueError if the URL cannot be used or needs a missing package. Does not connect."""
        check_url(url)
        try:
            import fsspec

            fs, root = fsspec.core.url_to_fs(url, **_options(url, fsspec.config.conf))
        except ImportError as error:
            raise ValueError(f"{error}: install prime with [archive] or [archive-s3], or the package for it") from error
        except Exception as error:  # third-party file systems raise errors of any type
            raise ValueError(_text(error)) from error
        self.url = url.rstrip("/")
        self._fs: Any = fs
        self._root = str(root).rstrip("/")
        self._cluster = cluster
        self._generation = generation
        self.id = hashlib.sha256(f"{self.url}/{cluster}/{generation}".encode()).digest()[:8]
        protocols = {fs.protocol} if isinstance(fs.protocol, str) else set(fs.protocol)
        self._flat = not _FLAT.isdisjoint(protocols)
        self._local = "file" in protocols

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
            with self._archive_errors():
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
        with self._archive_errors():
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
            with self._archive_errors():
                self._fs.get_file(f"{found.path}/{segment.name}", str(target))
            if _segment(target) != segment:
                raise ArchiveDamaged(f"{found.path}/{segment.name} in the archive has changed since it was stored")

    def check(self) -> None:
        """Store and find an empty output in a folder of its own, and remove the folder. Raises ArchiveAway."""
        path = f"{self._root}/check-{secrets.token_hex(8)}"
        self._found(path)
        with self._archive_errors():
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
        if self._local:
            self._make_directories(Path(path))
        elif not self._flat:
            fs.makedirs(path, exist_ok=True)
        for segment in manifest.segments:
            self._make_file(f"{path}/{segment.name}")
            if isinstance(directory, InMemory):
                fs.pipe_file(f"{path}/{segment.name}", directory.data)
            else:
                fs.put_file(str(directory / segment.name), f"{path}/{segment.name}")
            self._sync(f"{path}/{segment.name}")
            size = fs.info(f"{path}/{segment.name}")["size"]
            if size != segment.size:
                raise OSError(f"{path}/{segment.name} has {size} bytes there and {segment.size} here")
        data = msgspec.json.encode(manifest)
        if self._flat:
            fs.pipe_file(f"{path}/{MANIFEST}", data)
            return
        self._make_file(f"{path}/{MANIFEST}.new")
        fs.pipe_file(f"{path}/{MANIFEST}.new", data)
        self._sync(f"{path}/{MANIFEST}.new")
        fs.mv(f"{path}/{MANIFEST}.new", f"{path}/{MANIFEST}")
        self._sync(path)

    def _make_directories(self, path: Path) -> None:
        """Create missing directories, closed to other users because output may hold secrets.

        A root with the set-group-ID bit is shared by a group. Agents on several hosts with different users need that.
        """
        if not path.is_dir():
            self._make_directories(path.parent)
            path.mkdir(mode=0o700, exist_ok=True)
            self._share(path, 0o770)

    def _make_file(self, path: str) -> None:
        """Create an empty file with the right mode, if the archive is a mounted directory."""
        if self._local:
            os.close(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600))
            self._share(Path(path), 0o660)

    def _share(self, path: Path, mode: int) -> None:
        """Give the group its rights if the root is shared. At the creation, the umask would take them away."""
        root = Path(self._root).stat()
        if not root.st_mode & stat.S_ISGID:
            return
        with suppress(PermissionError):  # another agent has made it, or the file system has fixed owners
            os.chown(path, -1, root.st_gid)
        for inherited in (path.stat().st_mode & stat.S_ISGID, 0):  # RestrictSUIDSGID of systemd refuses the bit
            with suppress(PermissionError):
                path.chmod(mode | inherited)
                return

    def _sync(self, path: str) -> None:
        """Make a file in a mounted directory durable. Other stores do that themselves."""
        if self._local:
            descriptor = os.open(path, os.O_RDONLY)
            try:
                os.fsync(descriptor)
            finally:
                os.close(descriptor)

    def _found(self, path: str) -> ArchivedLog | None:
        with self._archive_errors():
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

    def _must_be_there(self) -> None:
        """Raise an error if the archive is not mounted or its bucket is gone.

        Otherwise it would look like an empty one.
        """
        home = self._root.split("/", 1)[0] if self._flat else self._root
        if not self._fs.exists(home):
            raise FileNotFoundError(f"{home} does not exist: create or mount it")

    @contextmanager
    def _archive_errors(self) -> Iterator[None]:
        """Turn every error of an fsspec file system into ArchiveAway."""
        try:
            yield
        except Exception as error:
            raise ArchiveAway(f"the archive {self.url}: {_text(error)}") from error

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
    digest = hashlib.sha256()
    size = 0
    try:
        with path.open("rb") as file:
            while chunk := file.read(_CHUNK_BYTES):
                digest.update(chunk)
                size += len(chunk)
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


def _text(error: BaseException) -> str:
    """Return the text of a third party's error on one line, shortened, and without credentials in URLs."""
    text = " ".join(str(error).split())
    for pattern, instead in _SECRETS:
        text = pattern.sub(instead, text)
    return f"{type(error).__name__}: {text[:_ERROR_MAX]}"


def _options(url: str, configured: Mapping[str, Mapping[str, Any]]) -> dict[str, Any]:
    """Return the options for fsspec. configured: fsspec's own configuration, by protocol.

    Some stores reject the checksums that botocore sends to S3 since 1.36. So other endpoints than AWS get none, unless
    the operator has configured them. The manifest has its own hashes.
    """
    if urlsplit(url).scheme not in _S3:
        return {}
    given = {name: value for kind in _S3 for name, value in configured.get(kind, {}).items()}
    endpoints = (given.get("endpoint_url"), given.get("client_kwargs", {}).get("endpoint_url"))
    if not any((*endpoints, *map(os.environ.get, _S3_ENDPOINTS))):
        return {}
    checksums = {name: "when_required" for name in _S3_CHECKSUMS if f"AWS_{name.upper()}" not in os.environ}
    return {"config_kwargs": {**checksums, **given.get("config_kwargs", {})}}
