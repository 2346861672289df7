"""The watch function of `trigger.files`: one event for each new version of a matching file, oldest first."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from datetime import datetime, timezone
from functools import partial
from hashlib import blake2b
from itertools import islice
from typing import Any, Final

from prime._basics import Event
from prime._file_listing import ATOMIC_STORES, File, list_files
from prime._file_patterns import Pattern, with_variables
from prime._file_warnings import FileWarnings, run_of_event, shown
from prime._open_files import OpenFiles
from prime._replaced_files import ReplacedFiles
from prime._same_files import SameFiles
from prime._seen_files import HASH_BYTES, SeenFiles
from prime._watch import Json, Unusable, Watcher

FILES_MAX: Final = 250_000  # that match one pattern (P12)
OLD_FILES_MAX: Final = 250_000  # before `since`, that are remembered (P12)
SETTLE_S: Final = 60.0
_BATCH: Final = 50  # events that are noted together before they are submitted
_OPEN_MAX: Final = 50  # open files, and replaced ones, that the next attempt learns of (P12)
_NOTES: Final = "notes"

Yielded = Event | Unusable | None


class _Notes:
    """What an attempt has learned besides the seen versions, in one row of the watcher's shelf."""

    def __init__(self, request: Callable[..., Any]) -> None:
        self._request = request
        row = request(f"state-rows?name={_NOTES}")["rows"].get(_NOTES, {"value": {}, "version": 0})
        self.value: Json = row["value"]
        self._version = row["version"]

    def update(self, **notes: object) -> None:
        """Store some notes, and delete the empty ones."""
        value = {name: note for name, note in (self.value | notes).items() if note}
        if value != self.value:
            row = {"name": _NOTES, "value": value or None, "version": self._version}
            self._version = self._request("state-rows", row)["version"]
            self.value = value


class FileEvents:
    """The files of one watcher's attempt.

    Args:
        settle_s: how long a file must be unchanged. None = the default for its file system.
        since: the date or time in UTC before which the existing files are ignored; "" = none are.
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
        self._open_files = OpenFiles(now_s)
        self._listing = partial(listing, pattern, exclude=exclude, enter=self._open_files.watch)
        default_s = 0.0 if self._parsed.protocol in ATOMIC_STORES else SETTLE_S
        self._settle_s = default_s if settle_s is None else settle_s
        self._since_s = datetime.fromisoformat(since).replace(tzinfo=timezone.utc).timestamp() if since else None
        self._seen = SeenFiles(watcher.outside.request)
        self._same = SameFiles(self._seen, self._hash)
        self._settling: dict[bytes, float] = {}  # when each version without a run was first listed
        self._notes = _Notes(watcher.outside.request)
        self._was_file = self._notes.value.get("file") == self._parsed.location
        self._settings = [pattern, list(exclude), since]  # a change answers the earlier warnings
        self._baseline = [watcher.epoch, *self._settings]  # for which the files before `since` are remembered
        notes = self._notes.value
        earlier = notes.get("warnings", {}) if notes.get("settings") == self._settings else {}
        self._warnings = FileWarnings(watcher, self._parsed, self._settle_s, earlier, now_s)
        self._warnings.publish()
        self._replaced = ReplacedFiles(watcher, notes.get("replaced", {}), now_s)
        self._resume()

    def _resume(self) -> None:
        """Take over what the previous attempt knew: which files were open, and which it was submitting.

        It may have died between a run's commit and its record, and that run may have moved its file since.
        """
        for path in self._notes.value.get("open", ()):
            self._open_files.suspect(path)
        for key, hashes in self._notes.value.get("submitting", {}).items():
            version, *marks = map(bytes.fromhex, hashes)
            if version not in self._seen and run_of_event(self._watcher, key):
                self._seen.add({version: marks})

    def check(self) -> Iterator[Yielded]:
        """List the pattern once. A version is remembered when its `yield` returns, because it has a run by then."""
        began_s = self._now_s()
        files = self._versions(began_s)
        named = {version: file for version, file in files.items() if _is_utf8(file.path)}  # a rename must run the rest
        yield from self._same.read_samples(named)
        copies = self._same.compare(named)
        unseen = {version: file for version, file in files.items() if version not in self._seen}
        is_local = not self._parsed.protocol
        opened = {one: file.path for one, file in unseen.items() if is_local and self._open_files.is_open(file.path)}
        settled = self._settled(unseen, began_s)
        new = [(version, file) for version, file in settled.items() if version not in opened and version not in copies]
        has_matches = bool(files or self._seen)
        self._watcher.note = self._note([*opened.values()], len(unseen) - len(settled), has_matches=has_matches)
        self._watcher.waiting = len(unseen)
        arrived = {version: file for version, file in unseen.items() if version not in copies}
        successors = [file for file in arrived.values() if _is_utf8(file.path)]
        self._replaced.compare(self._warnings.loaded, files.values(), successors, began_s)
        self._warnings.compare(files, arrived)
        self._warnings.publish()
        self._notes.update(
            file=self._was_file and self._parsed.location,
            settings=self._warnings.latest and self._settings,
            warnings=dict(self._warnings.latest),
            open=sorted(filter(_is_utf8, opened.values()))[:_OPEN_MAX],
            replaced=dict(islice(self._replaced.pending.items(), _OPEN_MAX)),
            submitting=None,
        )
        new.sort(key=lambda one: (one[1].written_s, one[1].path))
        for first in range(0, len(new), _BATCH):
            yield from self._events(dict(new[first : first + _BATCH]))

    def _events(self, files: Mapping[bytes, File]) -> Iterator[Yielded]:
        named = {version: file for version, file in files.items() if _is_utf8(file.path)}
        self._notes.update(
            submitting={
                file.event_key(version): [one.hex() for one in (version, *self._same.marks(version, file))]
                for version, file in named.items()
            }
        )
        for version, file in files.items():
            if version in named:
                self._warnings.note_event(version, file)
                yield Event(file.event_key(version), event_body(file))
                self._same.note_run(version, file)
                self._warnings.note_run(version, file)
            else:
                reason = f"is for {shown(file.path)}, whose name is not valid UTF-8; rename it, and dismiss this run"
                yield Unusable(version.hex(), reason)
                self._seen.add({version: ()})
            self._watcher.waiting = (self._watcher.waiting or 1) - 1
            yield None  # a planned stop need not wait for the other files

    def _versions(self, now_s: float) -> dict[bytes, File]:
        """Return the matching files by the hash of their versions, and bring the seen versions up to date.

        `since` hides the old files of the first listing. They are remembered, because `rsync -a` delivers more.
        """
        files: dict[bytes, File] = {}
        hidden: set[bytes] = set()
        is_first = self._notes.value.get("baseline") != self._baseline or now_s < (self._since_s or 0)
        remembers = self._since_s is not None and self._parsed.protocol not in ATOMIC_STORES
        for file in self._listed():
            if self._parsed.temporary_name(file.path):
                continue
            version = self._hash(file.path, file.size, f"{file.modified_s:.6f}", file.tag)
            if self._since_s is None or file.written_s >= self._since_s or version in self._seen:
                files[version] = file
            elif remembers:
                old = self._hash("old", file.path.rpartition("/")[2], file.size, f"{file.written_s:.6f}")
                if not is_first and old not in self._seen:
                    files[version] = file
                elif len(hidden) < OLD_FILES_MAX:
                    hidden.add(old)
                else:
                    remembers = False
                    self._warnings.report_too_old(file, OLD_FILES_MAX)
            if len(files) > FILES_MAX:
                cure = "move loaded files elsewhere, narrow the pattern, or set `since`"
                raise ValueError(f"more than {FILES_MAX:,} files match {self._pattern}; {cure}")
        self._seen.compare(files.keys() | hidden, now_s)
        if remembers:
            self._seen.add({old: () for old in hidden if old not in self._seen})
        self._notes.update(baseline=remembers and self._baseline)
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

    def _hash(self, *values: object) -> bytes:
        """Return a hash that also changes with a reset of the state."""
        text = "\0".join(map(str, (self._watcher.epoch, *values)))
        return blake2b(text.encode(errors="surrogateescape"), digest_size=HASH_BYTES).digest()

    def _settled(self, files: dict[bytes, File], began_s: float) -> dict[bytes, File]:
        """Return the files that an earlier listing had, at least `settle` before this one began.

        A file's own times prove nothing, because they can come from a server whose clock is behind.
        """
        if not self._settle_s:
            return files
        now_s = self._now_s()
        self._settling = {version: self._settling.get(version, now_s) for version in files}
        return {version: file for version, file in files.items() if began_s - self._settling[version] >= self._settle_s}

    def _note(self, opened: Sequence[str], settling: int, *, has_matches: bool) -> str:
        if not has_matches:
            return f"nothing has matched {self._pattern} yet"
        if opened:
            others = f" and {len(opened) - 1:,} more" if len(opened) > 1 else ""
            return f"waiting for a writer to close {shown(min(opened))}{others}"
        if settling:
            files = "1 file has" if settling == 1 else f"{settling:,} files have"
            return f"waiting until {files} been unchanged for {self._settle_s:g}s"
        return ""


_OF_ATTEMPT: Final[dict[Watcher, FileEvents]] = {}


def check(watcher: Watcher, **settings: Any) -> Iterator[Yielded]:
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
    settle_s = 0.0 if watcher.is_preview else settle_s  # one listing cannot tell
    return FileEvents(watcher, expand(pattern), settle_s, since, listing, exclude=excluded)


def _is_utf8(path: str) -> bool:
    return path.encode(errors="replace").decode() == path


def event_body(file: File) -> dict[str, object]:
    """Return the `event` of a file's run."""
    modified = datetime.fromtimestamp(file.modified_s, timezone.utc).isoformat().replace("+00:00", "Z")
    return {"path": file.path, "size": file.size, "modified": modified}
