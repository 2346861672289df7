"""Anti-entropy for tables of keys and versions: a page of versions goes out, the differences come back.

A table may be larger than a message, so each exchange compares the next page. The cost of an exchange therefore does
not grow with the table; the time to compare all of it does.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Final

import msgspec

from transport.gossip.messages import MARKS_MAX, size

Version = tuple[int, int]
NOTHING: Final[Version] = (-1, -1)  # older than any version


def page[K: (int, bytes)](versions: Mapping[K, Version], first: K) -> tuple[list[K], K | None]:
    """Return the next keys from `first` on, in order, and the key after them; None = there is none."""
    keys = sorted(key for key in versions if key >= first)
    return keys[:MARKS_MAX], keys[MARKS_MAX] if len(keys) > MARKS_MAX else None


def newer[K: (int, bytes)](
    versions: Mapping[K, Version], theirs: Mapping[K, Version], first: K, until: K | None
) -> list[K]:
    """Return, in order, the keys from `first` up to `until` of which the other side has an older version or none.

    theirs: the versions on the other side's page.
    """
    return sorted(
        key
        for key, version in versions.items()
        if first <= key and (until is None or key < until) and version > theirs.get(key, NOTHING)
    )


def fitting[K: (int, bytes), ItemT: msgspec.Struct](
    keys: Iterable[K], item: Callable[[K], ItemT], room: int
) -> tuple[list[ItemT], K | None, int]:
    """Return the items of the first keys that fit into `room` bytes, the first key that does not, and the room left."""
    items: list[ItemT] = []
    for key in keys:
        entry = item(key)
        length = size(entry)
        if length > room:
            return items, key, room
        room -= length
        items.append(entry)
    return items, None, room
