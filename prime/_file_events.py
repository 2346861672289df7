"""The watch function of `trigger.files`: one event for each new version of a matching file, oldest first."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from datetime import datetime, timezone
from functools import partial
from hashlib import blake2b
from typing import Any, Final, NamedTuple

from prime._basics import Event
from prime._file_listing import OBJECT_STORES, File, list_files
from prime._file_patterns import Pattern, split_url, with_variables
from prime._file_warnings import OLD_FILES_MAX, FileWarnings
from prime._seen_files import HASH_BYTES, SeenFiles
from prime._watch import Json, Watcher

FILES_MAX: Final = 250_000  # that match one pattern (P12)
SETTLE_S: Final = 60.0
_CHUNK_BYTES: Final = 2**20
_NOTES: Final = "notes"


class _Look(NamedTuple):
    """A file when its last version was handled. content: a hash, if it had the same size and time before, too."""

    size: int
    modified_s: float
    content: bytes | None


class _Notes:
    """What an attempt has learned besides the seen versions, in one row of the watcher's shelf."""

    def __init__(self, request: Callable[..., Any]) -> None:
        self._request = request
        row = request(f"state-rows?name={_NOTES}")["rows"].get(_NOTES, {"value": {}, "version": 0})
        self.value: Json = row["value"]
        self._version = row["version"]

    def store(self, value: Json) -> None:
        if value != self.value:
            row = {"name": _NOTES, "value": value or None, "version": self._version}
            self._version = self._request("state-rows", row)["version"]
            self.value = value


class FileEvents:
    """The files of one watcher's attempt.

    Args:
        settle_s: how long a file must be unchanged. None = the default for its file system.
        since: the date or time in UTC before which modified files are ignored; "" = none are.
        listing: `list_files`, or a simulation of it.
    """

    def __init__(
        self,
        watcher: Watcher,
        pattern: str,
        settle_s: float | None = None,
        since: str = "",
        listing: Callable[..., Iterable[File]] = list_files,
        now_s: Callable[[], float] = time.time,
        *,
        exclude: Sequence[str] = (),
    ) -> None:
        self._watcher, self._pattern, self._now_s = watcher, pattern, now_s
        self._parsed = Pattern(pattern)
        self._listing = partial(listing, pattern, exclude=exclude)
        default_s = 0.0 if self._parsed.protocol in OBJECT_STORES else SETTLE_S
        self._settle_s = default_s if settle_s is None else settle_s
        self._since_s = datetime.fromisoformat(since).replace(tzinfo=timezone.utc).timestamp() if since else None
        self._seen = SeenFiles(watcher.outside.request)
        self._settling: dict[bytes, float] = {}  # when each unsettled version was first listed
        self._looks: dict[str, _Look] = {}  # by path, while the file exists
        self._notes = _Notes(watcher.outside.request)
        self._was_file = self._notes.value.get("file") == self._parsed.location
        self._settings = [pattern, list(exclude), since]  # a change answers the earlier warnings
        earlier = self._notes.value["warnings"] if self._notes.value.get("settings") == self._settings else {}
        self._warnings = FileWarnings(watcher, self._parsed, self._settle_s, earlier, now_s)
        self._warnings.publish()

    def check(self) -> Iterator[Event | None]:
        """List the pattern once. A version is remembered when its `yield` returns, because it has a run by then."""
        began_s = self._now_s()
        files = self._versions()
        generations = self._compare_with_seen(files, began_s)
        self._looks = {file.path: self._looks[file.path] for file in files.values() if file.path in self._looks}
        unseen = {version: file for version, file in files.items() if version not in self._seen}
        new = self._settled(unseen, began_s)
        self._watcher.note = self._note(has_matches=bool(files or self._seen))
        self._watcher.waiting = waiting = len(unseen)
        self._warnings.compare(files, unseen)
        self._warnings.publish()
        self._store_notes()
        unreadable = [file.path for file in new.values() if not _is_utf8(file.path)]
        for version, file in sorted(new.items(), key=lambda one: (one[1].written_s, one[1].path)):
            if _is_utf8(file.path):
                self._warnings.note_event(version, file)
                yield from self._event(version, file)
                self._seen.add(version)
                if version in generations:
                    self._seen.add_generation(generations[version])
                self._warnings.note_run(version, file)
                self._watcher.waiting = waiting = waiting - 1
                yield None  # a planned stop need not wait for the other files
        if unreadable:
            raise ValueError(f"the file name {unreadable[0]!a} is not valid UTF-8; rename the file")

    def _versions(self) -> dict[bytes, File]:
        """Return the matching files by the hash of their versions."""
        files = {}
        old_files: list[File] = []
        for file in self._listed():
            if self._parsed.temporary_name(file.path):
                continue
            if self._since_s is None or file.written_s >= self._since_s:
                files[self._hash(file, f"{file.modified_s:.6f}\0{file.tag}")] = file
            elif len(old_files) < OLD_FILES_MAX:
                old_files.append(file)
            if len(files) > FILES_MAX:
                cure = "move loaded files elsewhere, narrow the pattern, or set `since`"
                raise ValueError(f"more than {FILES_MAX:,} files match {self._pattern}; {cure}")
        if self._since_s is not None and self._since_s <= self._now_s():  # before that, it hides every arrival
            self._warnings.check_old_files(old_files)
        return files

    def _listed(self) -> Iterator[File]:
        """Yield the matching files, and learn whether the pattern names a folder or one file."""
        try:
            for file in self._listing(was_file=self._was_file):
                self._was_file = file.path == self._parsed.location
                yield file
        except FileNotFoundError:
            if self._parsed.can_name_file and not self._was_file:
                cure = "to wait for a marker file, put its last letter in brackets, as in _SUCCES[S]"
                self._watcher.outside.log(f"hint: a missing name without an extension counts as a folder; {cure}")
            raise

    def _hash(self, file: File, identity: str) -> bytes:
        """Return the hash of a version, which also changes with a reset of the state."""
        text = f"{self._watcher.epoch}\0{file.path}\0{file.size}\0{identity}"
        return blake2b(text.encode(errors="surrogateescape"), digest_size=HASH_BYTES).digest()

    def _compare_with_seen(self, files: Mapping[bytes, File], now_s: float) -> dict[bytes, bytes]:
        """Bring the seen versions up to date with a listing, and return the generations to remember, by version."""
        self._seen.compare(files.keys(), now_s)
        generations = {one: self._hash(file, file.generation) for one, file in files.items() if file.generation}
        return generations if self._seen.compare_generations(generations) else {}

    def _store_notes(self) -> None:
        notes: Json = {"file": self._parsed.location} if self._was_file else {}
        if self._warnings.latest:
            notes |= {"settings": self._settings, "warnings": dict(self._warnings.latest)}
        self._notes.store(notes)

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
            yield Event(file.event_key(version), event_body(file))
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


_OF_ATTEMPT: Final[dict[Watcher, FileEvents]] = {}


def check(watcher: Watcher, **settings: Any) -> Iterator[Event | None]:
    """List a pattern once. The generated watcher calls this function, with the arguments of `file_events`."""
    if watcher not in _OF_ATTEMPT:
        _OF_ATTEMPT[watcher] = file_events(watcher, **settings)
    return _OF_ATTEMPT[watcher].check()


def file_events(
    watcher: Watcher,
    pattern: str,
    settle_s: float | None,
    since: str,
    *,
    exclude: Sequence[str] = (),
    host_keys: Sequence[str] = (),
    variables: Mapping[str, str] | None = None,
    ignores_temporary: bool = True,  # noqa: ARG001  stored watchers pass it
) -> FileEvents:
    """Return the source for the keys of `trigger.files`. variables: the values of those that the keys use."""
    expand = partial(with_variables, variables=variables or {})
    listing = partial(list_files, host_keys=[*map(expand, host_keys)])
    excluded = [*map(expand, exclude)]
    return FileEvents(watcher, expand(pattern), settle_s, since, listing, exclude=excluded)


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


def event_body(file: File) -> dict[str, object]:
    """Return the `event` of a file's run."""
    modified = datetime.fromtimestamp(file.modified_s, timezone.utc).isoformat().replace("+00:00", "Z")
    return {"path": file.path, "size": file.size, "modified": modified}
