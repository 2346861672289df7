"""The runs whose file a watcher has seen replaced. They fail if they were still at work (docs/design/watchers.md)."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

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

    def compare(self, loaded: Mapping[str, tuple[bytes, File]], new: Iterable[File], began_s: float) -> None:
        """Report the versions that a listing has replaced, until their runs have ended.

        Args:
            loaded: by path, the versions of the previous listing that have a run.
            new: the files of this listing that have none.
            began_s: when this listing began.
        """
        for file in new:
            if file.path in loaded:
                version, old = loaded[file.path]
                # A file's own time can be earlier than the listing that still had the old version, as after `put -p`.
                self.pending[old.event_key(version)] = max(file.unchanged_since_s, self._listed_s)
        self._listed_s = began_s
        self.pending = {key: at_s for key, at_s in self.pending.items() if self._report(key, at_s)}

    def _report(self, key: str, at_s: float) -> bool:
        """Tell the agent when an event's file was replaced, and return whether its run has yet to end."""
        body = {"epoch": self._watcher.epoch, "key": key, "s_ago": max(0.0, self._now_s() - at_s)}
        return bool(self._watcher.outside.request("watch/replaced", body)["pending"])
