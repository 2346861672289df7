"""The warnings of `trigger.files` about deliveries that may be loaded twice, in part, or never.

Most come from comparing a listing with the previous one of the same attempt. None changes which files get a run.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Final

from prime._file_listing import File
from prime._file_patterns import Pattern
from prime._file_stalls import Departures, Stall, Stalls
from prime._watch import Json, Watcher, WatcherWarning

KEEP_S: Final = 86_400  # how long the status shows a warning
OLD_FILES_MAX: Final = 250_000  # with this many files before `since`, their arrivals are not noticed (P12)
_PATH_MAX: Final = 300  # characters of a path in a message


class FileWarnings:
    """The warnings of one attempt. Each is logged, and the latest of each kind is shown in the status.

    Attributes:
        latest: by kind, as JSON, so that the next attempt can continue with them.
    """

    def __init__(
        self, watcher: Watcher, pattern: Pattern, settle_s: float, latest: Json, now_s: Callable[[], float]
    ) -> None:
        self._watcher = watcher
        self._pattern = pattern
        self._settle_s = settle_s
        self._now_s = now_s
        self._stalls = Stalls(pattern, settle_s)
        self._departures = Departures(pattern, settle_s)
        self.latest = dict(latest)
        self._loaded: dict[str, tuple[bytes, File]] = {}  # by path: the listed versions that have a run
        self._old_files: set[int] | None = None  # hashes of the files before `since`; None = they are unknown

    def note_event(self, version: bytes, file: File) -> None:
        """Follow a version that is about to get its run, which may move the file at once."""
        self._departures.follow(version, file, self._now_s())

    def note_run(self, version: bytes, file: File) -> None:
        """Remember a version that has just got its run."""
        self._loaded[file.path] = version, file
        self._stalls.note_run(version, file, self._now_s())

    def compare(self, files: Mapping[bytes, File], new: Mapping[bytes, File]) -> None:
        """Warn about the files that have changed or moved since the previous listing. new: those without a run."""
        contents = {file.path: _content_id(file) for file in new.values()}
        unlisted = (file for version, file in self._loaded.values() if version not in files)
        gone = {_content_id(file): file.path for file in unlisted if contents.get(file.path) != _content_id(file)}
        now_s = self._now_s()
        stalls = {stall.grown.path: stall for stall in self._stalls.compare(files, new.values(), now_s)}
        for file in new.values():
            if file.path in stalls:
                self._report_stall(stalls[file.path])
            elif file.path in self._loaded:
                self._check_replaced(*self._loaded[file.path], file)
            if file.size and _content_id(file) in gone:
                self._report_move(gone[_content_id(file)], file)
        for version, file in self._departures.compare(files, new.values(), now_s).items():
            self._report_departure(version, file)
        self._loaded = {file.path: (version, file) for version, file in files.items() if version not in new}
        for version, file in self._loaded.values():  # an earlier attempt may have started their runs
            self._stalls.note_run(version, file, now_s)
            self._departures.follow(version, file, now_s)

    def _report_stall(self, stall: Stall) -> None:
        run = _run_of_event(self._watcher, stall.partial.event_key(stall.version))
        which = f"run {run['run']}" if run else "its run"
        problem = (
            f"has grown since {which} was created for its first {stall.partial.size:,} bytes, and gets another run"
        )
        cause = f"its upload may have stalled for longer than `settle` ({self._settle_s:g}s)"
        cure = "check the first run's data, and raise `settle` or have the sender rename complete files from *.tmp"
        self._warn("stalled", stall.grown, f"{problem}: {cause}; {cure}")

    def _report_departure(self, version: bytes, file: File) -> None:
        run = _run_of_event(self._watcher, file.event_key(version))
        which = f"run {run['run']}" if run else "its run"
        problem = f"was written to after {which} was created for its first {file.size:,} bytes"
        loss = "and has been moved or deleted, so the rest may never be loaded"
        settle = f"`settle` ({self._settle_s:g}s)"
        cause = f"unless the job wrote to it, it was sent again or its upload stalled for longer than {settle}"
        cure = "check that run's data, and have the sender rename complete files from *.tmp"
        self._warn("stalled", file, f"{problem}, {loss}: {cause}; {cure}")

    def _report_move(self, old_path: str, new: File) -> None:
        problem = f"looks like {_shown(old_path)}, which already had a run, and gets another"
        self._warn("moved", new, f"{problem}; add the archive folder or the sender's temporary names to `exclude`")

    def _check_replaced(self, version: bytes, old: File, new: File) -> None:
        if not self._pattern.protocol and (old.size, old.modified_s) == (new.size, new.modified_s):
            problem = "counts as a new version, although its size and modification time are the same"
            causes = "`chmod`, `chown`, `ln` and a repeated `cp -p` cause this"
            self._warn("metadata", new, f"{problem}; {causes}, so move loaded files away")
            return
        run = _run_of_event(self._watcher, old.event_key(version))
        changed_s_ago = max(0.0, self._now_s() - new.unchanged_since_s)
        if run and (run["ended_s_ago"] is None or run["ended_s_ago"] < changed_s_ago):
            problem = f"changed before the end of run {run['run']}, which may have read a newer or incomplete version"
            self._warn("changed", new, f"{problem}; check that run's data, and give each delivery a name of its own")

    def check_old_files(self, files: Sequence[File]) -> None:
        """Warn about the files that `since` hides, if they have arrived after the previous listing."""
        listed = {hash((file.path, file.size, file.written_s)): file for file in files}
        if self._old_files is not None:
            for file in (file for identity, file in listed.items() if identity not in self._old_files):
                problem = "has just arrived, but gets no run, because it was modified before `since`"
                self._warn("before_since", file, f"{problem}; to load it, `touch` it or upload it with a current time")
        self._old_files = set(listed) if len(files) < OLD_FILES_MAX else None

    def publish(self) -> None:
        """Show the warnings of the last day in the watcher's status."""
        now_s = self._now_s()
        self.latest = {kind: kept for kind, kept in self.latest.items() if now_s - kept["at_s"] < KEEP_S}
        self._watcher.warnings = tuple(
            WatcherWarning(kind, kept["message"], kept["path"]) for kind, kept in self.latest.items()
        )

    def _warn(self, kind: str, file: File, text: str) -> None:
        message = f"{_shown(file.path)} {text}"
        self._watcher.outside.log(f"warning: {message}")
        path = file.path.encode(errors="replace").decode()
        self.latest[kind] = {"message": message, "path": path, "at_s": self._now_s()}


def _run_of_event(watcher: Watcher, key: str) -> Json | None:
    """Return the run of an event that was submitted before. None: it has none."""
    run: Json = watcher.outside.request("watch/run", {"epoch": watcher.epoch, "key": key})
    return run if run["run"] else None


def _content_id(file: File) -> tuple[int, str | float]:
    """Return what a file keeps when it is moved: its checksum in an object store, and its time elsewhere."""
    return file.size, file.checksum or file.modified_s


def _shown(path: str) -> str:
    text = path if path.isprintable() else ascii(path)
    return text if len(text) <= _PATH_MAX else f"...{text[-_PATH_MAX:]}"
