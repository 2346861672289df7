"""A bounded list of changes, for readers that follow the table without looking at every row."""

from __future__ import annotations

from collections import deque
from itertools import islice
from typing import Final

KEPT_MAX: Final = 20_000  # changes (P12)


class ChangeList:
    """The keys of rows in the order of their last changes.

    A reader keeps its place. If it has fallen behind further than the list goes back, it starts anew.

    Attributes:
        count: how many changes there were since the table was loaded.
    """

    def __init__(self) -> None:
        """Create an empty list."""
        self.count = 0
        self._keys: deque[str] = deque(maxlen=KEPT_MAX)

    def add(self, key: str) -> None:
        """Record a change."""
        self._keys.append(key)
        self.count += 1

    def since(self, count: int) -> list[str] | None:
        """Return the keys that were changed after the first `count` changes. None: the list does not go back so far."""
        newer = self.count - count
        if newer > len(self._keys):
            return None
        return list(islice(reversed(self._keys), newer))


class Follower:
    """The place of one reader in a list of changes."""

    def __init__(self) -> None:
        """Begin without a place."""
        self._changes: ChangeList | None = None
        self._seen = 0

    def take(self, changes: ChangeList) -> set[str] | None:
        """Return the keys that have changed since the last call. None: any may have, as in the list of a new table."""
        keys = changes.since(self._seen) if changes is self._changes else None
        self._changes = changes
        self._seen = changes.count
        return None if keys is None else set(keys)
