"""Which of a run's values a script or a Python function reads, judged by its source without the comments."""

from __future__ import annotations

import ast
import posixpath
import re
from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache
from typing import Final, NamedTuple

from agent.jobspec.file_archive import Member, Unpacker
from agent.jobspec.statements.ignore_comments import ignored_checks
from agent.jobspec.statements.model import Mark
from agent.util.python_parser import parse_python

SCRIPT_BYTES_MAX: Final = 256 * 1024
_LARGE_ARCHIVE_BYTES: Final = 16 * 1024
SCRIPTS_BYTES_MAX: Final = 8 * 1024 * 1024  # of one archive (P12)

_SUFFIXES: Final = ("", ".sh", ".bash", ".py", ".r", ".js", ".mjs", ".ts", ".rb", ".pl", ".php")
_VARIABLES: Final = {
    **dict.fromkeys(("DSTART", "START_DATE"), Mark.START),
    **dict.fromkeys(("DEND", "END_DATE"), Mark.END),
    **dict.fromkeys(("SCHEDULED_AT", "SCHEDULE_TIME", "SCHEDULE_DATE", "EXECUTION_TIME"), Mark.SCHEDULED_TIME),
    **dict.fromkeys(("PRIME_PARTITION", "JOB_NAME", "PRIME_JOB"), Mark.KEY),
}
_READ: Final = re.compile(rf"""(?:\$\{{?|["']|\benv\.|\bENV\{{)({"|".join(_VARIABLES)})\b""")
_ASSIGNED: Final = re.compile(r'(?:^|[\s;])(\w+)=(?!"?\$\{?\1\b)', re.MULTILINE)  # not X=${X:-default}
_COMMENT: Final = re.compile(r"(?:^|\s)#.*|^\s*(?://|-- ).*", re.MULTILINE)
_WORD: Final = re.compile(r"[\w.-]+")
_OF_RUN: Final = {
    "start": {Mark.START},
    "day": {Mark.START},
    "end": {Mark.END},
    "days": {Mark.START, Mark.END},
    "scheduled_at": {Mark.SCHEDULED_TIME},
}


class Function(NamedTuple):
    """What a function's own definition shows.

    Attributes:
        reads: the values that it takes from `run`.
        passes_run: it hands `run` to other code, which may read more.
        ignored: the checks that its comments turn off.
        attributes: those of `run` that it names.
    """

    reads: frozenset[Mark] = frozenset()
    passes_run: bool = True
    ignored: frozenset[str] = frozenset()
    attributes: frozenset[str] = frozenset()


def scripts_in(archives: Iterable[bytes]) -> dict[str, str]:
    """Return the scripts in the checked archives of a job's `files`, by path."""
    scripts: dict[str, str] = {}
    for archive in archives:
        scripts |= _of_small_archive(archive) if len(archive) < _LARGE_ARCHIVE_BYTES else _of_large_archive(archive)
    return scripts


def _scripts(archive: bytes) -> dict[str, str]:
    unpacker = Unpacker.of(archive)
    wanted = set()
    size = 0
    for member in filter(_is_script, unpacker.listing.files.values()):
        size += member.size
        wanted |= {member.path} if size <= SCRIPTS_BYTES_MAX else set()
    return {path: _decoded(data) for path, data in unpacker.files(wanted.__contains__)}


# Many jobs share their files. There are two caches, so that a job's single files do not displace its library.
_of_small_archive: Final = lru_cache(maxsize=4)(_scripts)
_of_large_archive: Final = lru_cache(maxsize=4)(_scripts)


def _is_script(member: Member) -> bool:
    return member.size <= SCRIPT_BYTES_MAX and posixpath.splitext(member.path)[1].lower() in _SUFFIXES


def _decoded(data: bytes) -> str:
    return data.decode("utf-8-sig", errors="replace").replace("\r\n", "\n")


@lru_cache(maxsize=64)
def without_comments(name: str, text: str) -> str:
    """Return a script without its comments and docstrings."""
    tree = parsed_python(text) if name.endswith(".py") else None
    if tree is None:
        return _COMMENT.sub("", text)
    for node in ast.walk(tree):
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
            node.value = ast.Constant("")
    try:
        return ast.unparse(tree)
    except RecursionError:  # an expression with hundreds of operators
        return _COMMENT.sub("", text)


def variables_read(texts: Mapping[str, str]) -> set[Mark]:
    """Return the values that some scripts read from the environment. A variable that one assigns is its own."""
    found = set()
    for name, text in texts.items():
        code = without_comments(name, text)
        found |= {_VARIABLES[variable] for variable in set(_READ.findall(code)) - set(_ASSIGNED.findall(code))}
    return found


def reached(texts: Mapping[str, str], scripts: Mapping[str, str]) -> dict[str, str]:
    """Return the scripts that some texts name or import, directly or through other scripts."""
    found: dict[str, str] = {}
    pending = list(texts.items())
    for name, text in pending:  # grows in the loop
        words = set(_WORD.findall(without_comments(name, text)))
        modules = {part for word in words for part in word.split(".")}
        imports = name.endswith(".py") or "-m" in words
        for path in scripts.keys() - found.keys():
            if posixpath.basename(path) in words or (imports and _module_name(path) in modules):
                found[path] = scripts[path]
                pending.append((path, scripts[path]))
    return found


def _module_name(path: str) -> str:
    """Return the last part of the name by which a file is imported, or "" if it is not Python."""
    if not path.endswith(".py"):
        return ""
    return posixpath.basename(path.removesuffix(".py").removesuffix("/__init__").removesuffix("/__main__"))


def function_in(source: str, name: str) -> Function:
    """Read a top-level function. Nothing is known about one that the module does not define with `def`."""
    tree = parsed_python(source)
    definitions = (
        one for one in (tree.body if tree else ()) if isinstance(one, ast.FunctionDef | ast.AsyncFunctionDef)
    )
    definition = next((one for one in definitions if one.name == name), None)
    if definition is None:
        return Function()
    uses = sum(_is_run(node) for node in ast.walk(definition))
    attributes = list(_run_attributes(definition))
    first = min(node.lineno for node in (definition, *definition.decorator_list))
    lines = source.split("\n")[max(first - 2, 0) : definition.end_lineno]  # with the line above
    reads = frozenset(mark for attribute in attributes for mark in _OF_RUN.get(attribute, ()))
    return Function(reads, uses > len(attributes), ignored_checks("\n".join(lines)), frozenset(attributes))


def _is_run(node: ast.AST) -> bool:
    return isinstance(node, ast.Name) and node.id == "run"


def _run_attributes(definition: ast.AST) -> Iterator[str]:
    return (node.attr for node in ast.walk(definition) if isinstance(node, ast.Attribute) and _is_run(node.value))


def parsed_python(source: str) -> ast.Module | None:
    """Return the tree of a Python file, or None if it cannot be parsed."""
    try:
        return parse_python(source)
    except SyntaxError, ValueError, RecursionError, MemoryError:  # it may be for a newer Python
        return None
