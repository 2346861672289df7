"""What the code of a project imports, and the packages of an image that it needs."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Final

from agent.project.airflow.setups.repository import Repository
from agent.project.airflow.versions import OF_IMAGES, PROVIDER, PROVIDER_BY_WORD
from agent.util.python_parser import parse_python

_FAMILIES: Final = ("apache", "atlassian", "cncf", "common", "dbt", "microsoft")  # their providers have two words


@dataclass
class Code:
    """The DAG files, and the files that they import or name.

    Attributes:
        modules: the dotted names that they import from elsewhere, such as `pandas.DataFrame`.
        texts: their strings.
        connections: the ids of the Connections that they name.
    """

    files: list[str] = field(default_factory=list)
    modules: set[str] = field(default_factory=set)
    texts: set[str] = field(default_factory=set)
    connections: set[str] = field(default_factory=set)

    def imports(self, module: str) -> bool:
        """Return whether it imports a module, or something of it."""
        return any(f"{one}.".startswith(f"{module}.") for one in self.modules)


def read_code(repository: Repository, first: Iterable[str], others: Iterable[str]) -> Code:
    """Return the code that the files `first` reach among `others`. DAGs can also be made from YAML files."""
    by_name: dict[str, list[str]] = {}
    code = Code(list(first))
    for file in others:
        if file.endswith((".yml", ".yaml")):
            code.modules.update(re.findall(r"\bairflow\.providers\.[\w.]+", repository.searched(file)))
        parts = file.removesuffix(".py").removesuffix("/__init__").split("/") if file.endswith(".py") else []
        for at in range(len(parts)):
            by_name.setdefault(".".join(parts[at:]), []).append(file)
    seen = set(code.files)
    for file in code.files:  # grows in the loop
        names = {name for node in ast.walk(_parsed(repository, file)) for name in _read(node, code)}
        starts = {name.rsplit(".", cut)[0] for name in names for cut in range(name.count(".") + 1)}
        code.files += (new := sorted({one for name in starts for one in by_name.get(name, ())} - seen))
        seen.update(new)
    return code


def _parsed(repository: Repository, file: str) -> ast.AST:
    try:
        return parse_python(repository.searched(file))
    except (SyntaxError, ValueError, RecursionError, MemoryError) as error:
        place = f"{file}:{getattr(error, 'lineno', 1)}"
        repository.notes.append(f"cannot parse {place} as Python; add the packages that this file imports")
        return ast.Module([], [])


def _read(node: ast.AST, code: Code) -> Iterator[str]:
    """Add what a node has, and yield the modules that it imports, or names as in `python load.py`."""
    match node:
        case ast.Import(names=aliases) | ast.ImportFrom(names=aliases):
            names = [f"{getattr(node, 'module', '') or ''}.{alias.name}".lstrip(".") for alias in aliases]
            code.modules.update(() if getattr(node, "level", 0) else names)
            yield from names
        case ast.Constant(value=str(text)):
            code.texts.add(text)
            yield from map("".join, re.findall(r"\b(\w++)\.py\b|-m ([\w.]+)", text))
        case ast.keyword(str(name), ast.Constant(str(text))) | ast.Assign([ast.Name(name)], ast.Constant(str(text))):
            code.connections.update([text] if "conn_id" in name.lower() else ())


def needed_packages(code: Code, connection_types: Iterable[str], *, has_image: bool) -> set[str]:
    """Return the packages that code imports or its Connections need, as far as an image of Airflow can have them."""
    words = list(connection_types)
    providers = set()
    for module in code.modules:
        match module.replace("airflow.contrib.", "airflow.").split("."):
            case ["airflow", "providers", family, name, *_] if family in _FAMILIES:
                providers.add(f"{family}-{name}")
            case ["airflow", "providers", name, *_]:
                providers.add(name.replace("_", "-"))
            case ["airflow", "hooks" | "operators" | "sensors", name, *_]:
                words.append(name)
    if "common-sql" in providers:  # a SQL operator finds its hook by the Connection, whose name often has the type
        words += (word for name in code.connections for word in name.split("_"))
    providers.update(filter(None, (PROVIDER_BY_WORD.get(word.lower().partition("_")[0]) for word in words)))
    packages = {PROVIDER + name for name in providers}
    if not has_image:
        return packages
    if "common-sql" in providers and providers.isdisjoint(("mysql", "snowflake", "sqlite")):
        packages.add(f"{PROVIDER}postgres")
    if any(text.startswith(("postgresql://", "postgresql+psycopg2")) for text in code.texts):
        packages.add("psycopg2-binary")
    return packages.union(*(names.split() for module, names in OF_IMAGES.items() if code.imports(module)))
