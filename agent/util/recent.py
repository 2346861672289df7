"""A cache of the most recently used values, within a limit of their weight (P12)."""

from __future__ import annotations


class Recent[K, V]:
    """The cache. None is no value."""

    def __init__(self, weight_max: int) -> None:
        self._room = weight_max
        self._known: dict[K, tuple[V, int]] = {}  # the most recently used at the end

    def get(self, key: K) -> V | None:
        """Return a value, None if it is not kept."""
        if (found := self._known.pop(key, None)) is None:
            return None
        self._known[key] = found
        return found[0]

    def drop(self, key: K) -> None:
        """Forget a value, if it is known."""
        self._room += self._known.pop(key, (None, 0))[1]

    def put(self, key: K, value: V, weight: int = 1) -> V:
        """Keep a value, and return it."""
        self.drop(key)
        self._room -= weight
        self._known[key] = value, weight
        while self._room < 0:
            self.drop(next(iter(self._known)))
        return value
