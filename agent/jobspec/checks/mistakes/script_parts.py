"""What the checks know about a script: how it uses a few environment variables, and which scripts it runs."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterable, Iterator, Mapping
from enum import Enum, auto
from typing import Final, NamedTuple

from agent.jobspec.environment import JOB_VARIABLES, WINDOW_DATES

VARIABLES: Final = (*JOB_VARIABLES, *WINDOW_DATES)
_EXPANSION: Final = re.compile(r"\$\{?\w+\}?")
_WORD: Final = re.compile(r"[\w./-]+")


class Access(Enum):
    """How a script uses a variable."""

    NEEDS = auto()  # reads it, and assumes that it is set
    DEFAULTS = auto()  # reads it, and has a default or tests whether it is set
    SETS = auto()  # gives it a value of its own


class Part(NamedTuple):
    """A script, or one of its top-level functions or classes.

    Attributes:
        definition: the name by which it is called, or "" if it runs whenever its file does.
        names: the words by which it may call functions.
        commands: its shell code, or its Python strings on separate lines.
        words: its words that may be paths of other scripts.
        imports: the paths at which its modules may be.
        sourced: the files from which it reads variables. "" stands for one that is only known in a run.
    """

    file: str
    definition: str = ""
    names: frozenset[str] = frozenset()
    commands: str = ""
    words: frozenset[str] = frozenset()
    imports: frozenset[str] = frozenset()
    sourced: frozenset[str] = frozenset()
    variables: Mapping[str, Access] = {}


def words_in(text: str) -> list[str]:
    """Return the words and paths in a text, without its `$VARIABLES`."""
    return _WORD.findall(_EXPANSION.sub(" ", text))


def paths_in(text: str) -> frozenset[str]:
    """Return the words that may be paths, because they contain a dot or a slash."""
    return frozenset(word for word in words_in(text) if "." in word or "/" in word)


def module_paths(module: str, folders: Iterable[str]) -> Iterator[str]:
    """Yield the files that importing or running a module may execute, including those of its packages."""
    names = module.split(".")[:20]
    for folder in folders:
        for length in range(1, len(names) + 1):
            stem = posixpath.normpath(posixpath.join(folder, *names[:length]))
            yield from (f"{stem}.py", f"{stem}/__init__.py")
        yield posixpath.join(folder, *names, "__main__.py")
