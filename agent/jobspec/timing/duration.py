"""Durations as people write them: `15m`, `1h 30m`, `3 days`, `P3D` (docs/reference/formats.md).

Stored jobs use only the syntax of Go's `time.ParseDuration`, which agents of every release read. The output is that of
`Duration.String` (https://pkg.go.dev/time#ParseDuration).
"""

from __future__ import annotations

import re
from datetime import timedelta
from fractions import Fraction
from typing import Final, NamedTuple

_UNIT_NS: Final = {
    "ns": 1,
    "us": 1_000,
    "ms": 1_000_000,
    "s": 1_000_000_000,
    "m": 60_000_000_000,
    "h": 3_600_000_000_000,
    "d": 86_400_000_000_000,
    "w": 604_800_000_000_000,
}
_OTHER_NAMES: Final = {
    "us": ("\N{MICRO SIGN}s", "\N{GREEK SMALL LETTER MU}s"),
    "ms": ("millisecond", "milliseconds"),
    "s": ("sec", "secs", "second", "seconds"),
    "m": ("min", "mins", "minute", "minutes"),
    "h": ("hr", "hrs", "hour", "hours"),
    "d": ("day", "days"),
    "w": ("week", "weeks"),
    "M": ("mo", "month", "months"),
    "y": ("y", "year", "years"),
}
_UNITS: Final = {unit: unit for unit in _UNIT_NS} | {
    name: unit for unit, names in _OTHER_NAMES.items() for name in names
}
_GO_MAX: Final = timedelta(microseconds=(2**63 - 1) // 1_000)  # 64 bits of nanoseconds: a little over 292 years
_TEXT_MAX: Final = 128  # characters; nothing sensible is longer, and int() takes quadratic time
_NUMBER: Final = r"(?:[0-9]+(?:\.[0-9]*)?|\.[0-9]+)"
_PART: Final = re.compile(rf"({_NUMBER})? *([^0-9., ]+)(?:,? +(?=.))?")
_ISO: Final = re.compile(rf"P(?P<days>(?:{_NUMBER}[YMWD])*)(?:T(?P<clock>(?:{_NUMBER}[HMS])+))?", re.IGNORECASE)
_GO: Final = re.compile(rf"[+-]?(0|({_NUMBER}(ns|us|\N{{MICRO SIGN}}s|\N{{GREEK SMALL LETTER MU}}s|ms|s|m|h))+)")
_EXPECTED: Final = 'a number with a unit (ms, s, m, h, d, w), such as "15m", "1h30m" or "3d"'


class Part(NamedTuple):
    """A number with its unit: ns, us, ms, s, m, h, d, w, M (months) or y. The number has no sign."""

    number: Fraction
    unit: str


def parse(text: str, *, longest: timedelta = _GO_MAX) -> timedelta:
    """Parse a duration, truncated towards zero to microseconds. A day has 24 hours.

    Raises:
        ValueError: the text is not a duration, has months or years, or exceeds `longest`. The message names the text
            and what is expected.
    """
    parts = parts_of(text)
    if any(part.unit not in _UNIT_NS for part in parts):
        cure = 'expected days, such as "30d"; minutes are "m", in lower case'
        raise ValueError(f'duration "{text}" has months or years, which vary in length: {cure}')
    micros = sum(int(part.number * _UNIT_NS[part.unit]) for part in parts) // 1_000
    if micros > longest // timedelta(microseconds=1):
        raise ValueError(f'duration "{text}" is out of range: expected less than {longest.days // 365} years')
    return timedelta(microseconds=-micros if text.startswith("-") else micros)


def parse_go(text: str) -> timedelta:
    """Parse a duration as `parse` does, but only in Go's syntax. Raises ValueError."""
    if not is_go(text):
        raise ValueError(f'expected a Go-style duration, such as "1h30m", got "{text[:_TEXT_MAX]}"')
    return parse(text)


def is_go(text: str) -> bool:
    """Return whether a text has Go's syntax."""
    return _GO.fullmatch(text) is not None


def normalised(text: str) -> str:
    """Return a duration as jobs store it: unchanged if it has Go's syntax, else converted. Raises ValueError."""
    span = parse(text)
    return text if is_go(text) else short(span)


def parts_of(text: str) -> list[Part]:
    """Split a duration into its parts, ignoring its sign. `0` has none. Raises ValueError."""
    if len(text) > _TEXT_MAX:
        raise ValueError(f'duration "{text[:32]}..." has {len(text)} characters: expected {_EXPECTED}')
    body = text[1:] if text[:1] in {"-", "+"} else text
    if body == "0":
        return []
    if iso := _ISO.fullmatch(body):  # its M means months before the T, and minutes after it
        body = iso["days"].upper() + (iso["clock"] or "").lower()
    if not body:
        raise ValueError(f'duration "{text}" is empty: expected {_EXPECTED}')
    parts = []
    while body:
        found = _PART.match(body)
        if found is None:
            raise ValueError(f'duration "{text}" has a number without a unit: expected {_EXPECTED}')
        number, name = found.groups()
        unit = "M" if name == "M" else _UNITS.get(name.lower())
        if unit is None or number is None:
            fault = f'unknown unit "{name}"' if unit is None else f'no number before "{name}"'
            raise ValueError(f'duration "{text}" has {fault}: expected {_EXPECTED}')
        parts.append(Part(Fraction(number), unit))
        body = body[found.end() :]
    return parts


def short(span: timedelta) -> str:
    """Return a duration as `format` does, without zero minutes and seconds at the end: `720h`, `1h30m`."""
    return re.sub("(?<=h)0m0s$|(?<=m)0s$", "", format(span))


def format(td: timedelta) -> str:  # noqa: A001 - read as `duration.format(td)`, the counterpart of `duration.parse`
    """Return a duration in the form of Go's `Duration.String`: `1h30m0s`, `1.5s`, `250ms`, `0s`.

    `parse` reads the text back as the same duration, as long as it is within Go's 292 years.
    """
    micros = td // timedelta(microseconds=1)
    sign, micros = ("-", -micros) if micros < 0 else ("", micros)
    if micros == 0:
        return "0s"
    if micros < 1_000:
        return f"{sign}{micros}\N{MICRO SIGN}s"
    if micros < 1_000_000:
        return f"{sign}{_decimal(micros, 3)}ms"
    minutes, micros = divmod(micros, 60_000_000)
    hours, minutes = divmod(minutes, 60)
    head = f"{hours}h{minutes}m" if hours else f"{minutes}m" if minutes else ""
    return f"{sign}{head}{_decimal(micros, 6)}s"


def _decimal(value: int, places: int) -> str:
    """Return `value` / 10^`places` without trailing zeros."""
    whole, rest = divmod(value, 10**places)
    return f"{whole}.{rest:0{places}d}".rstrip("0") if rest else str(whole)
