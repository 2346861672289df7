"""The keys of `job.yaml` and `optimus.yaml`, for docs/reference/job.md and docs/reference/project.md.

They are what `agent.jobspec` asks its reader for, with the defaults that it gives there. Whose a key is and its meaning
stand in the document itself, in the last two columns, and stay there; of a new key they are empty.
"""

from __future__ import annotations

import itertools
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import timedelta
from enum import StrEnum
from typing import Final, TypeVar

from agent.jobspec.errors import Position, Severity
from agent.jobspec.files import job, project
from agent.jobspec.files.node_reader import Reader, Reading
from agent.jobspec.timing import duration
from agent.jobspec.yaml_document import MappingNode, Node

D = TypeVar("D")
E = TypeVar("E", bound=StrEnum)

_NOWHERE: Final = Position("", 1, 1)
_ROW: Final = re.compile(r"^\| `(?P<key>[^`]+)` \|[^|]*\|[^|]*\|(?P<told>.*)\|$", re.MULTILINE)
_HEAD: Final = "| key | value | default | of | what it is |\n|---|---|---|---|---|"
_UNTOLD: Final = "  |  "
_IMPLIED: Final = frozenset({"dependencies[].type"})  # what is left out follows from the keys beside it


@dataclass(frozen=True, slots=True)
class Key:
    """What is asked for under a path, such as `hooks[].name`. value: which kind; default: in Markdown."""

    value: str
    default: str = ""


class _Asked(Reader):
    """Answers as an empty mapping does, with whatever it may hold, and notes what is asked for."""

    __slots__ = ("found", "where")

    def __init__(self, found: dict[str, Key], where: str = "") -> None:
        super().__init__(MappingNode({}, _NOWHERE), _NOWHERE, Reading())
        self.found = found
        self.where = where

    def _note(self, key: str, value: str, default: object = None) -> None:
        shown = str(default).lower() if isinstance(default, bool) else "" if default is None else str(default)
        path = f"{self.where}{key}"
        self.found.setdefault(path, Key(value, f"`{shown}`" if shown and path not in _IMPLIED else ""))

    def has(self, key: str) -> bool:
        return True

    def find(self, key: str) -> Node | None:
        self._note(key, "anything")
        return None

    def problem(self, key: str, message: str, severity: Severity = Severity.ERROR) -> None:
        pass

    def string(self, key: str, default: D, *, pattern: re.Pattern[str] | None = None, expected: str = "") -> str | D:
        self._note(key, "text", default)
        return default

    def required(self, key: str, expected: str, *, pattern: re.Pattern[str] | None = None) -> str:
        self.found.setdefault(f"{self.where}{key}", Key("text", "needed"))
        return ""

    def boolean(self, key: str, default: bool) -> bool:
        self._note(key, "true or false", default)
        return default

    def integer(self, key: str, default: D, *, minimum: int = 0, maximum: int = 2**31 - 1) -> int | D:
        usable = isinstance(default, int) and default >= minimum  # else it only stands for what was to be said
        self._note(key, "number" if maximum == 2**31 - 1 else f"{minimum} to {maximum}", default if usable else None)
        return default

    def duration(self, key: str, default: D, *, allow_zero: bool = False) -> float | D:
        shown = duration.format(timedelta(seconds=default)) if isinstance(default, float) else ""
        self._note(key, "duration", re.sub("(?<=[hm])0[ms]", "", shown))
        return default

    def choice(self, key: str, kind: type[E], default: D) -> E | D:
        self._note(key, " ".join(f"`{member.value}`" for member in kind), default)
        return default

    def strings(self, key: str) -> tuple[str, ...]:
        self._note(key, "list of texts")
        return ()

    def texts(self, key: str) -> str | tuple[str, ...]:
        self._note(key, "text, or list of texts")
        return ""

    def string_map(self, key: str) -> dict[str, str]:
        self._note(key, "texts by name")
        return {}

    def nodes(self, key: str) -> list[Node]:
        self._note(key, "number, or list")
        return []

    def child(self, key: str) -> _Asked:
        return _Asked(self.found, f"{self.where}{key}.")

    def children(self, key: str) -> list[Reader]:
        return [_Asked(self.found, f"{self.where}{key}[].")]

    def named(self, key: str) -> list[tuple[str, Reader]]:
        return [("NAME", _Asked(self.found, f"{self.where}{key}.NAME."))]

    def close(self, moved: object = None) -> None:
        pass


def _known(read: Callable[[Reader], object]) -> dict[str, Key]:
    """All that is asked for, in that order."""
    found: dict[str, Key] = {}
    read(_Asked(found))
    return found


JOB: Final = _known(job._job)
PROJECT: Final = _known(project._project)


def of_job(now: str) -> str:
    """A table for each part of a job. now: has the last two columns."""
    return "\n".join(_tables(JOB, now))


def of_project(now: str) -> str:
    """The same of a project."""
    return "\n".join(_tables(PROJECT, now))


def _tables(found: dict[str, Key], now: str) -> Iterator[str]:
    told = {row["key"]: row["told"] for row in _ROW.finditer(now)}
    alone = {key: one for key, one in found.items() if "." not in key}
    yield f"## At the top\n\n{_HEAD}"
    yield from (_row(key, one, told) for key, one in alone.items())
    inner = [key for key in found if key not in alone]
    parts = list(dict.fromkeys(map(_part, inner)))
    for part, names in itertools.groupby(sorted(inner, key=lambda key: parts.index(_part(key))), key=_part):
        yield f"\n## {part}\n\n{_HEAD}"
        yield from (_row(key, found[key], told) for key in names)


def _part(key: str) -> str:
    return key.partition(".")[0]


def _row(key: str, one: Key, told: dict[str, str]) -> str:
    return f"| `{key}` | {one.value} | {one.default} |{told.get(key, _UNTOLD)}|"
