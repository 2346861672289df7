"""A mutant: one change in one file."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parents[2]


class PatchError(Exception):
    """A patch does not match its file, because the source has changed. Change the patch too."""


@dataclass(frozen=True, slots=True)
class Mutant:
    """source[start:end] of a module of `consensus` becomes `text`. name: unique, and the same while the code is.

    operator: the kind of change; "listed" for a patch.
    """

    name: str
    module: str
    operator: str
    start: int
    end: int
    text: str

    @property
    def path(self) -> Path:
        """The path of its file, relative to the project."""
        return path_of(self.module)

    def applied(self, source: str) -> str:
        """Return the mutated source."""
        return source[: self.start] + self.text + source[self.end :]


def path_of(module: str) -> Path:
    """Return the path of a module of `consensus`, relative to the project."""
    core = Path("consensus") / f"{module}.py"
    return core if (ROOT / core).exists() else Path("consensus", "disk", core.name)


def source_of(module: str, root: Path = ROOT) -> str:
    """Return the source of a module of `consensus`."""
    return (root / path_of(module)).read_text()


@dataclass(frozen=True, slots=True)
class Patch:
    """A listed bug: `old`, which `module` has exactly once, becomes `new`. why: the effect."""

    name: str
    module: str
    old: str
    new: str
    why: str

    def mutant(self, source: str) -> Mutant:
        """Return the mutant. Raises PatchError unless `source` has `old` exactly once."""
        if (found := source.count(self.old)) != 1:
            raise PatchError(
                f"{self.name}: {path_of(self.module)} has the text to replace {found} times, expected once"
            )
        start = source.index(self.old)
        return Mutant(self.name, self.module, "listed", start, start + len(self.old), self.new)
