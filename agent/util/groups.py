"""Indexes that map a key to a group of members, and keep no empty groups."""

from __future__ import annotations

from typing import Any


def discard_member[K](groups: dict[K, set[Any]] | dict[K, dict[Any, Any]], key: K, member: object) -> None:
    """Remove a member from a key's group if it is there, and delete the group once it is empty."""
    group = groups.get(key, set())
    if isinstance(group, dict):
        group.pop(member, None)
    else:
        group.discard(member)
    if not group:
        groups.pop(key, None)
