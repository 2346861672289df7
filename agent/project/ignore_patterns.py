"""The patterns of `.gitignore` and `.primeignore` files, which pathspec matches."""

from __future__ import annotations

import re
from collections.abc import Iterable
from fnmatch import fnmatchcase
from typing import Final

from agent.jobspec.errors import ArchiveError
from prime._path_patterns import NAMED_CLASS

PATTERNS_MAX: Final = 10_000  # in one file: each is tried on every path (P12)
STARS_MAX: Final = 6  # in one pattern, where `**` counts as one: each multiplies the time of a match
# see `_exact`
_FOLDER: Final = "/\0d"
_FILE: Final = "/\0f"
_EITHER: Final = "/\0?"
_PATTERN: Final = re.compile(r"(!?)((?:\\.|[^\\])*?)(/?) *")


class IgnoreFile:
    """The patterns of one file. lists_all: its only pattern is `*`."""

    def __init__(self, folder: str, text: str, name: str, *, skips_invalid: bool = False) -> None:
        """Raise ArchiveError if a pattern is invalid, or if matching could take very long.

        Args:
            folder: the path at which its patterns start.
            text: its content.
            name: what messages call it.
            skips_invalid: an invalid pattern matches nothing, as in Git.
        """
        from pathspec import GitIgnoreSpec

        lines = [line for line in text.splitlines() if line.strip() and not line.startswith("#")]
        _check_effort(lines, name)
        valid: list[GitIgnoreSpec] = []
        for line in lines:
            try:
                valid.append(GitIgnoreSpec.from_lines([_exact(line)]))
            except (ValueError, re.error) as error:
                if not skips_invalid:
                    raise ArchiveError(f"{name} has an invalid pattern; check its brackets and backslashes") from error
        self.lists_all = lines == ["*"]
        self._prefix = f"{folder.rstrip('/')}/"
        self._spec = GitIgnoreSpec([pattern for spec in valid for pattern in spec.patterns])
        self._included = [line[1:].strip().strip("/").split("/") for line in lines if line.startswith("!")]

    def lists(self, path: str, *, folder: bool) -> bool | None:
        """Return whether a path is ignored (True) or included with `!` (False). None: no pattern matches it."""
        return self._spec.check_file(path.removeprefix(self._prefix) + (_FOLDER if folder else _FILE)).include

    def includes_below(self, folder: str) -> bool:
        """Return whether a `!` pattern names a path inside a folder, as `!data/a.csv` does for `data`."""
        names = folder.removeprefix(self._prefix).split("/")
        return any(_leads_through(pattern, names) for pattern in self._included)


def verdict(files: Iterable[IgnoreFile], path: str, *, folder: bool) -> bool | None:
    """Return `lists` of the first file that has a matching pattern."""
    return next((listed for file in files if (listed := file.lists(path, folder=folder)) is not None), None)


def _leads_through(pattern: list[str], names: list[str]) -> bool:
    for depth, (part, name) in enumerate(zip(pattern, names, strict=False)):
        if part == "**":
            return depth > 0
        if not fnmatchcase(name, part):
            return False
    return len(pattern) > len(names)


def _check_effort(patterns: list[str], name: str) -> None:
    if len(patterns) > PATTERNS_MAX:
        what = f"expected at most {PATTERNS_MAX} patterns, got {len(patterns)}"
        raise ArchiveError(f"{name}: {what}; list folders instead of their files")
    for pattern in patterns:
        if len(re.findall(r"\*+", pattern)) > STARS_MAX:
            raise ArchiveError(f"{name}: {pattern!r} has more than {STARS_MAX} wildcards; simplify it")
        if NAMED_CLASS.search(pattern):
            problem = f"{pattern!r} uses a class such as [:digit:], which is not supported"
            raise ArchiveError(f"{name}: {problem}; list the characters, as in [0-9]")


def _exact(line: str) -> str:
    """Return a line as a pattern that matches a path only if a mark of its kind is appended.

    git matches each pattern against a path alone, and never enters an ignored folder. pathspec also matches everything
    below a match, so that `!lib` would bring back `lib/target` and `lib/a.log`. With the mark it cannot.
    """
    found = _PATTERN.fullmatch(line)
    if found is None or not found[2]:
        return ""
    negation, pattern, slash = found.groups()
    pattern = f"{pattern}/*" if pattern.endswith("/**") else pattern if "/" in pattern else f"**/{pattern}"
    return f"{negation}{pattern}{_FOLDER if slash else _EITHER}"
