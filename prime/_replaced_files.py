"""The runs whose file a watcher has seen replaced. They fail if they were still at work (docs/design/watchers.md)."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import combinations

from prime._file_listing import File
from prime._watch import Watcher


class ReplacedFiles:
    """The replaced versions whose runs may not have ended.

    Attributes:
        pending: when each was replaced, by the key of its event.
    """

    def __init__(self, watcher: Watcher, pending: Mapping[str, float], now_s: Callable[[], float]) -> None:
        self._watcher, self._now_s = watcher, now_s
        self.pending = dict(pending)
        self._listed_s = 0.0
        self._keys: dict[str, str] = {}  # of the replaced versions whose successors have no run yet, by path
        self._waiting: set[str] = set()  # the paths of the previous listing's files without a run

    def compare(
        self, loaded: Mapping[str, tuple[bytes, File]], listed: Iterable[File], new: list[File], began_s: float
    ) -> None:
        """Report the versions that a listing has replaced, until their runs have ended and the next ones exist.

        A run that has ended can be retried. From then on, the agent rejects that by itself.

        Args:
            loaded: by path, the versions of the previous listing that have a run.
            listed, new: the files of this listing, and those that have no run.
            began_s: when this listing began.
        """
        gone = loaded.keys() - {file.path for file in listed}
        keys = {}
        for file in new:
            if file.path in self._keys:
                keys[file.path] = self._keys[file.path]
            if file.path in loaded:
                version, old = loaded[file.path]
                keys[file.path] = old.event_key(version)
                # A file's own time can be earlier than the listing that still had the old version, as after `put -p`.
                self.pending[keys[file.path]] = max(file.unchanged_since_s, self._listed_s)
            elif (origin := self._archived_from(file, gone)) and loaded[origin][1].content_id != file.content_id:
                version, old = loaded[origin]
                self.pending[old.event_key(version)] = self._listed_s  # a copy has the time of the move
        self._listed_s, self._keys = began_s, keys
        self._waiting = {file.path for file in new}
        unsettled = set(keys.values())
        self.pending = {key: at_s for key, at_s in self.pending.items() if self._report(key, at_s) or key in unsettled}

    def _archived_from(self, file: File, gone: set[str]) -> str:
        """Return the path from which a remote file seems to have been moved to a subfolder since the last listing.

        With other content, it is a resend that no listing has seen, and that the run which moved it may have read.
        """
        if not gone or file.inode or file.path in self._waiting:
            return ""
        return next(filter(gone.__contains__, _without_folders(file.path)), "")

    def _report(self, key: str, at_s: float) -> bool:
        """Tell the agent when an event's file was replaced, and return whether its run has yet to end."""
        body = {"epoch": self._watcher.epoch, "key": key, "s_ago": max(0.0, self._now_s() - at_s)}
        return bool(self._watcher.outside.request("watch/replaced", body)["pending"])


def _without_folders(path: str) -> Iterator[str]:
    """Yield a path without each series of its folders, such as `archive` or `archive/2026`."""
    parts = path.split("/")
    return ("/".join(parts[:first] + parts[end:]) for first, end in combinations(range(len(parts)), 2))
