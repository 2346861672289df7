"""The files that match a pattern of `trigger.files`, in a folder or at an fsspec URL.

fsspec's own `glob` treats a folder that it cannot list as empty, so this module walks the folders itself.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping
from contextlib import closing, nullcontext, suppress
from datetime import datetime
from fnmatch import translate
from importlib import import_module
from stat import S_ISDIR, S_ISREG
from typing import Any, Final, NamedTuple

OBJECT_STORES: Final = frozenset({"s3", "s3a", "gs", "gcs", "az", "abfs", "abfss"})  # their files appear complete
UNFINISHED: Final = (".tmp", ".part", ".filepart")
SKEW_S: Final = 3600  # by which the clock of an SFTP server may be behind
_ANY_DEPTH: Final = "**"
_MODIFIED: Final = ("LastModified", "last_modified", "mtime")  # as each driver calls it
_TAGS: Final = ("ETag", "etag")


class File(NamedTuple):
    """One version of a file. Times are seconds since 1970.

    Attributes:
        tag: the ETag, or a local file's change time.
        unchanged_since_s: the latest time at which it can have changed.
    """

    path: str
    size: int
    modified_s: float
    tag: str
    unchanged_since_s: float


def split_url(pattern: str) -> tuple[str, str]:
    """Return the protocol of a pattern, "" for a local one, and the rest."""
    protocol, separator, path = pattern.partition("://")
    if not separator or "/" in protocol:
        return "", pattern
    return "" if protocol == "file" else protocol, path


def has_wildcard(text: str) -> bool:
    """Return whether a pattern can match more than itself."""
    return any(character in text for character in "*?[")


class _Part:
    """The part of a pattern between two slashes. Hidden and unfinished names match only if it spells that out."""

    def __init__(self, text: str) -> None:
        self.is_any_depth = text == _ANY_DEPTH
        self._match = re.compile(translate(text)).match
        self._allows_hidden = text.startswith(".")
        self._ignored = tuple(suffix for suffix in UNFINISHED if not text.lower().endswith(suffix))

    def matches(self, name: str) -> bool:
        is_hidden = name.startswith(".") and not self._allows_hidden
        return not is_hidden and not name.lower().endswith(self._ignored) and self._match(name) is not None


class _Matcher:
    """The wildcard parts of a pattern. A *place* is the position of the part that the next name must match."""

    def __init__(self, texts: list[str]) -> None:
        self._parts = [_Part(text) for text in ([*texts, "*"] if texts[-1] == _ANY_DEPTH else texts)]
        self.is_recursive = _ANY_DEPTH in texts
        self.start = self._from(0)

    def _from(self, place: int) -> frozenset[int]:
        """Return a place, and those after it that `**` reaches by matching no folder."""
        return frozenset({place, *(self._from(place + 1) if self._parts[place].is_any_depth else ())})

    def takes_file(self, places: frozenset[int], name: str) -> bool:
        return len(self._parts) - 1 in places and self._parts[-1].matches(name)

    def inside(self, places: frozenset[int], name: str, *, is_link: bool = False) -> frozenset[int]:
        """Return the places inside a folder. `**` follows no symbolic link, because links can form a cycle."""
        found: set[int] = set()
        for place in places:
            part = self._parts[place]
            if place == len(self._parts) - 1 or not part.matches(name):
                continue
            if not part.is_any_depth:
                found |= self._from(place + 1)
            elif not is_link:
                found |= self._from(place)
        return frozenset(found)

    def takes_path(self, path: str) -> bool:
        *folders, name = path.split("/")
        places = self.start
        for folder in folders:
            places = self.inside(places, folder)
        return self.takes_file(places, name)


def list_files(pattern: str) -> Iterator[File]:
    """Yield the matching files, in any order. Raises OSError, or an error of the driver, unless all can be listed."""
    protocol, path = split_url(pattern)
    texts = path.rstrip("/").split("/")
    if not protocol:  # a file's path is part of its version, so it must not depend on the pattern's spelling
        texts[1:] = [text for text in texts[1:] if text not in {"", "."}]
    fixed = next((place for place, text in enumerate(texts) if has_wildcard(text)), len(texts))
    root, wild = "/".join(texts[:fixed]), [text for text in texts[fixed:] if text]
    if wild and path.endswith("/"):
        wild.append("*")
    with closing(_Server(protocol, root)) if protocol else nullcontext(_Disk(root)) as store:
        if not wild and not path.endswith("/") and store.is_file_name():
            yield from store.only_file()
        else:
            yield from store.walk(_Matcher(wild or ["*"]))


def _has_extension(path: str) -> bool:
    return "." in path.rpartition("/")[2]


class _Disk:
    """A folder on this host, or one file in it."""

    def __init__(self, root: str) -> None:
        self._root = root

    def is_file_name(self) -> bool:
        """Return whether the root is a file. A missing name with an extension counts as a file that is yet to come."""
        try:
            return not S_ISDIR(os.stat(self._root).st_mode)  # noqa: PTH116
        except FileNotFoundError:
            return _has_extension(self._root)

    def only_file(self) -> Iterator[File]:
        os.stat(self._root.rpartition("/")[0] or "/")  # noqa: PTH116  a missing folder is an error
        with suppress(FileNotFoundError):
            yield from _local_file(self._root, os.stat(self._root))  # noqa: PTH116

    def walk(self, matcher: _Matcher) -> Iterator[File]:
        return self._walk(self._root or "/", matcher, matcher.start)

    def _walk(self, folder: str, matcher: _Matcher, places: frozenset[int]) -> Iterator[File]:
        with os.scandir(folder) as entries:
            for entry in entries:
                with suppress(FileNotFoundError):  # deleted a moment ago, or a broken link
                    if not entry.is_dir():
                        if matcher.takes_file(places, entry.name):
                            yield from _local_file(entry.path, entry.stat())
                    elif inside := matcher.inside(places, entry.name, is_link=entry.is_symlink()):
                        yield from self._walk(entry.path, matcher, inside)


def _local_file(path: str, stat: os.stat_result) -> list[File]:
    if not S_ISREG(stat.st_mode):
        return []
    # A link's own time counts too, or pointing it back at an earlier target would look like a version that has a run.
    changed_ns = max(stat.st_ctime_ns, os.lstat(path).st_ctime_ns)
    return [File(path, stat.st_size, stat.st_mtime, str(changed_ns), changed_ns / 1e9)]


class _Server:
    """A folder at a URL, or one file there, for the time of one listing."""

    def __init__(self, protocol: str, root: str) -> None:
        self._url = f"{protocol}://{root}"
        self._is_object_store = protocol in OBJECT_STORES
        self._is_top = "/" not in root
        try:
            url_to_fs = import_module("fsspec").core.url_to_fs
            self._system, path = url_to_fs(f"{self._url}/", skip_instance_cache=not self._is_object_store)
        except ImportError as error:
            cure = "with INSTALL false, the job's Python needs fsspec and its driver"
            raise ImportError(f"{protocol}:// cannot be listed: {error}; {cure}") from error
        self._system.invalidate_cache()  # or it would return its first listing again
        self._root: str = path.rstrip("/")

    def close(self) -> None:
        """End an SSH connection, which the server might drop before the next listing."""
        if not self._is_object_store:
            self._system.client.close()

    def is_file_name(self) -> bool:
        """See `_Disk`."""
        if self._is_top:
            return False
        try:
            return bool(self._system.info(self._root)["type"] == "file")
        except FileNotFoundError:
            return _has_extension(self._root)

    def only_file(self) -> Iterator[File]:
        try:
            yield self._file(self._url, self._system.info(self._root))
        except FileNotFoundError:
            self._require(self._root.rpartition("/")[0])

    def walk(self, matcher: _Matcher) -> Iterator[File]:
        is_flat = self._is_object_store and matcher.is_recursive  # one listing, rather than one for each folder
        files: list[File] = []
        with suppress(FileNotFoundError):
            files = list(self._find(matcher) if is_flat else self._walk("", matcher, matcher.start))
        if not files:
            self._require(self._root)
        return iter(files)

    def _require(self, folder: str) -> None:
        """Raise FileNotFoundError if a folder is missing. An object store has no empty folders, only its bucket."""
        kind, name = ("bucket", folder.partition("/")[0]) if self._is_object_store else ("folder", folder or "/")
        try:
            with suppress(PermissionError):  # the credentials can be limited to a prefix
                self._system.info(name)
        except FileNotFoundError:
            raise FileNotFoundError(f"the {kind} {name} does not exist") from None

    def _find(self, matcher: _Matcher) -> Iterator[File]:
        for name, info in self._system.find(self._root, detail=True).items():
            path = name.removeprefix(f"{self._root}/")
            is_file = info["type"] == "file" and not name.endswith("/") and name != self._root
            if is_file and matcher.takes_path(path):
                yield self._file(f"{self._url}/{path}", info)

    def _walk(self, below: str, matcher: _Matcher, places: frozenset[int]) -> Iterator[File]:
        folder = self._root + below
        for listed in self._system.ls(folder or "/", detail=True):
            if listed["name"].rstrip("/") == folder:  # an empty object that stands for the folder
                continue
            name = listed["name"].rstrip("/").rpartition("/")[2]
            is_link = listed["type"] == "link"
            with suppress(FileNotFoundError):  # deleted a moment ago, or a broken link
                info = self._system.info(listed["name"]) if is_link else listed
                if info["type"] == "file" and matcher.takes_file(places, name):
                    yield self._file(f"{self._url}{below}/{name}", info)
                elif info["type"] == "directory" and (inside := matcher.inside(places, name, is_link=is_link)):
                    yield from self._walk(f"{below}/{name}", matcher, inside)

    def _file(self, url: str, info: Mapping[str, Any]) -> File:
        modified = next((info[key] for key in _MODIFIED if info.get(key)), None)
        if not isinstance(modified, datetime):
            raise OSError(f"the server reports no modification time for {url}")
        tag = next((str(info[key]).strip('"') for key in _TAGS if info.get(key)), "")
        modified_s = modified.timestamp()
        return File(url, int(info["size"]), modified_s, tag, modified_s + (0 if self._is_object_store else SKEW_S))
