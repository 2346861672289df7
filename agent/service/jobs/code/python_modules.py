"""Python files as lists of top-level statements, each with the names that it sets and uses. Nothing is run."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from copy import copy
from functools import cached_property
from typing import Final

from agent.service.jobs.code import parsing, prints

ANY: Final = "*"  # among the names that a statement sets: it may change any name
_DEFINITIONS: Final = (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef)
_OWN_LOCATION: Final = re.compile(
    r"\b(?:__(?:file|package|spec|path|module)__|co_filename|inspect)\b|(?<!\.)(?<!getLogger\()\b__name__\b"
)

Import = ast.Import | ast.ImportFrom


class Statement:
    """A top-level statement, without prime's decorators. The job's spec has those.

    Attributes:
        sets: the global names that it binds or changes.
        calls_prime: it is a call such as `spec(...)` of a name that was imported from prime.
    """

    def __init__(self, node: ast.stmt, names_of_prime: frozenset[str]) -> None:
        if isinstance(node, _DEFINITIONS):
            node.decorator_list = [one for one in node.decorator_list if _base_name(one) not in names_of_prime]
        self.node = node
        self.sets = frozenset(_set_by(node)) - names_of_prime
        self.calls_prime = isinstance(node, ast.Expr) and _base_name(node.value) in names_of_prime

    @cached_property
    def uses(self) -> frozenset[str]:
        """The global names that it reads. A parameter does not count, even if a global has its name."""
        return parsing.globals_read(ast.unparse(self.node).encode())

    @cached_property
    def imports(self) -> list[Import]:
        """Its imports, also those inside a function."""
        return [node for node in self._nodes if isinstance(node, Import)]

    @cached_property
    def strings(self) -> frozenset[str]:
        """Its constant texts, without docstrings."""
        fillers = {node.value for node in self._nodes if isinstance(node, ast.Expr)}
        constants = (node for node in self._nodes if isinstance(node, ast.Constant) and node not in fillers)
        return frozenset(node.value for node in constants if isinstance(node.value, str))

    @cached_property
    def reads_own_location(self) -> bool:
        """Whether it may behave differently after its file is moved. The name of a logger does not count."""
        return _OWN_LOCATION.search(ast.unparse(self.node)) is not None

    @cached_property
    def digest(self) -> str:
        """A hash of what it does."""
        return prints.digest_of([prints.of_tree(self.node)])

    @cached_property
    def _nodes(self) -> list[ast.AST]:
        return list(ast.walk(self.node))


class Module:
    """The top-level statements of a file.

    Attributes:
        setters: by global name, the places of the statements that set it.
    """

    def __init__(self, statements: list[Statement]) -> None:
        self.statements = statements
        self.setters: dict[str, list[int]] = {}
        for place, statement in enumerate(statements):
            for name in statement.sets:
                self.setters.setdefault(name, []).append(place)


class ModuleParser:
    """Parses files. Two versions of a file share the statements that are written alike, so each is analysed once."""

    def __init__(self) -> None:
        self._modules: dict[bytes, Module | None] = {}
        self._statements: dict[tuple[object, ...], Statement] = {}

    def parse(self, source: bytes) -> Module:
        """Return the statements of a file. Raises one of `prints.UNPARSABLE`."""
        if source not in self._modules:
            self._modules[source] = None  # stays if it cannot be parsed
            self._modules[source] = self._parse(source)
        module = self._modules[source]
        if module is None:
            raise ValueError("cannot parse the file")
        return module

    def _parse(self, source: bytes) -> Module:
        nodes = [simple for node in parsing.syntax_tree(source).body for simple in _simplified(node)]
        names_of_prime = frozenset(name for node in nodes if _is_import_of_prime(node) for name in _set_by(node))
        lines = source.splitlines()
        statements = []
        for node in nodes:
            key = (names_of_prime, *_as_written(node, lines))
            if key not in self._statements:
                self._statements[key] = Statement(node, names_of_prime)
            statements.append(self._statements[key])
        return Module(statements)


def _as_written(node: ast.stmt, lines: list[bytes]) -> tuple[object, ...]:
    """Return values that are equal only for equal statements."""
    if isinstance(node, Import):  # the parts of one import share its lines
        return (ast.dump(node),)
    decorators = node.decorator_list if isinstance(node, _DEFINITIONS) else []
    first = decorators[0].lineno if decorators else node.lineno
    return b"\n".join(lines[first - 1 : node.end_lineno]), node.col_offset, node.end_col_offset


def _simplified(node: ast.stmt) -> Iterator[ast.stmt]:
    """Yield a top-level statement, or one for each name of an import. The part for `__main__` never runs in a task."""
    if isinstance(node, Import):
        for alias in node.names:
            single = copy(node)
            single.names = [alias]
            yield single
    elif isinstance(node, ast.If) and ast.unparse(node.test) == "__name__ == '__main__'":
        yield from node.orelse
    else:
        yield node


def _is_import_of_prime(node: ast.stmt) -> bool:
    """Return whether a statement is `import prime` or `from prime import ...`."""
    if isinstance(node, ast.ImportFrom):
        return node.module == "prime"
    return isinstance(node, ast.Import) and node.names[0].name == "prime"


def _set_by(node: ast.AST) -> Iterator[str]:
    """Yield the global names that a top-level statement binds, or whose objects it may change."""
    if isinstance(node, _DEFINITIONS):  # a function or a class
        yield node.name
        for decorator in node.decorator_list:
            if "register" in ast.unparse(decorator):  # `@handlers.register` changes `handlers`
                yield _base_name(decorator)
        for inner in ast.walk(node):
            if isinstance(inner, ast.Global):
                yield from inner.names
        return
    if isinstance(node, ast.alias):  # a name in an import
        yield node.asname or node.name.partition(".")[0]
    elif isinstance(node, ast.Expr) and isinstance(node.value, ast.Call):  # `setup()` can change anything
        yield ANY if isinstance(node.value.func, ast.Name) else _base_name(node.value)
    elif isinstance(getattr(node, "ctx", None), ast.Store | ast.Del):  # the target of an assignment or of `del`
        yield _base_name(node)
    for child in ast.iter_child_nodes(node):
        yield from _set_by(child)


def _base_name(node: ast.AST) -> str:
    """Return the name with which an expression such as `a.b[0](c)` begins, or ""."""
    while isinstance(node, ast.Attribute | ast.Subscript | ast.Call):
        node = node.func if isinstance(node, ast.Call) else node.value
    return node.id if isinstance(node, ast.Name) else ""
