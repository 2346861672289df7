"""The statements on which a function or a DAG depends, across the Python files of one version of a job.

The code of a function is its definition, the top-level statements that set the names which it uses, and so on. There
are two ways to follow an import: by the imported name, or to the whole module.
"""

from __future__ import annotations

import ast
from collections.abc import Iterable, Iterator, Mapping, Sequence
from enum import Enum, auto
from posixpath import dirname
from typing import Final

from agent.service.jobs.code.python_modules import ANY, Import, Module, ModuleParser, Statement

WHOLE: Final = "<whole>"  # in place of a name: all statements of a file
_ROOTS: Final = ("", "src/")  # the folders in which a task finds modules

Wanted = tuple[str, str]  # a path, and a global name in that file


class Imports(Enum):
    """How much of a module counts for `from module import name`. For `import module`, all of it does."""

    BY_NAME = auto()
    WHOLE_MODULES = auto()


class PythonFiles:
    """The Python files of one version of a job. Its methods raise one of `prints.UNPARSABLE`."""

    def __init__(self, files: Mapping[str, bytes | None], parser: ModuleParser, roots: Sequence[str] = ()) -> None:
        """files: by path; None = it is too large to be parsed. roots: more folders with modules."""
        self._files = files
        self._parser = parser
        self._roots = (*_ROOTS, *roots)

    def of_function(self, function: str, imports: Imports) -> dict[str, list[Statement]]:
        """Return by file the statements that a function (`module:name`) needs. An installed package has none."""
        path = self.path_of(function)
        return {} if path is None else self._needed((path, function.partition(":")[2]), imports)

    def path_of(self, function: str) -> str | None:
        """Return the file that defines a function (`module:name`), or None if it is in an installed package."""
        return next(self._paths(function.partition(":")[0].replace(".", "/"), ""), None)

    def of_file(self, path: str) -> dict[str, list[Statement]]:
        """Return by file the statements of a file and of the modules that it imports."""
        return self._needed((path, WHOLE), Imports.WHOLE_MODULES)

    def _needed(self, start: Wanted, imports: Imports) -> dict[str, list[Statement]]:
        """Return the statements that set a name, those that set the names which they use, and so on."""
        places: dict[str, set[int]] = {}
        seen = set[Wanted]()
        pending = [start]
        while pending:
            wanted = pending.pop()
            if wanted in seen:
                continue
            seen.add(wanted)
            path, name = wanted
            module = self._module(path)
            taken = places.setdefault(path, set())
            pending.append((path, ANY))  # statements such as `setup()` may change any name
            pending += self._starred(path, name)
            for place in _places_of(module, name, imports):
                if place not in taken:
                    taken.add(place)
                    pending += self._wanted_by(path, module.statements[place], imports)
        return {path: self._at(path, places[path]) for path in sorted(places)}

    def _at(self, path: str, places: Iterable[int]) -> list[Statement]:
        statements = self._module(path).statements
        return [statements[place] for place in sorted(places)]

    def _module(self, path: str) -> Module:
        source = self._files[path]
        if source is None:
            raise ValueError(f"{path} is too large")
        return self._parser.parse(source)

    def _wanted_by(self, path: str, statement: Statement, imports: Imports) -> Iterator[Wanted]:
        """Yield the names that a statement uses in its own file, and those that it imports from other files."""
        for name in statement.uses:
            yield path, name
        for node in statement.imports:
            for module, name in _imported(node, dirname(path)):
                for other in self._paths(module, dirname(path)):
                    if other != path:
                        yield other, (name if imports is Imports.BY_NAME else WHOLE)

    def _starred(self, path: str, name: str) -> Iterator[Wanted]:
        """Yield a name in each module that a file imports with `from module import *`."""
        module = self._module(path)
        for place in module.setters.get(ANY, ()):
            for node in module.statements[place].imports:
                if isinstance(node, ast.ImportFrom) and node.names[0].name == "*":
                    starred = "/".join(_package_of(node, dirname(path)))
                    yield from ((other, name) for other in self._paths(starred, dirname(path)))

    def _paths(self, stem: str, folder: str) -> Iterator[str]:
        """Yield the files that a module (`a/b`) can mean: in one of the roots, or in the importer's folder."""
        for base in (*self._roots, f"{folder}/"):
            for path in (f"{base}{stem}.py", f"{base}{stem}/__init__.py"):
                if path in self._files:
                    yield path


def _places_of(module: Module, name: str, imports: Imports) -> Iterable[int]:
    """Return the places of the statements that set a name."""
    if name == WHOLE:
        return range(len(module.statements))
    places = module.setters.get(name, ())
    if imports is Imports.BY_NAME:  # the definition of another job changes no name
        return [place for place in places if not module.statements[place].calls_prime]
    return places


def _imported(node: Import, folder: str) -> Iterator[tuple[str, str]]:
    """Yield the modules that an import in a folder may load, each with the name that it takes from them.

    `from a.b import c` runs a, takes c from a.b, and takes all of a.b.c if that is a module.
    """
    package = _package_of(node, folder) if isinstance(node, ast.ImportFrom) else []
    for alias in node.names:
        parts = package + alias.name.split(".")
        for length in range(1, len(parts) + 1):
            module = "/".join(parts[:length])
            if length > len(package):
                yield module, WHOLE
            elif length == len(package):
                yield module, alias.name
                yield module, "__getattr__"  # it may provide the name
            else:
                yield module, ANY


def _package_of(node: ast.ImportFrom, folder: str) -> list[str]:
    """Return the parts of the name after `from`. One dot is the folder itself, and two are its parent."""
    package: list[str] = []
    if node.level and folder:
        parts = folder.split("/")
        package += parts[: len(parts) + 1 - node.level]
    if node.module:
        package += node.module.split(".")
    return package
