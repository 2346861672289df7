"""Which namespace may claim to write a resource, by the `writes` of the access file (docs/teams.md#policies)."""

from __future__ import annotations

import re
from collections.abc import Callable
from fnmatch import translate
from functools import lru_cache

from msgspec.structs import replace

from agent.runtable.indexes.writers import loosest
from agent.runtable.rows.access_rows import Access
from agent.runtable.rows.catalog_rows import JobResources


class Claims:
    """The rule: a namespace with `writes` may claim what matches them, any other what matches those of none.

    Names are compared as the most lenient reader compares them, so that no other spelling gets around a pattern.

    Attributes:
        writes: by entry of the access file.
        reserved: all patterns.
    """

    def __init__(self, access: Access) -> None:
        self._access = access
        self.writes = {scope: policy.writes for scope, policy in (access.namespaces or {}).items()}
        self.reserved = tuple(sorted({pattern for patterns in self.writes.values() for pattern in patterns or ()}))
        self._is_reserved = _matcher(self.reserved)

    def allows(self, project: str, namespace: str, resource: str) -> bool:
        """Return whether a job of a namespace counts as the writer of a resource."""
        policy = self._access.policy(project, namespace)
        if policy is None:
            return True
        if policy.writes is None:
            return not self._is_reserved(loosest(resource))
        return bool(_matcher(policy.writes)(loosest(resource)))

    def refused(self, project: str, namespace: str, row: JobResources) -> list[str]:
        """Return what a job writes and may not claim."""
        written = dict.fromkeys((row.destination, *row.destinations))
        return [name for name in written if name and not self.allows(project, namespace, name)]

    def granted(self, project: str, namespace: str, row: JobResources) -> JobResources:
        """Return the resources of a job without those that it may not claim."""
        refused = self.refused(project, namespace, row) if self._access.namespaces is not None else ()
        if not refused:
            return row
        destinations = tuple(name for name in row.destinations if name not in refused)
        return replace(
            row, destination="" if row.destination in refused else row.destination, destinations=destinations
        )


@lru_cache(maxsize=2048)
def _matcher(patterns: tuple[str, ...]) -> Callable[[str], object]:
    """Return a function that is true for the names that match one of the patterns. Only `*` is special in them."""
    return re.compile("|".join(translate(loosest(one).replace("?", "[?]")) for one in patterns) or "(?!)").match
