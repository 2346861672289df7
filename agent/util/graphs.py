"""Graph traversal."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import TypeVar

T = TypeVar("T")


def breadth_first(starts: Iterable[T], edges: Callable[[T], Iterable[T]]) -> Iterator[T]:
    """Yield the starting nodes and then every node reachable from them, each once and nearest first."""
    queue = list(dict.fromkeys(starts))
    seen = set(queue)
    for node in queue:  # grows in the loop
        yield node
        for neighbour in edges(node):
            if neighbour not in seen:
                seen.add(neighbour)
                queue.append(neighbour)
