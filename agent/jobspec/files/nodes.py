"""Lookups and edits of located nodes. Documents share their nodes, so each edit returns a copy."""

from __future__ import annotations

from collections.abc import Collection

from agent.jobspec.yaml_document import Entry, MappingNode, Node, Scalar, is_null


def entry_at(node: Node | None, path: str) -> Entry | None:
    """Return the entry at a path such as `task.window.size`, or None if it is absent or null."""
    entry = None
    for key in path.split("."):
        if not isinstance(node, MappingNode) or (entry := node.entries.get(key)) is None:
            return None
        node = entry.value
    return None if node is None or is_null(node) else entry


def node_at(node: Node | None, path: str) -> Node | None:
    """Return the value at a path, or None if it is absent or null."""
    entry = entry_at(node, path)
    return None if entry is None else entry.value


def text_at(node: Node | None, path: str) -> str:
    """Return the text at a path, or "" if there is none."""
    found = node_at(node, path)
    return found.text if isinstance(found, Scalar) else ""


def with_value(mapping: Node, key: str, value: Node) -> MappingNode:
    """Return a mapping with another value for one of its keys."""
    assert isinstance(mapping, MappingNode)
    return MappingNode({**mapping.entries, key: Entry(mapping.entries[key].position, value)}, mapping.position)


def without(mapping: Node, keys: Collection[str]) -> MappingNode:
    """Return a mapping without some keys."""
    assert isinstance(mapping, MappingNode)
    return MappingNode({key: entry for key, entry in mapping.entries.items() if key not in keys}, mapping.position)
