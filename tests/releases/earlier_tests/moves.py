"""Rewrites the imports of earlier tests, so that they find internal modules and names that have moved.

The public names of the package `prime` are never followed, because users import them too. Each line keeps its number.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

PLUGIN: Final = "tests.earlier_plugin"  # the name of `plugin.py` among the earlier tests
_INTERNAL: Final = re.compile(r"(agent|consensus|executors|transport)\b|prime\._")
_QUOTED_PATH: Final = re.compile(r'(?<=")\w+(\.\w+)+(?=")')  # as in `monkeypatch.setattr("agent.x.LIMIT", 1)`


def _module_of(file: str) -> str:
    return file.removesuffix(".py").removesuffix("/__init__").replace("/", ".")


def _bound_names(node: ast.AST) -> Iterator[tuple[str, bool]]:
    """Yield the global names that a module binds, each with whether it only imports it."""
    for child in ast.iter_child_nodes(node):
        if isinstance(child, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            yield child.name, False
        elif isinstance(child, ast.Name) and isinstance(child.ctx, ast.Store):
            yield child.id, False
        elif isinstance(child, ast.alias):
            yield child.asname or child.name.partition(".")[0], True
        else:
            yield from _bound_names(child)


class Moves:
    """Where the internal modules and names of a release are today. changes: those of `History.changes`."""

    def __init__(self, root: Path, changes: Sequence[tuple[str, str]]) -> None:
        self._root = root
        modules = {_module_of(then): _module_of(now) for then, now in changes if now.endswith(".py")}
        self._changed = {then: now for then, now in modules.items() if _INTERNAL.match(then)}
        self._names: dict[str, dict[str, bool]] = {}

    def follow(self, text: str) -> str:
        """Return the text of an earlier test or helper with today's imports."""
        lines = text.split("\n")
        for node in ast.walk(ast.parse(text)):
            if not isinstance(node, ast.ImportFrom):
                continue
            if statement := self._new_import(node):
                assert node.end_lineno is not None
                padding = [""] * (node.end_lineno - node.lineno)
                lines[node.lineno - 1 : node.end_lineno] = [" " * node.col_offset + statement, *padding]
        return _QUOTED_PATH.sub(lambda found: self._new_path(found[0]), "\n".join(lines))

    def _new_import(self, node: ast.ImportFrom) -> str:
        """Return the statements that replace an import, in one line; "" = it can stay."""
        module = node.module or ""
        places = [self._place(module, alias.name) for alias in node.names]
        if places == [f"{module}.{alias.name}" for alias in node.names]:
            return ""

        statements = []
        for alias, place in zip(node.names, places, strict=True):
            local = alias.asname or alias.name
            if place is None:
                statements.append(f"from {PLUGIN} import Gone; {local} = Gone('{module}.{alias.name}')")
            else:
                parent, _, name = place.rpartition(".")
                statements.append(f"from {parent} import {name} as {local}")
        return "; ".join(statements)

    def _place(self, module: str, name: str) -> str | None:
        """Return today's dotted path of a name or a submodule. None = it is gone, or several modules have it now."""
        path = f"{module}.{name}"
        if path in self._changed:
            return self._changed[path] if self._file_of(self._changed[path]) else None
        if module not in self._changed or self._file_of(path):
            return path
        if name in self._names_of(self._changed[module]):
            return f"{self._changed[module]}.{name}"
        homes = [one for one in self._changed.values() if self._defines(one, name)]
        homes = homes or [one for one in self._submodules(module) if self._defines(one, name)]  # a former re-export
        return f"{homes[0]}.{name}" if len(homes) == 1 else None

    def _new_path(self, path: str) -> str:
        """Return today's form of a dotted path in a string. It stays if its target is gone."""
        parts = path.split(".")
        for length in range(len(parts), 0, -1):
            module = ".".join(parts[:length])
            if module not in self._changed:
                continue
            if length == len(parts):
                return self._changed[module]
            name, *attributes = parts[length:]
            place = self._place(module, name)
            return path if place is None else ".".join((place, *attributes))
        return path

    def _submodules(self, package: str) -> list[str]:
        files = self._root.joinpath(*package.split(".")).rglob("*.py")
        return [_module_of(file.relative_to(self._root).as_posix()) for file in files]

    def _defines(self, module: str, name: str) -> bool:
        names = self._names_of(module)
        return name in names and not names[name]

    def _names_of(self, module: str) -> dict[str, bool]:
        if module not in self._names:
            file = self._file_of(module)
            self._names[module] = dict(_bound_names(ast.parse(file.read_bytes()))) if file else {}
        return self._names[module]

    def _file_of(self, module: str) -> Path | None:
        stem = self._root.joinpath(*module.split("."))
        return next((file for file in (stem / "__init__.py", stem.with_suffix(".py")) if file.is_file()), None)
