"""Which blobs the other voters have recently confirmed, so that the next run of a job need not ask again."""

from __future__ import annotations

import math
from collections.abc import Container, Iterable
from typing import Final

HELD_S: Final = 60.0  # how long a confirmation is reused; retention deletes no blob that is so young
HELD_MAX: Final = 10_000  # per voter


class Confirmations:
    """When each node last confirmed each blob, by the event loop's clock.

    An agent that starts with an empty data directory is a new node, so it inherits no confirmation.
    """

    def __init__(self) -> None:
        self._times: dict[int, dict[str, float]] = {}  # the oldest first

    def unconfirmed(self, node: int, digests: Iterable[str], now_s: float) -> list[str]:
        """Return the blobs that a node has not confirmed within `HELD_S`."""
        times = self._times.get(node, {})
        return [digest for digest in digests if now_s - times.get(digest, -math.inf) >= HELD_S]

    def add(self, node: int, digests: Iterable[str], asked_s: float) -> None:
        """Record a confirmation. It counts from the time of the request, because the response may have been delayed."""
        times = self._times.setdefault(node, {})
        for digest in digests:
            times.pop(digest, None)
            times[digest] = asked_s
        while len(times) > HELD_MAX:
            del times[next(iter(times))]

    def forget(self, node: int) -> None:
        """Drop a node's confirmations."""
        self._times.pop(node, None)

    def keep_only(self, nodes: Container[int]) -> None:
        """Drop the confirmations of all other nodes (P12)."""
        self._times = {node: times for node, times in self._times.items() if node in nodes}
