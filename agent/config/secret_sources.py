"""The file that the setting `secret-sources` names: where the values of secrets come from.

docs/secrets.md has its format. Only an operator can write it, so a job can read the files and run the commands that
stand there, and no others.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from agent.config.sources import TomlError, read_toml
from agent.errors import ConfigError
from agent.runtable.rows.catalog_rows import SECRET_NAME

ALL: Final = "*"
FILE: Final = "file"
VARIABLE: Final = "env"
COMMAND: Final = "command"
DIRECTORY: Final = "directory"
_SCOPE: Final = re.compile(r"[^/]+(/[^/]+)?")
_SHAPE: Final = 'expected {file = "PATH"}, {env = "VARIABLE"} or {command = ["PROGRAM", "ARGUMENT"]}'
_ALL_SHAPE: Final = 'expected {directory = "PATH"}, whose files are the secrets'


@dataclass(frozen=True, slots=True)
class SecretSource:
    """Where the value of a secret comes from. place: the path, the variable, or the program with its arguments."""

    kind: str
    place: tuple[str, ...]


Sources = Mapping[str, Mapping[str, SecretSource]]
"""The sources of each scope (`PROJECT` or `PROJECT/NAMESPACE`) by the secret's name. ALL names a directory."""


def read_sources(path: Path) -> Sources:
    """Read a file with sources. Raises ConfigError with all errors."""
    try:
        table, _text = read_toml(path)
    except TomlError as error:
        raise ConfigError(str(error)) from error
    sources: dict[str, dict[str, SecretSource]] = {}
    problems = []
    for scope, entries in table.items():
        if not isinstance(entries, dict) or not _SCOPE.fullmatch(scope):
            problems.append(f'{path}: {scope}: expected a section for a project or namespace: [shop] or ["shop/sales"]')
            continue
        sources[scope] = {}
        for name, entry in entries.items():
            source = _source(name, entry)
            if isinstance(source, str):
                problems.append(f"{path}: {scope}: {name}: {source}")
            else:
                sources[scope][name] = source
    if problems:
        raise ConfigError("\n".join(problems))
    return sources


def _source(name: str, entry: Any) -> SecretSource | str:
    """Return the source of a secret, or what is wrong with it."""
    if name != ALL and not SECRET_NAME.fullmatch(name):
        return "is not the name of a secret: expected letters, digits and '_', no digit first"
    kinds = (DIRECTORY,) if name == ALL else (FILE, VARIABLE, COMMAND)
    shape = _ALL_SHAPE if name == ALL else _SHAPE
    if not isinstance(entry, dict) or len(entry) != 1:
        return shape
    ((kind, place),) = entry.items()
    texts = place if kind == COMMAND else [place]
    if kind not in kinds or not isinstance(texts, list) or not texts or not all(map(_is_text, texts)):
        return shape
    if kind in (FILE, DIRECTORY) and not place.startswith("/"):
        return "expected an absolute path"
    return SecretSource(kind, tuple(texts))


def _is_text(value: object) -> bool:
    return isinstance(value, str) and value != "" and "\0" not in value


def sources_of(sources: Sources, scope: str) -> Iterator[tuple[str, SecretSource]]:
    """Yield name and source of each secret of a scope. A source of its own comes after that of a directory."""
    entries = sources.get(scope, {})
    if ALL in entries:
        for file in _files(Path(entries[ALL].place[0])):
            yield file.name, SecretSource(FILE, (str(file),))
    yield from ((name, source) for name, source in entries.items() if name != ALL)


def _files(directory: Path) -> list[Path]:
    """Return the files of a directory that can be secrets, none if it cannot be read."""
    try:
        return sorted(file for file in directory.iterdir() if SECRET_NAME.fullmatch(file.name) and file.is_file())
    except OSError:
        return []
