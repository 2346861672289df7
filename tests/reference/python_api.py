"""The public names of the package `prime`, for docs/reference/python-api.md.

Signatures come from the source, because the overloads that name the keywords of `job` exist only for type checkers.
"""

from __future__ import annotations

import ast
import re
import textwrap
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import prime

Definition = ast.FunctionDef | ast.ClassDef

_PACKAGE: Final = Path(prime.__file__).parent
_LINE_WIDTH: Final = 100
_TABLES: Final = {"Args:": "argument", "Attributes:": "attribute"}
# Overloads spell out `**keys` for type checkers. The job reference already lists these keys.
_JOB_YAML_KEYS: Final = re.compile(r"(, \w+: Any = \.\.\.)+$")


def names(_now: str) -> str:
    """Return a section for each public name, functions first."""
    blocks: list[str] = []
    for name in sorted([*prime.__all__, "Event"], key=str.swapcase):
        definitions = _definitions(name)
        blocks += [f"## prime.{name}", *_described(definitions)]
        for method in _methods(definitions[0]):
            if not method.name.startswith("_"):
                blocks += [f"### {name}.{method.name}", *_described([method])]
    return "\n\n".join(blocks)


def _definitions(name: str) -> list[Definition]:
    """Return the definition of a public name, with its overloads."""
    tree = ast.parse((_PACKAGE / "__init__.py").read_text())
    for node in ast.walk(tree):
        if isinstance(node, ast.ImportFrom) and name in [alias.name for alias in node.names]:
            module = str(node.module).removeprefix("prime.")
            tree = ast.parse((_PACKAGE / f"{module}.py").read_text())
            break
    return [node for node in ast.walk(tree) if isinstance(node, Definition) and node.name == name]


def _methods(definition: Definition) -> list[ast.FunctionDef]:
    if isinstance(definition, ast.FunctionDef):
        return []
    return [node for node in definition.body if isinstance(node, ast.FunctionDef) and not _is_setter(node)]


def _is_setter(method: ast.FunctionDef) -> bool:
    return any(
        isinstance(decorator, ast.Attribute) and decorator.attr == "setter" for decorator in method.decorator_list
    )


def _described(definitions: list[Definition]) -> Iterator[str]:
    """Yield the most detailed signature of a name, and the paragraphs of its docstring."""
    signature = max(map(_signature, definitions), key=len)
    yield f"```python\n{signature}\n```"

    docstring = "".join(ast.get_docstring(definition) or "" for definition in definitions)
    if not docstring:
        raise LookupError(f"{definitions[0].name} is a public name of the package prime, and needs a docstring")
    without_promises = re.sub(r" \(P\d+\)", "", docstring)
    yield from map(_paragraph, without_promises.split("\n\n"))


def _signature(definition: Definition) -> str:
    if isinstance(definition, ast.FunctionDef):
        assert definition.returns is not None
        result = ast.unparse(definition.returns)
        if "property" in map(ast.unparse, definition.decorator_list):
            return f"{definition.name}: {result}"
        return f"def {definition.name}({_parameters(definition)}) -> {result}"

    for method in _methods(definition):
        if method.name == "__init__":
            return f"class {definition.name}({_parameters(method)})"
    return f"class {definition.name}({', '.join(map(ast.unparse, definition.bases))})"


def _parameters(function: ast.FunctionDef) -> str:
    """Return the parameters without `self` and `cls`. A long list gets one line for each."""
    text = ast.unparse(function.args).replace("=", " = ")
    text = re.sub(r"^(self|cls)\b(, )?", "", text)
    text = _JOB_YAML_KEYS.sub(", **keys: Any", text)
    if len(text) <= _LINE_WIDTH:
        return text
    parameters = re.split(r", (?=\w+:|[*/])", text)
    return "".join(f"\n    {parameter}," for parameter in parameters) + "\n"


def _paragraph(text: str) -> str:
    """Return a paragraph of a docstring. A list of arguments or attributes becomes a table."""
    title, _, body = text.partition("\n")
    if title not in _TABLES:
        return text

    rows = [f"| {_TABLES[title]} | meaning |", "|---|---|"]
    entries = re.sub(r"\n +", " ", textwrap.dedent(body))
    for entry in entries.splitlines():
        named, meaning = entry.replace("|", "\\|").split(": ", 1)
        rows.append(f"| `{named.replace(', ', '`, `')}` | {meaning} |")
    return "\n".join(rows)
