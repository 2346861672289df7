"""The paths that scripts use and write, as glob patterns."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from enum import Enum, auto
from fnmatch import fnmatchcase
from typing import Final

UNKNOWN: Final = "\0"  # in a path: a part that is computed at run time
_CLIMBING: Final = re.compile(r"^(\.\.(/|$))+")


class Use(Enum):
    """What a script does with a path."""

    READS = auto()  # or passes it to anything that is not known to write it
    SOURCES = auto()  # as well as reading it
    WRITES = auto()  # the path, or anything below it
    MAKES_FOLDER = auto()


@dataclass
class PathUses:
    """The paths in a job's scripts, each relative to the project's folder or to a script's.

    Attributes:
        folders: those that contain the scripts.
        leaves_project: a script changes to another folder, or unpacks files whose names it does not mention.
    """

    patterns: dict[Use, set[str]] = field(default_factory=lambda: {use: set() for use in Use})
    folders: set[str] = field(default_factory=set)
    leaves_project: bool = False

    def add(self, paths: Iterable[str], use: Use = Use.READS) -> None:
        """Record the paths that are known to be relative."""
        self.patterns[use].update(filter(None, map(_pattern, filter(is_relative, paths))))

    def inputs(self) -> list[str]:
        """Return the paths that must exist before the scripts start."""
        return [] if self.leaves_project else [path for path in self.patterns[Use.READS] if not self._is_created(path)]

    def _is_created(self, path: str) -> bool:
        if any(f"{folder}/".startswith(f"{path}/") for folder in self.patterns[Use.MAKES_FOLDER]):
            return True
        return any(_overlap(path, written) for written in self.patterns[Use.WRITES])


def is_relative(path: str) -> bool:
    """Return whether a text can only be a relative path, if it is a path at all."""
    return not path.startswith(("/", "~", UNKNOWN)) and "://" not in path


def looks_like_path(text: str) -> bool:
    """Return whether a text is more likely a path than a plain word, such as the name of a table or a subcommand."""
    return "/" in text or "." in text


def _pattern(path: str) -> str:
    pattern = _CLIMBING.sub("", posixpath.normpath(path.replace(UNKNOWN, "*")))
    return pattern if re.search(r"\w", pattern) and "\n" not in pattern else ""


def _overlap(first: str, second: str) -> bool:
    """Return whether two patterns can name the same path, or one of them a folder above the other."""
    names = zip(first.split("/"), second.split("/"), strict=False)
    return all(fnmatchcase(one, other) or fnmatchcase(other, one) for one, other in names)
