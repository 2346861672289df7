"""The file that the setting `secret-sources` names: where the values of secrets come from.

docs/secrets.md has its format. Only an operator can write it, so a job can read the files and run the commands that
stand there, and no others.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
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
_NAME_SHAPE: Final = "letters, digits and '_', not starting with a digit"
_ALL_SHAPE: Final = 'expected {directory = "PATH"}, with one file per secret'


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
        return f"is not a valid secret name: expected {_NAME_SHAPE}"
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


def sources_of(sources: Sources, scope: str) -> tuple[dict[str, SecretSource], list[str]]:
    """Return the source of each secret of a scope by name, and a message for all that its directory leaves out.

    A source of its own replaces that of a directory.
    """
    own = dict(sources.get(scope, {}))
    directory = own.pop(ALL, None)
    if directory is None:
        return own, []
    folder = Path(directory.place[0])
    try:
        files = {file: file.is_file() for file in sorted(folder.iterdir()) if not file.name.startswith(".")}
    except OSError as error:
        return own, [f"directory {folder}: {error.strerror}; mount it, or correct its path or its permissions"]
    named = {Path(one.place[0]) for entries in sources.values() for one in entries.values() if one.kind == FILE}
    found = {}
    left_out = []
    for file, is_file in files.items():
        if not is_file:
            if not any(path.is_relative_to(file) for path in named):
                left_out.append(f"{file} was skipped: it is not a file; add a separate source for each secret in it")
        elif SECRET_NAME.fullmatch(file.name):
            found[file.name] = SecretSource(FILE, (str(file),))
        elif file not in named:
            source = f"{_as_name(file.name)} = {{{FILE} = {json.dumps(str(file), ensure_ascii=False)}}}"
            left_out.append(f"{file} was skipped: secret names allow only {_NAME_SHAPE}; add {source}")
    return found | own, left_out


def _as_name(text: str) -> str:
    """Return a suggestion for a secret's name. It is not used by itself, because it could hide a stored secret."""
    return re.sub(r"[^A-Z0-9]|^(?=[0-9])", "_", text.upper())
