"""The leading imports of a module: the libraries that it imports before any statement can have an effect on them.

A fork server imports these for the module's tasks (docs/design/tasks.md#warm-starts).
"""

from __future__ import annotations

import ast
import sys
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Final

from prime._contract import LIBRARIES

_INCLUDED: Final = {  # what the import of a library imports anyway
    "pandas": ("numpy",),
    "sklearn": ("numpy", "scipy"),
    "scipy": ("numpy",),
    "boto3": ("botocore",),
}
_WITHOUT_EFFECT: Final = frozenset(
    {
        *("logging.getLogger", "getLogger", "os.getenv", "os.environ.get", "pathlib.Path", "Path", "re.compile"),
        *("Path(__file__).resolve", "os.path.join", "os.path.dirname", "os.path.abspath", "int", "float", "str"),
        *("dataclass", "field", "property", "staticmethod", "classmethod", "TypeVar", "date", "datetime", "timedelta"),
        *("prime.job", "prime.step"),
    }
)
_NEVER: Final = ("TYPE_CHECKING", "typing.TYPE_CHECKING", "__name__ == '__main__'")


class LeadingImports:
    """The finder of leading imports.

    files_of: returns the project's files that the import of a name runs, each after the folder at which it starts.
    """

    def __init__(self, files_of: Callable[[str], list[tuple[Path, Path]]]) -> None:
        self._files_of = files_of
        self._found: dict[str, list[str]] = {}

    def of(self, module: str) -> list[str]:
        """Return the leading imports of an imported module. The first is its main library."""
        if module not in self._found:
            names: set[str] = set()
            self._passes(module, names, set())
            names -= {other for name in names for other in _INCLUDED.get(name, ())}
            self._found[module] = sorted(names, key=lambda name: (LIBRARIES.index(_top(name)), name))
        return self._found[module]

    def _passes(self, name: str, found: set[str], seen: set[Path]) -> bool:
        """Add the leading imports of a module, and return whether its whole import is without effect."""
        if not (files := self._files_of(name)):
            if _top(name) in LIBRARIES and name in sys.modules:
                found |= {_top(name), name}
            return _is_harmless(name)
        for base, path in files:
            if path not in seen:
                seen.add(path)
                for node in ast.parse(path.read_bytes()).body:
                    names = imported_by(node, path.relative_to(base).parts[:-1])
                    if _has_effect(node) or not all(self._passes(one, found, seen) for one in names):
                        return False
        return True


def imported_by(node: ast.AST, package: tuple[str, ...]) -> Iterator[str]:
    """Yield the names that a statement in a package imports. Those after `from X import` need not be modules."""
    if isinstance(node, ast.Import):
        yield from (alias.name for alias in node.names)
    elif isinstance(node, ast.ImportFrom):
        above = package[: len(package) - node.level + 1] if node.level else ()
        for last in ("", *(alias.name for alias in node.names)):
            yield ".".join(filter(None, (*above, node.module, last)))


def _top(name: str) -> str:
    return name.partition(".")[0]


def _is_harmless(name: str) -> bool:
    """Return whether a library may be imported before a module that is no file of the project.

    An unknown package can patch others during its import, as gevent does, and must then come first.
    """
    if _top(name) in sys.stdlib_module_names or _top(name) in ("prime", *LIBRARIES):
        return True
    return _is_only_folders(name)


def _is_only_folders(name: str) -> bool:
    """Return whether the import of a name has run no code, as for a folder `jobs/` without `__init__.py`."""
    spec = getattr(sys.modules.get(name), "__spec__", None)
    if spec is None or spec.origin is not None:
        return False
    parent = name.rpartition(".")[0]
    return not parent or _is_only_folders(parent)


def _has_effect(node: ast.AST, *, is_inner: bool = False) -> bool:
    """Return whether a statement can change what a later import finds, such as a variable or `sys.path`."""
    if isinstance(node, ast.Import | ast.ImportFrom):
        return is_inner
    is_changed = isinstance(node, ast.Attribute | ast.Subscript) and not isinstance(node.ctx, ast.Load)
    decorators = [one for one in getattr(node, "decorator_list", ()) if not isinstance(one, ast.Call)]
    called = [node.func] if isinstance(node, ast.Call) else decorators
    if is_changed or isinstance(node, ast.AugAssign) or not _WITHOUT_EFFECT.issuperset(map(ast.unparse, called)):
        return True
    inner: Iterable[ast.AST] = ast.iter_child_nodes(node)
    if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
        inner = [node.args, *node.decorator_list]
    elif isinstance(node, ast.If) and ast.unparse(node.test) in _NEVER:
        inner = node.orelse
    return any(_has_effect(one, is_inner=True) for one in inner)
