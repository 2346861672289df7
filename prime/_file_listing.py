"""The files that match a pattern of `trigger.files`, in a folder or at an fsspec URL.

fsspec's own `glob` treats a folder that it cannot list as empty, so this module walks the folders itself.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import closing, nullcontext, suppress
from datetime import datetime
from importlib import import_module
from stat import S_ISDIR, S_ISLNK, S_ISREG
from typing import Any, Final, NamedTuple

from prime._file_patterns import Matcher, Pattern
from prime._host_keys import connection_options

AZURE: Final = frozenset({"az", "abfs", "abfss"})
ATOMIC_STORES: Final = frozenset({"s3", "s3a", "gs", "gcs"})  # they list only complete files, with the upload's time
OBJECT_STORES: Final = ATOMIC_STORES | AZURE
SKEW_S: Final = 3600  # by which the clock of an SFTP server may be behind
_MODIFIED: Final = ("LastModified", "last_modified", "mtime")  # as each driver calls it
_TAGS: Final = ("ETag", "etag")


class File(NamedTuple):
    """One version of a file. Times are seconds since 1970.

    Attributes:
        tag: the ETag, or a local file's change time.
        unchanged_since_s: the latest time at which it can have changed.
        generation: only in Cloud Storage. Unlike the tag and the modification time, it changes only with the content.
        checksum: of the content, if an object store lists one.
        storage_class: only in S3 and Cloud Storage.
        inode: only for a local file. That of a link includes the time at which the link was made.
    """

    path: str
    size: int
    modified_s: float
    tag: str
    unchanged_since_s: float
    generation: str = ""
    checksum: str = ""
    storage_class: str = ""
    inode: str = ""

    @property
    def written_s(self) -> float:
        """The time of its content."""
        return self.unchanged_since_s if self.generation else self.modified_s

    @property
    def content_id(self) -> tuple[int, str | float]:
        """What it keeps when it is moved: its size, with its checksum in an object store and its time elsewhere."""
        return self.size, self.checksum or self.modified_s

    def event_key(self, version: bytes) -> str:
        """Return the key of this version's event. It begins with the file's name, for people who read the log."""
        return f"{self.path.rpartition('/')[2][-80:]}@{version.hex()}"


def list_files(
    pattern: str,
    *,
    exclude: Collection[str] = (),
    host_keys: Collection[str] = (),
    was_file: bool = False,
    enter: Callable[[str], None] = lambda _folder: None,
) -> Iterator[File]:
    """Yield the matching files, in any order. Raises OSError, or an error of the driver, unless all can be listed.

    Args:
        host_keys: an SFTP server must have one of these, if there are any.
        was_file: the pattern has named a file before, so it is no error if that name is missing.
        enter: gets each local folder before it is read.
    """
    parsed = Pattern(pattern)
    with closing(_Server(parsed, host_keys)) if parsed.protocol else nullcontext(_Disk(parsed.root, enter)) as store:
        if parsed.can_name_file and store.is_file_name(if_missing=was_file or _has_extension(parsed.root)):
            yield from store.only_file()
        else:
            yield from store.walk(parsed.matcher(exclude))


def _has_extension(path: str) -> bool:
    return "." in path.rpartition("/")[2]


class _Disk:
    """A folder on this host, or one file in it."""

    def __init__(self, root: str, enter: Callable[[str], None]) -> None:
        self._root = root
        self._enter = enter

    def is_file_name(self, *, if_missing: bool) -> bool:
        """Return whether the root is a file."""
        try:
            return not S_ISDIR(os.stat(self._root).st_mode)  # noqa: PTH116
        except FileNotFoundError:
            return if_missing

    def only_file(self) -> Iterator[File]:
        folder = self._root.rpartition("/")[0] or "/"
        self._enter(folder)
        os.stat(folder)  # noqa: PTH116  a missing folder is an error
        with suppress(FileNotFoundError):
            yield from _local_file(self._root, os.stat(self._root))  # noqa: PTH116

    def walk(self, matcher: Matcher) -> Iterator[File]:
        return self._walk(self._root or "/", matcher)

    def _walk(self, folder: str, matcher: Matcher) -> Iterator[File]:
        self._enter(folder)
        with os.scandir(folder) as entries:
            for entry in entries:
                with suppress(FileNotFoundError):  # deleted a moment ago, or a broken link
                    if not entry.is_dir():
                        if matcher.takes_file(entry.name):
                            yield from _local_file(entry.path, entry.stat())
                    elif inside := matcher.inside(entry.name, is_link=entry.is_symlink()):
                        yield from self._walk(entry.path, inside)


def local_file(path: str) -> File | None:
    """Return the current version of a file on this host, or None if it is no regular file. Raises OSError."""
    return next(iter(_local_file(path, os.stat(path))), None)  # noqa: PTH116


def _local_file(path: str, stat: os.stat_result) -> list[File]:
    if not S_ISREG(stat.st_mode):
        return []
    # A link's own time counts too, or pointing it back at an earlier target would look like a version that has a run.
    own = os.lstat(path)
    changed_ns = max(stat.st_ctime_ns, own.st_ctime_ns)
    inode = f"{stat.st_ino}@{own.st_ctime_ns}" if S_ISLNK(own.st_mode) else str(stat.st_ino)
    return [File(path, stat.st_size, stat.st_mtime, str(changed_ns), changed_ns / 1e9, inode=inode)]


class _Server:
    """A folder at a URL, or one file there, for the time of one listing."""

    def __init__(self, pattern: Pattern, host_keys: Collection[str]) -> None:
        protocol = pattern.protocol
        self._url = pattern.location
        self._is_object_store = protocol in OBJECT_STORES
        self._is_top = "/" not in pattern.root
        try:
            options = {} if self._is_object_store else _sftp_options(host_keys)
            self._system, path = import_module("fsspec").core.url_to_fs(f"{self._url}/", **options)
        except ImportError as error:
            cure = "with INSTALL false, the job's Python needs fsspec and its driver"
            raise ImportError(f"{protocol}:// cannot be listed: {error}; {cure}") from error
        except TypeError:
            if isinstance(import_module("fsspec.config").conf.get(protocol, {}).get("password", ""), str):
                raise
            cure = "store it as a JSON string, with double quotes around it"
            raise ValueError(f"fsspec reads FSSPEC_SFTP_PASSWORD as a number or another JSON value; {cure}") from None
        self._system.invalidate_cache()  # or it would return its first listing again
        self._root: str = path.rstrip("/")

    def close(self) -> None:
        """End an SSH connection, which the server might drop before the next listing."""
        if not self._is_object_store:
            self._system.client.close()

    def is_file_name(self, *, if_missing: bool) -> bool:
        """See `_Disk`."""
        if self._is_top:
            return False
        try:
            return bool(self._system.info(self._root)["type"] == "file")
        except FileNotFoundError:
            return if_missing

    def only_file(self) -> Iterator[File]:
        try:
            yield self._file(self._url, self._system.info(self._root))
        except FileNotFoundError:
            self._require(self._root.rpartition("/")[0])

    def walk(self, matcher: Matcher) -> Iterator[File]:
        is_flat = self._is_object_store and matcher.is_recursive  # one listing, rather than one for each folder
        files: list[File] = []
        with suppress(FileNotFoundError):
            files = list(self._find(matcher) if is_flat else self._walk("", matcher))
        if not files:
            self._require(self._root)
        return iter(files)

    def _require(self, folder: str) -> None:
        """Raise FileNotFoundError if a folder is missing. An object store has no empty folders, only its bucket."""
        if self._is_object_store:
            self._require_bucket(folder.partition("/")[0])
            return
        try:
            with suppress(PermissionError):  # the account can be limited to a subfolder
                self._system.info(folder or "/")
        except FileNotFoundError:
            raise FileNotFoundError(f"the folder {folder or '/'} does not exist") from None

    def _require_bucket(self, bucket: str) -> None:
        """Raise FileNotFoundError if a listing of the bucket says that it is missing.

        Its properties are cheaper to read, but credentials often cover only its objects, or only a prefix. Each driver
        reports that with another exception. The pattern itself has just been listed, so none of them is a failure.
        """
        with suppress(Exception):
            self._system.info(bucket)
            return
        try:
            self._system.ls(bucket)
        except FileNotFoundError:
            raise FileNotFoundError(f"the bucket {bucket} does not exist") from None
        except Exception:
            return

    def _find(self, matcher: Matcher) -> Iterator[File]:
        for name, info in self._system.find(self._root, detail=True).items():
            path = name.removeprefix(f"{self._root}/")
            is_file = info["type"] == "file" and not name.endswith("/") and name != self._root
            if is_file and matcher.takes_path(path):
                yield self._file(f"{self._url}/{path}", info)

    def _walk(self, below: str, matcher: Matcher) -> Iterator[File]:
        folder = self._root + below
        for listed in self._system.ls(folder or "/", detail=True):
            if listed["name"].rstrip("/") == folder:  # an empty object that stands for the folder
                continue
            name = listed["name"].rstrip("/").rpartition("/")[2]
            is_link = listed["type"] == "link"
            with suppress(FileNotFoundError):  # deleted a moment ago, or a broken link
                info = self._system.info(listed["name"]) if is_link else listed
                if info["type"] == "file" and matcher.takes_file(name):
                    yield self._file(f"{self._url}{below}/{name}", info)
                elif info["type"] == "directory" and (inside := matcher.inside(name, is_link=is_link)):
                    yield from self._walk(f"{below}/{name}", inside)

    def _file(self, url: str, info: Mapping[str, Any]) -> File:
        modified = next((info[key] for key in _MODIFIED if info.get(key)), None)
        if not isinstance(modified, datetime):
            raise OSError(f"the server reports no modification time for {url}")
        tag = next((str(info[key]).strip('"') for key in _TAGS if info.get(key)), "")
        modified_s = modified.timestamp()
        unchanged_since_s = modified_s + (0 if self._is_object_store else SKEW_S)
        storage_class = str(info.get("storageClass") or info.get("StorageClass") or "")
        file = File(url, int(info["size"]), modified_s, tag, unchanged_since_s, "", _checksum(info), storage_class)
        if info.get("generation") and isinstance(created := info.get("ctime"), datetime):
            return file._replace(generation=str(info["generation"]), unchanged_since_s=created.timestamp())
        return file


def _checksum(info: Mapping[str, Any]) -> str:
    """Return the checksum that Azure, Cloud Storage or S3 lists for an object, or ""."""
    md5 = getattr(info.get("content_settings"), "content_md5", None)
    return md5.hex() if md5 else str(info.get("crc32c") or info.get("ETag") or "")


def _sftp_options(host_keys: Collection[str]) -> dict[str, Any]:
    return {"skip_instance_cache": True, **(connection_options(host_keys) if host_keys else {})}
