"""The problems that files of users can have, and the exceptions that carry them.

    Exception
    ├── SpecError             a document that cannot be used; carries every problem of it, not only the first
    │   └── SecretsNeeded    the only problems are secrets that are missing or have a wrong value
    └── ValueError
        ├── PluginError       a plugin does not have the requested version or image
        ├── ArchiveError      an entry of `files` cannot be packed, or its archive is invalid
        │   └── ArchiveTooLarge
        └── ...               durations, cron expressions and windows: a plain message; the reader adds the place

Readers (`parse_job`, `parse_plugin`, ...) collect `Problem` values and raise nothing.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import asdict, dataclass, replace
from enum import StrEnum
from typing import Any, Final, NamedTuple

from agent.util.text import with_hint

KEY_MAX: Final = 400
MESSAGE_MAX: Final = 4000
_LEFT_OUT: Final = " ... "


class Severity(StrEnum):
    """The severity of a problem: a document with an error is refused, a warning only informs."""

    ERROR = "error"
    WARNING = "warning"


class Position(NamedTuple):
    """A place in a text. Line and column count from 1, columns in characters."""

    file: str
    line: int
    column: int


class Code(StrEnum):
    """The kinds of problems that other code reacts to."""

    OTHER = ""
    CHANGED_VALUE = "changed_value"  # a value would not arrive in a command as it is; the message never quotes it
    CURLY_QUOTES = "curly_quotes"  # a value is enclosed in them
    NO_OUTPUT = "no_output"  # a template reads an output that an earlier instance has not written
    NOT_EXPANDED = "not_expanded"  # a value has `${NAME}`
    NO_SECRET = "no_secret"  # noqa: S105  a text reads a secret that does not exist
    NO_PARAM = "no_param"  # a run lacks a required param
    TAG_OR_ALIAS = "tag_or_alias"  # the message quotes a YAML tag or alias, which may be an unquoted password


@dataclass(frozen=True, slots=True)
class Problem:
    """One problem: its place, and what to do about it.

    `key` is the path of the key, such as `behavior.retry.count` or `hooks[1].name`; it is empty for the whole text. A
    long key or message loses its middle, because both may repeat the user's text, and a text can have many problems.
    `hint` says what to do. It is appended to `message`, and a terminal shows it on its own line.

    `check` is the name that silences a warning in `allow` (`check_names.py`). With `only_warns`, that check does not
    reject the job, because Optimus accepts it or a project's own plugin may make sense of it.
    """

    file: str
    line: int
    column: int
    key: str
    message: str
    severity: Severity = Severity.ERROR
    code: Code = Code.OTHER
    name: str = ""  # of the missing secret or param
    hint: str = ""
    check: str = ""
    only_warns: bool = False

    def __post_init__(self) -> None:
        object.__setattr__(self, "message", with_hint(self.message, self.hint))
        for name, most in (("key", KEY_MAX), ("message", MESSAGE_MAX)):
            if len(text := getattr(self, name)) > most:
                half = most // 2 - len(_LEFT_OUT)
                object.__setattr__(self, name, f"{text[:half]}{_LEFT_OUT}{text[-half:]}")

    def as_dict(self) -> dict[str, Any]:
        """Return the fields for a JSON document, which has `check` only if it is set."""
        fields = asdict(self)
        del fields["only_warns"]
        return {name: value for name, value in fields.items() if value or name != "check"}

    def __str__(self) -> str:
        key = f"{self.key}: " if self.key else ""
        return f"{self.file}:{self.line}:{self.column}: {key}{self.message}"


class SpecError(Exception):
    """A document that cannot be used. `problems` has all its problems in text order, with warnings."""

    def __init__(self, problems: Iterable[Problem]) -> None:
        self.problems = tuple(problems)
        super().__init__("\n".join(str(problem) for problem in self.problems if problem.severity is Severity.ERROR))


class SecretsNeeded(SpecError):
    """Secrets must be set first: they are missing, or have a wrong value."""


class ArchiveError(ValueError):
    """An entry of `files` cannot be packed, or its archive is invalid."""


class ArchiveTooLarge(ArchiveError):
    """An entry of `files` is beyond a limit."""


class PluginError(ValueError):
    """A plugin does not have what was requested. The message lists what it has."""


def in_text_order(problems: Iterable[Problem], file: str) -> list[Problem]:
    """Sort problems: those of one file first, from its top to its end, then the others in their order."""
    return sorted(
        problems, key=lambda problem: (0, problem.line, problem.column) if problem.file == file else (1, 0, 0)
    )


def errors_first(problems: Iterable[Problem]) -> list[Problem]:
    """Sort problems so that a list which is cut short keeps its errors."""
    return sorted(problems, key=lambda problem: problem.severity is Severity.WARNING)


def as_forecast(problem: Problem) -> Problem:
    """Turn an error that only an apply raises into a warning for `job validate` or `job plan`. A warning stays."""
    if problem.severity is Severity.WARNING:
        return problem
    message = f"`prime job apply` would reject this: {problem.message}"
    return replace(problem, message=message, severity=Severity.WARNING)


def has_errors(problems: Iterable[Problem]) -> bool:
    """Return whether at least one of the problems is an error."""
    return any(problem.severity is Severity.ERROR for problem in problems)
