"""Whether the code of a function differs between two versions of a job's files. It is parsed, and never run.

The code of a function is its definition, the top-level statements of its file that bind or change the names which it
uses, and so on. The project's modules that these import count as a whole, and so do other files that they name.
"""

from __future__ import annotations

import ast
import symtable
from collections.abc import Collection, Iterator, Mapping
from copy import copy
from functools import cache
from pathlib import PurePosixPath
from typing import Final, NamedTuple

PARSED_BYTES_MAX: Final = 1024 * 1024  # of one file (P12)
_DEFINITIONS: Final = (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef)
_ANY: Final = "*"


class _Statement(NamedTuple):
    node: ast.stmt
    sets: frozenset[str]
    uses: frozenset[str]


def changed_functions(
    functions: Collection[str], old: Mapping[str, bytes], new: Mapping[str, bytes], paths: Collection[str]
) -> set[str]:
    """Return the functions (`module:name`) whose code has changed. If it cannot be parsed, any change counts.

    Args:
        old, new: the Python files, by their paths.
        paths: all files and folders that differ.
    """
    before = _Version(old)
    after = _Version(new)
    of_code = {str(one) for path in (*old, *new) for one in (path, *PurePosixPath(path).parents)}
    data = {PurePosixPath(path).name for path in {*paths} - of_code}

    def has_changed(function: str) -> bool:
        try:
            was = before.code_of(function)
            now = after.code_of(function)
            return [*map(ast.dump, was)] != [*map(ast.dump, now)] or not data.isdisjoint(_named_files(now))
        except (SyntaxError, ValueError, RecursionError, MemoryError):  # such as the syntax of a newer Python
            return old != new

    return set(filter(has_changed, functions))


class _Version:
    """The Python files of one version of a job. Its methods raise what `ast.parse` does."""

    def __init__(self, files: Mapping[str, bytes]) -> None:
        self._files = files
        self._statements = cache(self._parse)

    def code_of(self, function: str) -> list[ast.stmt]:
        """Return the statements on which the result of a function depends."""
        module, _, name = function.partition(":")
        path = next(self._paths(module), None)
        if path is None:  # of an installed package
            return []
        code = {path: _needed(self._statements(path), name)}
        line = [*self._imported(path, code[path])]
        for other in line:  # grows in the loop
            if other not in code:
                code[other] = [one.node for one in self._statements(other)]
                line += self._imported(other, code[other])
        if path in line:  # another module uses a part of the function's file
            code[path] = [one.node for one in self._statements(path)]
        return [node for _path, nodes in sorted(code.items()) for node in nodes]

    def _parse(self, path: str) -> list[_Statement]:
        if len(self._files[path]) > PARSED_BYTES_MAX:
            raise ValueError(f"{path} is too large")
        nodes = [one for node in ast.parse(self._files[path]).body for one in _simplified(node)]
        of_prime = {name for node in nodes if _is_import_of_prime(node) for name in _set_by(node)}
        for node in nodes:  # the job's spec has what these decorators say
            if isinstance(node, _DEFINITIONS):
                node.decorator_list = [one for one in node.decorator_list if _base_name(one) not in of_prime]
        return [_Statement(node, frozenset(_set_by(node)) - of_prime, frozenset(_used_by(node))) for node in nodes]

    def _paths(self, module: str, folder: str = "") -> Iterator[str]:
        stem = module.replace(".", "/")
        found = (f"{base}{stem}{end}" for base in ("", "src/", f"{folder}/") for end in (".py", "/__init__.py"))
        return filter(self._files.__contains__, found)

    def _imported(self, path: str, nodes: list[ast.stmt]) -> Iterator[str]:
        """Yield the project's files that some statements of a file import, with their packages."""
        folder = PurePosixPath(path).parent
        for node in (inner for outer in nodes for inner in ast.walk(outer)):
            if not isinstance(node, ast.Import | ast.ImportFrom):
                continue
            base: list[str] = []
            if isinstance(node, ast.ImportFrom):
                base += folder.parts[: len(folder.parts) + 1 - node.level] if node.level else ()
                base += node.module.split(".") if node.module else ()
            for parts in ([*base, *alias.name.split(".")] for alias in node.names):
                modules = (".".join(parts[: end + 1]) for end in range(len(parts)))
                yield from (one for module in modules for one in self._paths(module, str(folder)) if one != path)


def _needed(statements: list[_Statement], name: str) -> list[ast.stmt]:
    """Return the statements that set a name, or a name that one of them uses."""
    setting: dict[str, list[_Statement]] = {}
    for statement in statements:
        for one in statement.sets:
            setting.setdefault(one, []).append(statement)
    line = [name, _ANY]
    found = set[ast.stmt]()
    for one in line:  # grows in the loop
        for statement in setting.pop(one, ()):
            found.add(statement.node)
            line += statement.uses
    return [statement.node for statement in statements if statement.node in found]


def _simplified(node: ast.stmt) -> Iterator[ast.stmt]:
    """Yield a top-level statement, or one for each name of an import. The part for `__main__` never runs in a task."""
    if isinstance(node, ast.Import | ast.ImportFrom):
        for alias in node.names:
            single = copy(node)
            single.names = [alias]
            yield single
    elif isinstance(node, ast.If) and ast.unparse(node.test) == "__name__ == '__main__'":
        yield from node.orelse
    else:
        yield node


def _is_import_of_prime(node: ast.stmt) -> bool:
    if isinstance(node, ast.ImportFrom):
        return node.module == "prime"
    return isinstance(node, ast.Import) and node.names[0].name == "prime"


def _set_by(node: ast.AST) -> Iterator[str]:
    """Yield the global names that a top-level statement binds, or whose objects it may change."""
    if isinstance(node, _DEFINITIONS):
        yield node.name
        yield from (_base_name(one) for one in node.decorator_list if "register" in ast.unparse(one))
        yield from (name for one in ast.walk(node) if isinstance(one, ast.Global) for name in one.names)
        return
    if isinstance(node, ast.alias):
        yield node.asname or node.name.partition(".")[0]
    elif isinstance(node, ast.Expr) and isinstance(node.value, ast.Call):  # `setup()` can change anything
        yield _ANY if isinstance(node.value.func, ast.Name) else _base_name(node.value)
    elif isinstance(getattr(node, "ctx", None), ast.Store | ast.Del):
        yield _base_name(node)
    for child in ast.iter_child_nodes(node):
        yield from _set_by(child)


def _base_name(node: ast.AST) -> str:
    """Return the name with which an expression such as `a.b[0](c)` begins, or ""."""
    while isinstance(node, ast.Attribute | ast.Subscript | ast.Call):
        node = node.func if isinstance(node, ast.Call) else node.value
    return node.id if isinstance(node, ast.Name) else ""


def _used_by(node: ast.stmt) -> Iterator[str]:
    """Yield the global names that a statement reads. An argument with the name of another step is none."""
    scopes = [symtable.symtable(ast.unparse(node), "", "exec")]
    for scope in scopes:  # grows in the loop
        scopes += scope.get_children()
        yield from (one.get_name() for one in scope.get_symbols() if one.is_referenced() and one.is_global())


def _named_files(nodes: list[ast.stmt]) -> Iterator[str]:
    """Yield the parts of the texts in some statements, as far as they can name a file or its folder."""
    for node in (inner for outer in nodes for inner in ast.walk(outer)):
        if isinstance(node, ast.Constant) and isinstance(node.value, str):
            yield PurePosixPath(node.value.partition("*")[0]).name
