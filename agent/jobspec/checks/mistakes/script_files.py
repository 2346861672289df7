"""Follows a script to the scripts that it runs, and the functions that it calls."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterable, Mapping
from functools import cached_property, lru_cache
from typing import Final

from agent.jobspec.checks.mistakes.python_parts import python_parts
from agent.jobspec.checks.mistakes.script_parts import Part
from agent.jobspec.checks.mistakes.shell_parts import makefile_part, other_part, shell_parts
from agent.jobspec.checks.script_reads import parsed_python
from agent.jobspec.shell.shebang import is_shell_script

# What `reached` parses for one instance (P12). Without a bound, each job that imports a large library takes seconds.
FILES_MAX: Final = 100
CHARACTERS_MAX: Final = 512 * 1024
_UNREAD: Final = Part("", sourced=frozenset({""}))  # stands for the other files, which may set any variable
_PYTHON_SHEBANG: Final = re.compile(r"#![^\n]*\b(python|uv run)")


class ScriptFiles:
    """The scripts that a job deploys, by path."""

    def __init__(self, texts: Mapping[str, str]) -> None:
        self.texts = texts
        self._mentioned: dict[str, bool] = {}

    @cached_property
    def _by_name(self) -> dict[str, list[str]]:
        paths: dict[str, list[str]] = {}
        for path in self.texts:
            paths.setdefault(posixpath.basename(path), []).append(path)
        return paths

    def mention(self, word: str) -> bool:
        """Return whether any script contains a word."""
        if word not in self._mentioned:
            self._mentioned[word] = any(word in text for text in self.texts.values())
        return self._mentioned[word]

    def reached(self, start: Iterable[Part]) -> list[Part]:
        """Return some parts, and those that they run, import or call, starting with the nearest."""
        found: list[Part] = []
        waiting = list(start)
        names = {""}
        opened: set[str] = set()
        characters = 0
        is_complete = True
        while called := [part for part in waiting if part.definition in names]:
            waiting = [part for part in waiting if part.definition not in names]
            found += called
            for part in called:
                names |= part.names
                paths = {self.find(word, part.file) for word in part.words} | part.imports
                for path in sorted(path for path in paths - opened if path in self.texts):
                    if len(opened) >= FILES_MAX or characters >= CHARACTERS_MAX:
                        is_complete = False
                        break
                    opened.add(path)
                    characters += len(self.texts[path])
                    waiting += parts_of(path, self.texts[path])
        return found if is_complete else [*found, _UNREAD]

    def find(self, word: str, caller: str) -> str:
        """Return the script that a word in the file `caller` names, or "" if there is none or several."""
        if not self.texts:
            return ""
        tail = re.sub(r"^(\.{0,2}/)+", "", word)
        namesakes = self._by_name.get(posixpath.basename(tail), ())
        matches = [path for path in namesakes if f"/{path}".endswith(f"/{tail}") or tail.endswith(f"/{path}")]
        if len(matches) > 1:
            beside = posixpath.normpath(posixpath.join(posixpath.dirname(caller), word.lstrip("/")))
            matches = [path for path in matches if path in (beside, tail.removeprefix("in/"))]
        return matches[0] if len(matches) == 1 else ""


@lru_cache(maxsize=256)  # many jobs and steps share their files
def parts_of(file: str, text: str, *, is_entry: bool = False) -> tuple[Part, ...]:
    """Return the parts of a script. is_entry: a shell runs it, unless it starts with `#!`."""
    if (file.endswith(".py") or _PYTHON_SHEBANG.match(text)) and (tree := parsed_python(text)):
        return python_parts(file, tree)
    if is_shell_script(text) and (is_entry or text.startswith("#!") or file.endswith((".sh", ".bash"))):
        return shell_parts(file, text)
    if posixpath.basename(file) == "Makefile":
        return (makefile_part(file, text),)
    return (other_part(file, text),)
