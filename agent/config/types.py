"""Types of settings: each converts between a value and its text in flags, the environment and files."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path
from typing import Any, Final

from agent.jobspec.quantity import size_bytes
from agent.jobspec.timing import duration
from agent.util import booleans
from executors.local.free_memory import FreeMemory

_UNITS: Final = ("Gi", "Mi", "Ki")


@dataclass(frozen=True, slots=True)
class Kind:
    """The type of a setting.

    Args:
        shape: the expected form, for help and messages.
        read: converts a text to a value. Raises ValueError with a message that names the expected form.
        write: converts a value to a text that `read` accepts.
        types: the TOML types that the file may use for it.
        choices: the allowed words, if there is a fixed set.
    """

    shape: str
    read: Callable[[str], Any] = str
    write: Callable[[Any], str] = str
    types: tuple[type, ...] = (str,)
    choices: tuple[str, ...] = ()


def parts(text: str) -> tuple[str, ...]:
    """Split a text at its commas. Empty parts are left out."""
    return tuple(part.strip() for part in text.split(",") if part.strip())


def pairs(text: str) -> tuple[tuple[str, str], ...]:
    """Parse NAME=VALUE,... into sorted pairs. Raises ValueError, also for a repeated name."""
    found: dict[str, str] = {}
    for part in parts(text):
        name, equals, value = part.partition("=")
        if not (equals and name and value):
            raise ValueError("expected NAME=VALUE, such as gpu=yes")
        if name in found:
            raise ValueError(f"{name} is set more than once")
        found[name] = value
    return tuple(sorted(found.items()))


def one_of(*choices: str) -> Kind:
    """Return the type of a setting with a fixed set of words. `AgentConfig` checks the word."""
    return Kind("|".join(choices), choices=choices)


def text_of(value: object) -> str | None:
    """Return a TOML value as the text of a flag, None if no setting has such a type."""
    match value:
        case bool():
            return "true" if value else "false"
        case str() | int():
            return str(value)
        case list() if all(isinstance(item, str) for item in value):
            return ",".join(value)
        case dict() if all(isinstance(item, str) for item in value.values()):
            return ",".join(f"{name}={item}" for name, item in value.items())
    return None


def _number(text: str) -> int:
    if not text.isdecimal():
        raise ValueError("expected a non-negative integer")
    return int(text)


def _size(text: str) -> int:
    try:
        found = size_bytes(text)
    except ValueError, OverflowError:
        found = None
    if found is None or found <= 0:
        raise ValueError("expected a size, such as 512Mi or 20Gi")
    return found


def _memory(text: str) -> int:
    """Parse a size, 0, or a percentage of the memory of this host or container, which is rounded down to whole Mi."""
    if not text.endswith("%"):
        return 0 if text == "0" else _size(text)
    if not (text[:-1].isdecimal() and 1 <= int(text[:-1]) <= 100):
        raise ValueError("expected a whole percentage from 1% to 100%")
    return FreeMemory().total_bytes() * int(text[:-1]) // 100 // 2**20 * 2**20


def _size_text(value: int) -> str:
    """Return a size in the largest unit that divides it."""
    for power, unit in zip((3, 2, 1), _UNITS, strict=True):
        if value and value % 1024**power == 0:
            return f"{value // 1024**power}{unit}"
    return str(value)


def _time(text: str) -> float:
    found_s = duration.parse(text).total_seconds()
    if found_s <= 0:
        raise ValueError("expected a positive duration, such as 90s, 15m or 30d")
    return found_s


def _pairs_text(value: Mapping[str, str] | tuple[tuple[str, str], ...]) -> str:
    return ",".join(f"{name}={item}" for name, item in dict(value).items())


TEXT: Final = Kind("TEXT")
FILE: Final = Kind("FILE")
DIRECTORY: Final = Kind("DIRECTORY", Path)
ADDRESS: Final = Kind("HOST:PORT")
URL: Final = Kind("URL")
STORE: Final = Kind("FOLDER|URL")
YES: Final = Kind("true|false", booleans.parse, text_of, (bool, str, int))  # type: ignore[arg-type]
NUMBER: Final = Kind("NUMBER", _number, types=(int,))
SIZE: Final = Kind("SIZE", _size, _size_text, (str, int))
MEMORY: Final = Kind("SIZE|PERCENT", _memory, _size_text, (str, int))
TIME: Final = Kind("TIME", _time, lambda value_s: duration.short(timedelta(seconds=value_s)))
LIST: Final = Kind("A,B,...", parts, ",".join, (list, str))
ADDRESSES: Final = Kind("HOST:PORT,...", parts, ",".join, (list, str))
PAIRS: Final = Kind("NAME=VALUE,...", pairs, _pairs_text, (dict, list, str))
