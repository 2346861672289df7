"""The watch function of `trigger.files`: one event for each new version of a matching file, oldest first."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator
from datetime import datetime, timezone
from functools import cache
from hashlib import blake2b
from typing import Final, NamedTuple

from prime._basics import Event
from prime._file_listing import OBJECT_STORES, File, list_files, split_url
from prime._seen_files import HASH_BYTES, SeenFiles
from prime._watch import Watcher

FILES_MAX: Final = 250_000  # that match one pattern (P12)
SETTLE_S: Final = 60.0
_CHUNK_BYTES: Final = 2**20


class _Look(NamedTuple):
    """A file when its last version was handled. content: a hash, if it had the same size and time before, too."""

    size: int
    modified_s: float
    content: bytes | None


class FileEvents:
    """The files of one watcher's attempt.

    Args:
        settle_s: how long a file must be unchanged. None = the default for its file system.
        since: the date or time in UTC before which modified files are ignored; "" = none are.
    """

    def __init__(
        self,
        watcher: Watcher,
        pattern: str,
        settle_s: float | None = None,
        since: str = "",
        listing: Callable[[str], Iterable[File]] = list_files,
        now_s: Callable[[], float] = time.time,
    ) -> None:
        self._watcher, self._pattern, self._listing, self._now_s = watcher, pattern, listing, now_s
        default_s = 0.0 if split_url(pattern)[0] in OBJECT_STORES else SETTLE_S
        self._settle_s = default_s if settle_s is None else settle_s
        self._since_s = datetime.fromisoformat(since).replace(tzinfo=timezone.utc).timestamp() if since else None
        self._seen = SeenFiles(watcher.outside.request)
        self._settling: dict[bytes, float] = {}  # when each unsettled version was first listed
        self._looks: dict[str, _Look] = {}  # by path, while the file exists

    def check(self) -> Iterator[Event | None]:
        """List the pattern once. A version is remembered when its `yield` returns, because it has a run by then."""
        began_s = self._now_s()
        files = self._versions()
        self._seen.compare(files.keys(), began_s)
        self._looks = {file.path: self._looks[file.path] for file in files.values() if file.path in self._looks}
        new = self._settled({version: file for version, file in files.items() if version not in self._seen}, began_s)
        self._watcher.note = self._note(has_matches=bool(files or self._seen))
        unreadable = [file.path for file in new.values() if not _is_utf8(file.path)]
        for version, file in sorted(new.items(), key=lambda one: (one[1].modified_s, one[1].path)):
            if _is_utf8(file.path):
                yield from self._event(version, file)
                self._seen.add(version)
                yield None  # a planned stop need not wait for the other files
        if unreadable:
            raise ValueError(f"the file name {unreadable[0]!a} is not valid UTF-8; rename the file")

    def _versions(self) -> dict[bytes, File]:
        """Return the matching files by the hash of their versions, which also changes with a reset of the state."""
        files = {}
        for file in self._listing(self._pattern):
            if self._since_s is not None and file.modified_s < self._since_s:
                continue
            text = f"{self._watcher.epoch}\0{file.path}\0{file.size}\0{file.modified_s:.6f}\0{file.tag}"
            files[blake2b(text.encode(errors="surrogateescape"), digest_size=HASH_BYTES).digest()] = file
            if len(files) > FILES_MAX:
                cure = "move loaded files elsewhere, narrow the pattern, or set `since`"
                raise ValueError(f"more than {FILES_MAX:,} files match {self._pattern}; {cure}")
        return files

    def _event(self, version: bytes, file: File) -> Iterator[Event]:
        """Yield a version's event, unless the job keeps restarting itself with `chmod` or `ln`.

        Only the content tells these from an overwrite. Files can be large, so only those under suspicion are read.
        """
        last = self._looks.get(file.path)
        is_suspect = last is not None and (last.size, last.modified_s) == (file.size, file.modified_s)
        look = _Look(file.size, file.modified_s, _content(file.path) if is_suspect else None)
        if look.content and look == last:
            problem = f"{file.path} starts no more runs, because only its permissions or links keep changing"
            self._watcher.warning = f"{problem}; if the job changes them, copy the file first. To rerun it, touch it"
        else:
            name = file.path.rpartition("/")[2]  # for people who read the log
            yield Event(f"{name[-80:]}@{version.hex()}", _body(file))
        self._looks[file.path] = look

    def _settled(self, files: dict[bytes, File], began_s: float) -> dict[bytes, File]:
        """Return the files that were unchanged for long enough when a listing began.

        A file's own time spares it a second listing. If that time lies in the future, two listings decide.
        """
        if not self._settle_s:
            return files
        now_s = self._now_s()
        since = {one: min(file.unchanged_since_s, self._settling.get(one, now_s)) for one, file in files.items()}
        self._settling = {one: since_s for one, since_s in since.items() if began_s - since_s < self._settle_s}
        return {version: file for version, file in files.items() if version not in self._settling}

    def _note(self, *, has_matches: bool) -> str:
        if not has_matches:
            return f"nothing has matched {self._pattern} yet"
        if count := len(self._settling):
            files = "1 file" if count == 1 else f"{count:,} files"
            return f"waiting until {files} {'has' if count == 1 else 'have'} been unchanged for {self._settle_s:g}s"
        return ""


_of_attempt: Final = cache(FileEvents)


def check(watcher: Watcher, pattern: str, settle_s: float | None, since: str) -> Iterator[Event | None]:
    """List a pattern once. The generated watcher calls this function."""
    return _of_attempt(watcher, pattern, settle_s, since).check()


def _content(path: str) -> bytes | None:
    """Return the hash of a local file. None = it is remote or unreadable, so it counts as changed."""
    if split_url(path)[0]:
        return None
    digest = blake2b()
    try:
        with open(path, "rb") as stream:  # noqa: PTH123
            while chunk := stream.read(_CHUNK_BYTES):
                digest.update(chunk)
    except OSError:
        return None
    return digest.digest()


def _is_utf8(path: str) -> bool:
    return path.encode(errors="replace").decode() == path


def _body(file: File) -> dict[str, object]:
    modified = datetime.fromtimestamp(file.modified_s, timezone.utc).isoformat().replace("+00:00", "Z")
    return {"path": file.path, "size": file.size, "modified": modified}
