"""A checksum for each node of a dbt project, by which a repair finds the changed ones.

It is made of the source files. The manifest's values are rendered, and can differ between two listings of one project.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Mapping
from functools import cached_property
from pathlib import Path
from typing import Any, Final

_READS_GRAPH: Final = re.compile(r"\bgraph\s*(\.\s*(nodes|sources|exposures|metrics|groups|get)\b|\[)")
_TESTS: Final = frozenset({"tests", "data_tests"})
_Node = Mapping[str, Any]


class Checksums:
    """The checksums of a manifest's nodes.

    Args:
        nodes: those of all kinds, by id.
        tables: the table of each node that has one.
        project, inputs: the folder of the project, and `in/` at or above it.
    """

    def __init__(
        self, manifest: _Node, nodes: Mapping[str, _Node], tables: Mapping[str, str], project: Path, inputs: Path
    ) -> None:
        self._manifest = manifest
        self._nodes = nodes
        self._tables = tables
        self._inputs = inputs
        self._folder = project.relative_to(inputs)
        self._known: dict[str, str] = {}
        self._paths_by_node: dict[str, list[str]] = {}
        self._entries: dict[str, dict[str, list[_Node]]] = {}  # by file and name

    def _paths(self, node_id: str) -> list[str]:
        """Return the file of a node and that of its properties, below `in/`. Those of packages are left out."""
        node = self._nodes[node_id]
        if node_id in self._paths_by_node:
            return self._paths_by_node[node_id]
        root = self._manifest["metadata"]["project_name"]
        package, _, patch = (node.get("patch_path") or "").rpartition("://")
        files = ((node["package_name"], node["original_file_path"]), (package or root, patch))
        paths = [(self._folder / path).as_posix() for owner, path in files if path and owner == root]
        return self._paths_by_node.setdefault(node_id, paths)

    @cached_property
    def files(self) -> list[str]:
        """The files whose effect the checksums cover. That of a hook is the project file, which affects all nodes."""
        found = {path for one in self._nodes if not one.startswith("operation.") for path in self._paths(one)}
        return sorted(path for path in found if (self._inputs / path).is_file())

    @cached_property
    def _existing(self) -> frozenset[str]:
        return frozenset(self.files)

    def of(self, node_id: str) -> str:
        """Return the checksum of a node's files and table, and of those parents that become a part of its SQL."""
        if node_id not in self._known:
            node = self._nodes[node_id]
            parts: list[object] = [self._tables.get(node_id), *(self._part(one, node) for one in self._paths(node_id))]
            parts += map(self._as_parent, sorted(self._manifest["parent_map"].get(node_id, ())))
            if _reads_graph(node, "raw_code", self._graph_macros):
                parts.append(self._of_all)
            self._known[node_id] = _hash(json.dumps(parts).encode())
        return self._known[node_id]

    def _as_parent(self, node_id: str) -> str:
        if node_id not in self._nodes:  # such as a metric
            return self._of_all
        is_inlined = node_id.startswith("source.") or self._nodes[node_id]["config"].get("materialized") == "ephemeral"
        return self.of(node_id) if is_inlined or node_id not in self._tables else self._tables[node_id]

    @cached_property
    def _of_all(self) -> str:
        return _hash(" ".join(_hash((self._inputs / path).read_bytes()) for path in self.files).encode())

    @cached_property
    def _graph_macros(self) -> set[str]:
        """The macros that can read the properties of any node."""
        macros = self._manifest["macros"]
        found = set[str]()
        while more := {name for name in macros.keys() - found if _reads_graph(macros[name], "macro_sql", found)}:
            found |= more
        return found

    def _part(self, path: str, node: _Node) -> str:
        """Return what a file has about a node."""
        if path not in self._existing:
            return self._of_all
        name = node.get("source_name") or (node.get("file_key_name") or "").partition(".")[2] or node["name"]
        entries = self._entries_in(path).get(name) if path.endswith((".yml", ".yaml")) else None
        if entries is None:
            return _hash((self._inputs / path).read_bytes())
        if node["resource_type"] == "source":
            entries = [_with_table(one, node["name"]) for one in entries]
        left_out = set() if node["resource_type"] == "test" else {*_TESTS}
        return repr(_without(entries, left_out if node["config"].get("persist_docs") else {*left_out, "description"}))

    def _entries_in(self, path: str) -> dict[str, list[_Node]]:
        try:
            import yaml
        except ImportError:  # dbt 2 does not install it, so each node depends on its whole file
            return {}

        if path not in self._entries:
            loader = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
            sections = yaml.load((self._inputs / path).read_bytes(), loader).values()  # noqa: S506  both are safe
            found = self._entries[path] = {}
            for entry in (one for section in sections if isinstance(section, list) for one in section):
                if isinstance(entry, dict):
                    found.setdefault(str(entry.get("name")), []).append(entry)
        return self._entries[path]


def _reads_graph(node: _Node, key: str, macros: set[str]) -> bool:
    calls = (node.get("depends_on") or {}).get("macros", ())
    return bool(_READS_GRAPH.search(node.get(key) or "")) or not macros.isdisjoint(calls)


def _with_table(source: _Node, name: str) -> _Node:
    """Return a source without its other tables. It keeps all if a template makes their names."""
    own = [table for table in source.get("tables") or () if table.get("name") == name]
    return {**source, "tables": own} if own else source


def _without(entries: Any, keys: set[str]) -> Any:
    """Return entries of a file of properties without some keys, also in their tables and columns."""
    if isinstance(entries, list):
        return [_without(one, keys) for one in entries]
    if not isinstance(entries, dict):
        return entries
    kept = ((key, value) for key, value in entries.items() if key not in keys)
    return {key: _without(value, keys) if key in ("tables", "columns") else value for key, value in kept}


def _hash(data: bytes) -> str:
    return hashlib.blake2b(data, digest_size=8).hexdigest()
