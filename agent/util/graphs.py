"""Graph traversal."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator


def breadth_first[T](starts: Iterable[T], edges: Callable[[T], Iterable[T]]) -> Iterator[T]:
    """Yield the starting nodes and then every node reachable from them, each once and nearest first."""
    queue = list(dict.fromkeys(starts))
    seen = set(queue)
    for node in queue:  # grows in the loop
        yield node
        for neighbour in edges(node):
            if neighbour not in seen:
                seen.add(neighbour)
                queue.append(neighbour)


def circle[T](edges: Callable[[T], Iterable[T]], starts: Iterable[T]) -> list[T] | None:
    """Return a circle that can be reached from `starts`, with the same node first and last, or None."""
    done: set[T] = set()
    for start in starts:
        path: dict[T, None] = {}
        open_: list[tuple[T, list[T]]] = [(start, list(edges(start)))] if start not in done else []
        path[start] = None
        while open_:
            key, left = open_[-1]
            if not left:
                open_.pop()
                del path[key]
                done.add(key)
                continue
            following = left.pop(0)
            if following in path:
                keys = list(path)
                return [*keys[keys.index(following) :], following]
            if following not in done:
                path[following] = None
                open_.append((following, list(edges(following))))
    return None
