"""A store of files at a URL that fsspec supports: the base of the log archive and of the store of snapshots.

Everything here blocks. fsspec is imported only when a store is opened.
"""

from __future__ import annotations

import os
import re
import stat
from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

from agent.store.errors import StoreError
from agent.util.files import closing_fd

URL_EXAMPLE: Final = "s3://bucket/logs or file:///mnt/logs"

_ERROR_MAX: Final = 300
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


def check_url(url: str) -> None:
    """Raise ValueError for an invalid URL or one with credentials, which must come from the environment (P8)."""
    parts = urlsplit(url)
    if "://" not in url or not parts.scheme:
        raise ValueError(f"expected a URL, such as {URL_EXAMPLE}")
    user = parts.username and parts.scheme not in _AZURE
    if user or parts.password or parts.query:
        raise ValueError("the URL must not contain credentials or a query: fsspec reads these from the environment")


class UrlStore(ABC):
    """A folder or a bucket. The store never creates its root."""

    def __init__(self, url: str) -> None:
        """Raises ValueError if the URL cannot be used or needs a missing package. Does not connect."""
        check_url(url)
        try:
            import fsspec

            fs, root = fsspec.core.url_to_fs(url, **_options(url, fsspec.config.conf))
        except ImportError as error:
            remedy = "install the store's fsspec driver, such as s3fs for S3, in the agent's Python environment"
            raise ValueError(f"{error}: {remedy}") from error
        except Exception as error:  # third-party file systems raise errors of any type
            raise ValueError(_text(error)) from error
        self.url = url.rstrip("/")
        self._fs: Any = fs
        self._root = str(root).rstrip("/")
        protocols = {fs.protocol} if isinstance(fs.protocol, str) else set(fs.protocol)
        self._flat = not _FLAT.isdisjoint(protocols)
        self._local = "file" in protocols
        self._s3 = not protocols.isdisjoint(_S3)

    @abstractmethod
    def _away(self, text: str) -> StoreError:
        """Return the error for a store that cannot be used now. text: the cause."""

    @contextmanager
    def _errors(self) -> Iterator[None]:
        """Turn every error of an fsspec file system into that of `_away`."""
        try:
            yield
        except Exception as error:
            raise self._away(_text(error)) from error

    def _must_be_there(self) -> None:
        """Raise an error if the store is not mounted or its bucket is gone.

        Otherwise it would look like an empty one.
        """
        home = self._root.split("/", 1)[0] if self._flat else self._root
        if not self._can_list_prefix() and not self._fs.exists(home):
            raise FileNotFoundError(f"{home} does not exist; create or mount it")

    def _can_list_prefix(self) -> bool:
        """Return whether S3 lists the store's prefix. Credentials for only that prefix cannot ask about the bucket."""
        bucket, _slash, prefix = self._root.partition("/")
        if not self._s3 or not prefix:
            return False
        try:
            self._fs.call_s3("list_objects_v2", Bucket=bucket, Prefix=f"{prefix}/", Delimiter="/", MaxKeys=1)
        except FileNotFoundError, PermissionError:
            return False
        return True

    def _make_folder(self, path: str) -> None:
        """Create a folder and those above it, if the store has folders."""
        if self._local:
            self._make_directories(Path(path))
        elif not self._flat:
            self._fs.makedirs(path, exist_ok=True)

    def _make_directories(self, path: Path) -> None:
        """Create missing directories, closed to other users because the files may hold secrets.

        A root with the set-group-ID bit is shared by a group. Agents on several hosts with different users need that.
        """
        if not path.is_dir():
            self._make_directories(path.parent)
            path.mkdir(mode=0o700, exist_ok=True)
            self._share(path, 0o770)

    def _make_file(self, path: str) -> None:
        """Create an empty file with the right mode, if the store is a mounted directory."""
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
            with closing_fd(os.open(path, os.O_RDONLY)) as descriptor:
                os.fsync(descriptor)


def _text(error: BaseException) -> str:
    """Return the text of a third party's error on one line, shortened, and without credentials in URLs."""
    text = " ".join(str(error).split())
    for pattern, instead in _SECRETS:
        text = pattern.sub(instead, text)
    return f"{type(error).__name__}: {text[:_ERROR_MAX]}"


def _options(url: str, configured: Mapping[str, Mapping[str, Any]]) -> dict[str, Any]:
    """Return the options for fsspec. configured: fsspec's own configuration, by protocol.

    Some stores reject the checksums that botocore sends to S3 since 1.36. So other endpoints than AWS get none, unless
    the operator has configured them. prime checks hashes of its own.
    """
    if urlsplit(url).scheme not in _S3:
        return {}
    given = {name: value for kind in _S3 for name, value in configured.get(kind, {}).items()}
    endpoints = (given.get("endpoint_url"), given.get("client_kwargs", {}).get("endpoint_url"))
    if not any((*endpoints, *map(os.environ.get, _S3_ENDPOINTS))):
        return {}
    checksums = {name: "when_required" for name in _S3_CHECKSUMS if f"AWS_{name.upper()}" not in os.environ}
    return {"config_kwargs": {**checksums, **given.get("config_kwargs", {})}}
