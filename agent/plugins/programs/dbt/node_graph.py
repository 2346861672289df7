"""The graph in `manifest.json`: the nodes of prime's `--select`, and the selectors that name exactly these to dbt."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import cached_property
from pathlib import PurePath
from types import SimpleNamespace
from typing import Any, Final

from .arguments import BUILDS
from .models import views_on
from .refresh_flag import ParsedProject

_TESTS: Final = ("test", "unit_test")
_REPLACING: Final = ("microbatch", "insert_overwrite", "replace_where")  # strategies that need no `unique_key`
_NOT_IN_SELECTOR: Final = re.compile(r"[^\w.-]")  # such as a space or a comma in the name of a folder


class NodeGraph:
    """A manifest. nodes: those that can run, by id."""

    def __init__(self, manifest: Mapping[str, Any]) -> None:
        self._manifest = manifest
        self.adapter: str = manifest["metadata"].get("adapter_type") or ""
        kinds = ("nodes", "unit_tests", "functions")
        self.nodes: dict[str, Any] = {name: one for kind in kinds for name, one in (manifest.get(kind) or {}).items()}

    def kind(self, node: str) -> str:
        """Return the materialization of a node."""
        return str(self.nodes[node]["config"].get("materialized"))

    def is_microbatch(self, node: str) -> bool:
        """Return whether a node is built in batches."""
        strategy = self.nodes[node]["config"].get("incremental_strategy")
        return self.kind(node) == "incremental" and strategy == "microbatch"

    def appends_before_hook(self, node: str) -> bool:
        """Return whether a model adds rows without replacing any, and then runs a hook."""
        config = self.nodes[node]["config"]
        strategy = config.get("incremental_strategy")
        appends = strategy == "append" or not (config.get("unique_key") or strategy in _REPLACING)
        return self.kind(node) == "incremental" and appends and bool(config.get("post-hook") or config.get("post_hook"))

    def run_by(self, command: str, listed: Iterable[str]) -> set[str]:
        """Return those of the nodes of `dbt ls` that a command runs. Ephemeral models have no result of their own."""
        kinds = {*BUILDS[command], *(_TESTS if command in ("build", "test") else ())}
        if command == "build":
            kinds.add("function")
        return {node for node in listed if node.partition(".")[0] in kinds and self.kind(node) != "ephemeral"}

    def below(self, nodes: Iterable[str]) -> set[str]:
        """Return all descendants of some nodes."""
        return _reached(nodes, self._manifest["child_map"])

    def chosen(self, choices: Sequence[str], indirect_selection: str) -> set[str]:
        """Return the nodes of some `[+]ID[+]` with their tests, and the views that dbt drops with them."""
        parents = self._manifest["parent_map"]
        nodes: set[str] = set()
        for choice in choices:
            own = {choice.strip("+")} & self.nodes.keys()
            nodes |= own
            nodes |= _reached(own, parents) if choice.startswith("+") else set()
            nodes |= self.below(own) if choice.endswith("+") else set()
        children = (child for node in nodes for child in self._manifest["child_map"].get(node, ()))
        tests = {child for child in children if child.partition(".")[0] in _TESTS and indirect_selection != "empty"}
        if indirect_selection in ("cautious", "buildable"):
            ready = nodes | _reached(nodes, parents) if indirect_selection == "buildable" else nodes
            tests = {test for test in tests if ready.issuperset(parents[test])}
        return nodes | tests | views_on(self._parsed.manifest, nodes)

    def selector(self, node_id: str) -> str:
        """Return the selector for one node. `fqn:` alone would also select a folder of that name.

        dbt 2 silently selects no test by its file, and dbt finds the nodes of packages only by `file:`, not `path:`.
        """
        node = self.nodes[node_id]
        kind = node_id.partition(".")[0]
        parts = {"fqn": ".".join(node["fqn"]), "package": node["package_name"], "resource_type": kind}
        if kind in ("model", "seed"):
            parts["file"] = PurePath(node["original_file_path"]).name
        return ",".join(f"{method}:{_NOT_IN_SELECTOR.sub('?', value)}" for method, value in parts.items())

    def flag_parents(self, node: str) -> list[str]:
        """Return the parents of an incremental model that read `flags.FULL_REFRESH`."""
        parents = self._parsed.parents_of([node]) if self.kind(node) == "incremental" else ()
        return sorted(filter(self._parsed.reads_flag, parents))

    def unbuilt_flag_parents(self, nodes: Collection[str]) -> list[str]:
        """Return the parents outside of some nodes that give a refresh its history only if they see the flag too."""
        project = self._parsed
        parents = project.parents_of(node for node in nodes if self.kind(node) == "incremental")
        readers = set(filter(project.reads_flag, parents))
        changed = readers | (project.fed_by(readers) & parents)
        return sorted(node for node in changed if node not in nodes and self.kind(node) != "ephemeral")

    @cached_property
    def _parsed(self) -> ParsedProject:
        """The manifest in the shape of dbt 1's objects, as far as the rules that both runners share read it."""
        nodes = {
            node_id: SimpleNamespace(
                config=SimpleNamespace(materialized=self.kind(node_id)),
                depends_on=SimpleNamespace(nodes=self._manifest["parent_map"].get(node_id, ())),
                language=node.get("language") or "sql",
                raw_code=node.get("raw_code") or "",
            )
            for node_id, node in self.nodes.items()
        }
        project = ParsedProject(None, SimpleNamespace(nodes=nodes, metadata=SimpleNamespace(adapter_type=self.adapter)))
        of_dbt = ("dbt", f"dbt_{self.adapter}")
        macros = self._manifest["macros"].values()
        project.own_macros = [SimpleNamespace(**macro) for macro in macros if macro["package_name"] not in of_dbt]
        return project


def _reached(starts: Iterable[str], links: Mapping[str, Sequence[str]]) -> set[str]:
    found: set[str] = set()
    todo = list(starts)
    while todo:
        new = set(links.get(todo.pop(), ())) - found
        found |= new
        todo += new
    return found
