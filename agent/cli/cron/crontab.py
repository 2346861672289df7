"""Splits a crontab into its entries, each with the comments above it and the variables that apply to it."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from agent.cli.cron.errors import CannotImport
from agent.util.encoding import NotUtf8, utf8_text

BYTES_MAX: Final = 1 << 20
LINES_MAX: Final = 1000  # without comments and blank lines
_MOVED: Final = "# moved to prime as "
_MOVED_LINE: Final = re.compile(rf"{_MOVED}(?P<project>[\w-]+)/(?P<job>[\w-]+): \s*(?P<text>\S.*)")
_LINE: Final = re.compile(r"[^\n]*\n|[^\n]+")
_VARIABLE: Final = re.compile(
    r"""(?P<name>[A-Za-z_][A-Za-z0-9_]*)[ \t]*=[ \t]*"""
    r"""(?:"(?P<double>[^"]*)"|'(?P<single>[^']*)'|(?P<bare>[^"' \t].*)?)"""
)
_LIKE_VARIABLE: Final = re.compile(r"(?:export\s+)?[^\s=]+\s*=")
_TEMPLATE_START: Final = "# Edit this file to introduce tasks"  # the comment that `crontab -e` puts in a new crontab
_COLUMN_NAMES: Final = re.compile(r"#\s*m\s+h\s+dom\s+mon\s+dow\b")


@dataclass(frozen=True, slots=True)
class Entry:
    """A line that is neither blank, a comment nor a variable.

    Attributes:
        number: its line number, from 1.
        comments: the comment lines since the previous entry.
        variables: those that the crontab has set so far.
        unreadable_variable: the number of this or an earlier line that sets a variable in an unknown way, or 0.
    """

    number: int
    text: str
    comments: tuple[str, ...]
    variables: Mapping[str, str]
    unreadable_variable: int


@dataclass(frozen=True, slots=True)
class MovedLine:
    """A line that an import commented out, and the job that replaced it."""

    project: str
    job: str
    text: str


@dataclass(frozen=True, slots=True)
class Crontab:
    """A crontab. lines: with their line endings."""

    lines: tuple[str, ...]
    entries: tuple[Entry, ...]

    @property
    def has_carriage_returns(self) -> bool:
        """Whether the file was saved with Windows line endings."""
        return any(line.endswith("\r\n") for line in self.lines)

    @property
    def earlier_projects(self) -> set[str]:
        """The projects that earlier imports moved lines to."""
        return {line.removeprefix(_MOVED).partition("/")[0] for line in self.lines if line.startswith(_MOVED)}

    @property
    def moved_lines(self) -> list[MovedLine]:
        """The lines that earlier imports moved."""
        return [MovedLine(**found.groupdict()) for found in map(_MOVED_LINE.match, self.lines) if found]

    def without(self, jobs: Mapping[int, str]) -> bytes:
        """Return the crontab with some lines commented out. jobs: `PROJECT/JOB` by line number."""
        lines = (f"{_MOVED}{jobs[n]}: {line}" if n in jobs else line for n, line in enumerate(self.lines, start=1))
        text = "".join(lines).removesuffix("\n") + "\n"  # `crontab` rejects a file without the last newline
        return text.encode()


def read_crontab(data: bytes) -> Crontab:
    """Parse a crontab. Raises CannotImport."""
    lines = tuple(_LINE.findall(_decode(data)))
    texts = [line.rstrip("\r\n").lstrip(" \t") for line in lines]
    if sum(bool(text) and not text.startswith("#") for text in texts) > LINES_MAX:
        raise CannotImport(f"it has more than {LINES_MAX} commands and variables", "import it in parts")

    entries = []
    comments: list[str] = []
    variables: dict[str, str] = {}
    unreadable_variable = 0
    for number, text in enumerate(texts, start=1):
        if not text.strip() or text.startswith(_MOVED):
            continue
        if _COLUMN_NAMES.match(text):
            if comments and comments[0].startswith(_TEMPLATE_START):
                comments.clear()
        elif text.startswith("#"):
            comments.append(text.rstrip())
        elif variable := _VARIABLE.fullmatch(text.rstrip(" \t")):
            variables[variable["name"]] = variable["double"] or variable["single"] or variable["bare"] or ""
        else:
            if _LIKE_VARIABLE.match(text):
                unreadable_variable = number
            entries.append(Entry(number, text, tuple(comments), dict(variables), unreadable_variable))
            comments.clear()
    return Crontab(lines, tuple(entries))


def _decode(data: bytes) -> str:
    """Return a crontab's text. Raises CannotImport."""
    if len(data) > BYTES_MAX:
        raise CannotImport("it is larger than 1 MiB", "check that the file is a crontab")
    try:
        text = utf8_text(data)
    except NotUtf8:
        raise CannotImport("it is not UTF-8", "save the crontab as UTF-8") from None
    return text if "\n" in text else text.replace("\r", "\n")
