"""The paths that scripts use and write, as glob patterns."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from enum import Enum, auto
from fnmatch import fnmatchcase
from typing import Final

from agent.project.project_tree import WILDCARD

UNKNOWN: Final = "\0"  # in a path: a part that is computed at run time
_COMPUTED: Final = re.compile(f"{UNKNOWN}+")
_NOT_UNPACKED: Final = (".py", ".sh", ".bash", ".zip", ".tar", ".tgz", ".tar.gz")
_LETTER: Final = re.compile(r"\w")
_CLIMBING: Final = re.compile(r"^(\.\.(/|$))+")


class Use(Enum):
    """What a script does with a path."""

    READS = auto()  # or passes it to anything that is not known to write it
    SOURCES = auto()  # as well as reading it
    WRITES = auto()  # the path, or anything below it
    ENTERS = auto()  # makes it the working directory
    MAKES_FOLDER = auto()


class Need(Enum):
    """How a script depends on a file's earlier content."""

    OPENS = auto()
    TESTS = auto()  # or touches it, so the file may be missing
    APPENDS = auto()


@dataclass
class PathUses:
    """The paths in a job's scripts, each relative to the project's folder or to a script's.

    Attributes:
        folders: those that contain the scripts.
        programs: the commands that shell scripts run in the project's folder.
        leaves_project: a script has changed to another folder, where a relative path says nothing about the project.
        has_unpacked: a script has created files whose names it does not mention, so any path may be one of them.
        earlier: the paths whose earlier content, or absence, matters to the script that names them first.
    """

    patterns: dict[Use, set[str]] = field(default_factory=lambda: {use: set() for use in Use})
    folders: set[str] = field(default_factory=set)
    programs: set[str] = field(default_factory=set)
    leaves_project: bool = False
    has_unpacked: bool = False
    earlier: set[str] = field(default_factory=set)
    _needs: dict[Need, set[str]] = field(default_factory=lambda: {need: set() for need in Need})
    _replaced: set[str] = field(default_factory=set)

    def add(self, paths: Iterable[str], use: Use = Use.READS) -> None:
        """Record the paths that are known to be relative."""
        if not (self.leaves_project or (self.has_unpacked and use is Use.READS)):
            self.patterns[use].update(_patterns(paths))

    def unpack(self) -> None:
        """Record that a script unpacks files. Its caller may read them, so only scripts and archives remain inputs."""
        if not (self.leaves_project or self.has_unpacked):
            self.has_unpacked = True
            self.patterns[Use.READS] = {path for path in self.patterns[Use.READS] if path.endswith(_NOT_UNPACKED)}

    def need_earlier(self, paths: Iterable[str], need: Need) -> None:
        """Record that a script opens, tests or appends to some files, which it may have replaced before."""
        if not self.leaves_project:
            patterns = _patterns(paths) - self._replaced
            self.earlier |= patterns
            self._needs[need] |= patterns - self._needs[Need.APPENDS]

    def replace(self, paths: Iterable[str], *, is_removal: bool = False) -> None:
        """Record that a script discards the content of some files. One that removes a file only tests it for that."""
        patterns = _patterns(paths)
        self._replaced |= patterns
        if is_removal:
            self.earlier -= patterns

    def inputs(self) -> list[str]:
        """Return the paths that must exist before the scripts start."""
        made, written = _Tree(self.patterns[Use.MAKES_FOLDER]), _Tree(self.patterns[Use.WRITES])
        return [path for path in self.patterns[Use.READS] if not made.contains(path) and not written.overlaps(path)]

    def updated(self) -> set[str]:
        """Return the paths that the scripts write, and whose earlier content they read."""
        return self.earlier & self.patterns[Use.READS] & self.patterns[Use.WRITES]

    def records(self) -> set[str]:
        """Return the paths that look like a record of earlier runs: read before they are written, and optional."""
        return self.updated() & self._needs[Need.OPENS] & (self._needs[Need.TESTS] | self._needs[Need.APPENDS])

    def names(self, path: str) -> bool:
        """Return whether the scripts may read or write a path."""
        return _Tree(self.patterns[Use.READS] | self.patterns[Use.WRITES]).overlaps(path)

    def only_written(self) -> list[str]:
        """Return the paths that the scripts write, and never read."""
        read = _Tree(self.patterns[Use.READS] - self.patterns[Use.ENTERS])
        return sorted(path for path in self.patterns[Use.WRITES] if not read.overlaps(path))


class _Tree:
    """Patterns by their folders, because a generated script has too many to compare each with every other."""

    def __init__(self, patterns: Iterable[str] = ()) -> None:
        self.children: dict[str, _Tree] = {}
        self.wildcards: set[str] = set()  # among the names of the children
        self.ends_pattern = False
        for pattern in patterns:
            node = self
            for name in pattern.split("/"):
                if WILDCARD.search(name):
                    node.wildcards.add(name)
                node = node.children.setdefault(name, _Tree())
            node.ends_pattern = True

    def contains(self, path: str) -> bool:
        """Return whether a path is written exactly like one of the patterns, or like a folder above one."""
        node = self
        for name in path.split("/"):
            if name not in node.children:
                return False
            node = node.children[name]
        return True

    def overlaps(self, pattern: str) -> bool:
        """Return whether a pattern can name the same path as one of these, or a path above or below it."""
        nodes = [self]
        for name in pattern.split("/"):
            nodes = [child for node in nodes for child in node.matching(name)]
            if any(node.ends_pattern for node in nodes):
                return True
        return bool(nodes)

    def matching(self, name: str) -> list[_Tree]:
        if WILDCARD.search(name):
            names = [one for one in self.children if fnmatchcase(one, name) or fnmatchcase(name, one)]
        else:  # it is never used as a pattern, because compiling one is slow
            names = [name, *(one for one in self.wildcards if fnmatchcase(name, one))]
        return [self.children[one] for one in names if one in self.children]


def is_relative(path: str) -> bool:
    """Return whether a text can only be a relative path, if it is a path at all."""
    return not path.startswith(("/", "~", UNKNOWN)) and "://" not in path


def looks_like_path(text: str) -> bool:
    """Return whether a text is more likely a path than a plain word, such as the name of a table or a subcommand."""
    return "/" in text or "." in text


def _patterns(paths: Iterable[str]) -> set[str]:
    return set(filter(None, map(_pattern, filter(is_relative, paths))))


def _pattern(path: str) -> str:
    pattern = _CLIMBING.sub("", posixpath.normpath(_COMPUTED.sub("*", path)))
    return pattern if _LETTER.search(pattern) and "\n" not in pattern else ""
