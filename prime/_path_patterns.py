"""The matching of a job's `artifacts` patterns. Scripts load this file on its own, so it imports nothing of prime."""

from __future__ import annotations

import re
from collections.abc import Iterable
from fnmatch import fnmatchcase
from functools import lru_cache

ANY_DEPTH = "**"
NAMED_CLASS = re.compile(r"\[:[a-z]+:\][^/]*\]")  # as in [[:digit:]], which `fnmatch` misreads
_BRACKETS = re.compile(r"\[([!^]?)(\]?[^\]/]*)\]")  # the negation, and the characters


@lru_cache(maxsize=1024)
def for_fnmatch(pattern: str) -> str:
    """Return a shell pattern as `fnmatch` needs it, which knows only `[!a]` and not `[^a]`."""
    return _BRACKETS.sub(lambda found: f"[!{found[2]}]" if found[1] and found[2] else found[0], pattern)


class PathPatterns:
    """Glob patterns, or what is left of them inside a folder. It is false if nothing in that folder can match.

    A pattern that matches a folder also matches everything in it. As in a shell, a wildcard matches no leading dot.
    """

    def __init__(self, rests: Iterable[tuple[str, ...]]) -> None:
        """rests: the parts of each pattern that the path so far has not used up."""
        self._rests = set(rests)
        pending = [*self._rests]
        for rest in pending:  # grows in the loop
            if rest[:1] == (ANY_DEPTH,) and rest[1:] not in self._rests:
                self._rests.add(rest[1:])
                pending.append(rest[1:])

    @classmethod
    def of(cls, patterns: Iterable[str]) -> PathPatterns:
        """Return the matcher for some patterns in their normal form."""
        return cls(tuple(pattern.split("/")) for pattern in patterns)

    def __bool__(self) -> bool:
        """Return whether the path so far, or one below it, can match."""
        return bool(self._rests)

    @property
    def is_complete(self) -> bool:
        """Whether the path so far matches."""
        return () in self._rests

    def enter(self, name: str) -> PathPatterns:
        """Return what is left of the patterns after a file or folder with this name."""
        is_hidden = name.startswith(".")
        rests = []
        for rest in self._rests:
            if not rest or rest[0] == ANY_DEPTH:
                rests += [] if is_hidden else [rest]
            elif (rest[0].startswith(".") or not is_hidden) and fnmatchcase(name, for_fnmatch(rest[0])):
                rests.append(rest[1:])
        return PathPatterns(rests)

    def names(self, name: str) -> bool:
        """Return whether a pattern has this name, without a wildcard, as its next part."""
        return any(rest[:1] == (name,) for rest in self._rests)

    def matches(self, path: str) -> bool:
        """Return whether a relative path matches."""
        patterns = self
        for name in path.split("/"):
            patterns = patterns.enter(name)
        return patterns.is_complete
