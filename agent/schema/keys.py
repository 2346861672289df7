"""The keys of each kind of file.

Their paths, values and defaults are what the parsers ask their reader for. Their descriptions are in `KIND.toml` beside
this file, in Markdown, under the program that defines the key. Links there start at docs/reference.
"""

from __future__ import annotations

import tomllib
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from datetime import timedelta
from enum import StrEnum
from functools import cache
from importlib.resources import files
from typing import Any, Final, TypeVar

from agent.jobspec.errors import Code, Position, Severity
from agent.jobspec.files import asset_parsers, job, plugin, project
from agent.jobspec.files.node_reader import Reader, Reading
from agent.jobspec.timing import duration
from agent.jobspec.yaml_document import MappingNode, Node
from agent.project import access_file, environments
from agent.testing import case_reader
from agent.util.booleans import FALSE_WORDS, TRUE_WORDS

D = TypeVar("D")
E = TypeVar("E", bound=StrEnum)
Schema = dict[str, Any]

NAME: Final = "NAME"  # in a path: any name that the user chooses
# A key without a value counts as absent, and a text needs no quotes, whatever it looks like.
TEXT: Final[Schema] = {"type": ["string", "number", "boolean", "null"]}
TEXTS: Final[Schema] = {"type": ["array", "null"], "items": TEXT}
TEXT_OR_TEXTS: Final[Schema] = {**TEXTS, "type": ["array", *TEXT["type"]]}
TEXTS_BY_NAME: Final[Schema] = {"type": ["object", "null"], "additionalProperties": TEXT}
_WORDS: Final = "|".join(
    "".join(f"[{letter}{letter.upper()}]" for letter in word) for word in (*TRUE_WORDS, *FALSE_WORDS)
)
_BOOLEAN: Final[Schema] = {
    "type": ["boolean", "string", "integer", "null"],
    "pattern": f"^({_WORDS})$",
    "minimum": 0,
    "maximum": 1,
}
_INTEGER: Final[Schema] = {"type": ["integer", "string", "null"], "pattern": r"^[+-]?(0|[1-9][0-9]*)$"}
_DURATION: Final[Schema] = {
    "type": ["string", "integer", "null"],
    "pattern": r"^[+-]?(0|([Pp][Tt]?)?([0-9.]+ *[nuµμmshdwNUMSHDW][A-Za-z]*,? *)+)$",
    "maximum": 0,
    "patternErrorMessage": "expected a duration such as 90s, 1h30m or 3d",
}
_NOWHERE: Final = Position("", 1, 1)
_IMPLIED: Final = frozenset({"dependencies[].type"})  # what is left out follows from the keys beside it
_LARGEST: Final = 2**31 - 1


@dataclass(frozen=True, slots=True)
class Key:
    """What is asked for under a path, such as `hooks[].name`.

    Attributes:
        value: its kind, in Markdown.
        schema: the same for JSON Schema. It is empty if the parser looks at the value itself.
        default: as it is written, "" if there is none.
    """

    value: str
    schema: Mapping[str, Any] = field(default_factory=dict)
    default: str = ""
    needed: bool = False


@dataclass(frozen=True, slots=True)
class Description:
    """The meaning of a key, and the program that defines it: `Optimus` or `prime`."""

    text: str
    of: str


class _Asked(Reader):
    """Answers as an empty mapping does, with whatever it may hold, and notes what is asked for.

    absent: keys that it claims not to have, for parsers that choose between two forms.
    """

    __slots__ = ("absent", "found", "where")

    def __init__(self, found: dict[str, Key], where: str = "", absent: tuple[str, ...] = ()) -> None:
        super().__init__(MappingNode({}, _NOWHERE), _NOWHERE, Reading())
        self.found = found
        self.where = where
        self.absent = absent

    def _note(self, key: str, value: str, schema: Schema, default: object = None) -> None:
        shown = str(default).lower() if isinstance(default, bool) else "" if default is None else str(default)
        path = f"{self.where}{key}"
        if path not in self.found or not self.found[path].schema:
            self.found[path] = Key(value, schema, "" if path in _IMPLIED else shown)

    def has(self, key: str) -> bool:
        return key not in self.absent

    def find(self, key: str) -> Node | None:
        self._note(key, "anything", {})
        return None

    def problem(
        self, key: str, message: str, severity: Severity = Severity.ERROR, code: Code = Code.OTHER, *, hint: str = ""
    ) -> None:
        """Ignore it."""

    def close(self, moved: object = None, hints: object = None, keywords: object = None) -> None:
        """Report nothing."""

    def string(self, key: str, default: D, **_checks: Any) -> str | D:
        self._note(key, "string", TEXT, default)
        return default

    def required(self, key: str, _expected: str, **_checks: Any) -> str:  # type: ignore[override]
        self._note(key, "string", TEXT)
        self.found[self.where + key] = replace(self.found[self.where + key], needed=True)
        return ""

    def boolean(self, key: str, default: bool) -> bool:  # noqa: FBT001
        self._note(key, "true or false", _BOOLEAN, default)
        return default

    def integer(self, key: str, default: D, *, minimum: int = 0, maximum: int = _LARGEST) -> int | D:
        usable = isinstance(default, int) and default >= minimum  # else it only stands for a missing value
        schema = {**_INTEGER, "minimum": minimum, "maximum": maximum}
        self._note(
            key,
            "number" if maximum in (minimum, _LARGEST) else f"{minimum} to {maximum}",
            schema,
            default if usable else None,
        )
        return default

    def duration(self, key: str, default: D, **_checks: Any) -> float | D:
        shown = duration.short(timedelta(seconds=default)) if isinstance(default, float) else ""
        self._note(key, "duration", _DURATION, shown)
        return default

    def choice(self, key: str, kind: type[E], default: D) -> E | D:
        words = [member.value for member in kind]
        self._note(key, " ".join(f"`{word}`" for word in words), {"enum": [*words, None]}, default)
        return default

    def strings(self, key: str) -> tuple[str, ...]:
        self._note(key, "list of strings", TEXTS)
        return ()

    def texts(self, key: str) -> str | tuple[str, ...]:
        self._note(key, "string, or list of strings", TEXT_OR_TEXTS)
        return ""

    def string_map(self, key: str, **_options: Any) -> dict[str, str]:
        self._note(key, "mapping of strings", TEXTS_BY_NAME)
        return {}

    def nodes(self, key: str) -> list[Node]:
        self._note(key, "number, or list", {**_INTEGER, "type": ["array", *_INTEGER["type"]], "items": _INTEGER})
        return []

    def child(self, key: str) -> _Asked:
        return _Asked(self.found, f"{self.where}{key}.")

    def children(self, key: str, hint: str = "") -> list[Reader]:  # noqa: ARG002
        return [_Asked(self.found, f"{self.where}{key}[].")]

    def named(self, key: str) -> list[tuple[str, Reader]]:
        return [(NAME, _Asked(self.found, f"{self.where}{key}.{NAME}."))]


def _job(found: dict[str, Key]) -> None:
    for absent in (("steps",), ()):  # the two forms
        job.read_job(_Asked(found, absent=absent))
    found["window"] = Key("keys")  # a job with a task only gets a warning for it
    found["schedule.interval"] = Key("string, or list", {"type": TEXT_OR_TEXTS["type"]})
    found["schedule.interval[].cron"] = Key("string", TEXT, needed=True)
    found["schedule.interval[].params"] = Key("mapping", {"type": ["object", "null"]})
    del found["steps"]  # the parser looks at its form, but it only holds other keys


def _plugin(found: dict[str, Key]) -> None:
    for absent in (("plugin_versions",), ()):  # the two forms
        plugin.read_plugin(_Asked(found, absent=absent))
    parser = f"{asset_parsers.KEY}.{NAME}[]."
    asset_parsers.read_parser(_Asked(found, parser), "bq")
    found[f"{parser}resource_urn_template"] = Key("string", TEXT)  # its default depends on the dialect


def _test(found: dict[str, Key]) -> None:
    case_reader.read_version(_Asked(found))
    reader = case_reader.CaseReader(_Asked(found, "tests[]."), "", (), "", Reading())
    reader.case("", lambda _job: True)
    reader.result(_Asked(found, f"tests[].given.{NAME}."))
    for path in ("with.secrets", f"given.{NAME}"):
        _Asked(found, "tests[].").find(path)


def _environments(found: dict[str, Key]) -> None:
    environments.read_environment(NAME, _Asked(found, f"{NAME}."))
    _Asked(found, f"{NAME}.").find("secrets")


_READERS: Final[Mapping[str, Callable[[dict[str, Key]], object]]] = {
    "job": _job,
    "project": lambda found: project.read_project(_Asked(found)),
    "presets": lambda found: project.read_presets(_Asked(found)),
    "plugin": _plugin,
    "test": _test,
    "environments": _environments,
    "access": lambda found: access_file.read_access(_Asked(found)),
}
KINDS: Final = tuple(_READERS)


@cache
def keys_of(kind: str) -> Mapping[str, Key]:
    """Return the keys of a kind of file by their paths, in the order in which they are read."""
    found: dict[str, Key] = {}
    _READERS[kind](found)
    return found


@cache
def descriptions_of(kind: str) -> Mapping[str, Description]:
    """Return the descriptions of the keys by their paths, also of those that only hold other keys."""
    sections = tomllib.loads(files(__package__).joinpath(f"{kind}.toml").read_text(encoding="utf-8"))
    return {path: Description(text, of) for of, texts in sections.items() for path, text in texts.items()}
