"""The warnings of `trigger.files` about what a watcher can only notice afterwards, such as a stalled upload over SFTP.

They come from comparing a listing with the previous one of the same attempt. None changes which files get a run.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from prime._file_listing import File
from prime._file_patterns import Pattern
from prime._file_stalls import Departures, Stall, Stalls
from prime._watch import Json, Watcher, WatcherWarning

KEEP_S: Final = 86_400  # how long the status shows a warning
_PATH_MAX: Final = 300  # characters of a path in a message


class FileWarnings:
    """The warnings of one attempt. Each is logged, and the latest of each kind is shown in the status.

    Attributes:
        latest: by kind, as JSON, so that the next attempt can continue with them.
        loaded: by path, the listed versions that have a run.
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
        self.loaded: dict[str, tuple[bytes, File]] = {}

    def note_event(self, version: bytes, file: File) -> None:
        """Follow a version that is about to get its run, which may move the file at once."""
        self._departures.follow(version, file, self._now_s())

    def note_run(self, version: bytes, file: File) -> None:
        """Remember a version that has just got its run."""
        self.loaded[file.path] = version, file
        self._stalls.note_run(version, file, self._now_s())

    def compare(self, files: Mapping[bytes, File], new: Mapping[bytes, File]) -> None:
        """Warn about the files that have changed or moved since the previous listing. new: those without a run."""
        contents = {file.path: file.content_id for file in new.values()}
        unlisted = (file for version, file in self.loaded.values() if version not in files)
        gone = {file.content_id: file.path for file in unlisted if contents.get(file.path) != file.content_id}
        now_s = self._now_s()
        stalls = {stall.grown.path: stall for stall in self._stalls.compare(files, new.values(), now_s)}
        for file in new.values():
            if file.path in stalls:
                self._report_stall(stalls[file.path])
            if file.size and file.content_id in gone:
                self._report_move(gone[file.content_id], file)
        for version, file in self._departures.compare(files, new.values(), now_s).items():
            self._report_departure(version, file)
        self.loaded = {file.path: (version, file) for version, file in files.items() if version not in new}
        for version, file in self.loaded.values():  # an earlier attempt may have started their runs
            self._stalls.note_run(version, file, now_s)
            self._departures.follow(version, file, now_s)

    def _report_stall(self, stall: Stall) -> None:
        run = run_of_event(self._watcher, stall.partial.event_key(stall.version))
        which = f"run {run['run']}" if run else "its run"
        problem = (
            f"has grown since {which} was created for its first {stall.partial.size:,} bytes, and gets another run"
        )
        cause = f"its upload may have stalled for longer than `settle` ({self._settle_s:g}s)"
        cure = "check the first run's data, and raise `settle` or have the sender rename complete files from *.tmp"
        self._warn("stalled", stall.grown, f"{problem}: {cause}; {cure}")

    def _report_departure(self, version: bytes, file: File) -> None:
        run = run_of_event(self._watcher, file.event_key(version))
        which = f"run {run['run']}" if run else "its run"
        problem = f"was written to after {which} was created for its first {file.size:,} bytes"
        loss = "and has been moved or deleted, so the rest may never be loaded"
        settle = f"`settle` ({self._settle_s:g}s)"
        cause = f"unless the job wrote to it, it was sent again or its upload stalled for longer than {settle}"
        cure = "check that run's data, and have the sender rename complete files from *.tmp"
        self._warn("stalled", file, f"{problem}, {loss}: {cause}; {cure}")

    def _report_move(self, old_path: str, new: File) -> None:
        problem = f"looks like {shown(old_path)}, which already had a run, and gets another"
        self._warn("moved", new, f"{problem}; add the archive folder or the sender's temporary names to `exclude`")

    def report_too_old(self, file: File, most: int) -> None:
        """Warn that the files before `since` are too many to remember."""
        problem = f"is one of more than {most:,} files from before `since`, so new arrivals with such times get no run"
        if "old_files" not in self.latest:
            self._warn("old_files", file, f"{problem}; move the old files away, or `exclude` them")

    def publish(self) -> None:
        """Show the warnings of the last day in the watcher's status."""
        now_s = self._now_s()
        self.latest = {kind: kept for kind, kept in self.latest.items() if now_s - kept["at_s"] < KEEP_S}
        self._watcher.warnings = tuple(
            WatcherWarning(kind, kept["message"], kept["path"]) for kind, kept in self.latest.items()
        )

    def _warn(self, kind: str, file: File, text: str) -> None:
        message = f"{shown(file.path)} {text}"
        self._watcher.outside.log(f"warning: {message}")
        path = file.path.encode(errors="replace").decode()
        self.latest[kind] = {"message": message, "path": path, "at_s": self._now_s()}


def run_of_event(watcher: Watcher, key: str) -> Json | None:
    """Return the run of an event that was submitted before. None: it has none."""
    run: Json = watcher.outside.request("watch/run", {"epoch": watcher.epoch, "key": key})
    return run if run["run"] else None


def shown(path: str) -> str:
    """Return a path for a message."""
    text = path if path.isprintable() else ascii(path)
    return text if len(text) <= _PATH_MAX else f"...{text[-_PATH_MAX:]}"
