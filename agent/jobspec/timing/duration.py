"""Durations in Go's syntax: `15m`, `1h30m`, `1.5s`, `-24h`, `0`.

Job specs use them for retries, time-outs, windows and `@every`. The syntax is that of Go's `time.ParseDuration`, the
output that of `Duration.String` (https://pkg.go.dev/time#ParseDuration).
"""

from __future__ import annotations

import re
from datetime import timedelta

_UNIT_NS = {
    "ns": 1,
    "us": 1_000,
    "\N{MICRO SIGN}s": 1_000,
    "\N{GREEK SMALL LETTER MU}s": 1_000,
    "ms": 1_000_000,
    "s": 1_000_000_000,
    "m": 60_000_000_000,
    "h": 3_600_000_000_000,
}
_NS_MAX = 2**63 - 1  # Go uses a signed 64-bit integer of nanoseconds: a little over 292 years
_TEXT_MAX = 128  # characters; nothing sensible is longer, and int() takes quadratic time
_PART = re.compile(r"([0-9]*)(?:\.([0-9]*))?([^0-9.]+)")
_EXPECTED = 'a number with a unit (ns, us, ms, s, m, h), such as "15m", "1h30m" or "0"'


def parse(text: str) -> timedelta:
    """Parse a duration in Go's syntax.

    Args:
        text: an optional sign, then numbers each followed by their unit (ns, us, ms, s, m, h); `0` needs no unit.

    Returns:
        The duration, truncated towards zero to microseconds.

    Raises:
        ValueError: the text is not a duration, or longer than 292 years. The message names the text and what is
            expected.
    """
    if len(text) > _TEXT_MAX:
        raise ValueError(f'duration "{text[:32]}..." has {len(text)} characters: expected {_EXPECTED}')
    negative = text.startswith("-")
    body = text[1:] if text[:1] in {"-", "+"} else text
    total_ns = 0 if body == "0" else _sum_ns(text, body)
    if total_ns > _NS_MAX:
        raise ValueError(f'duration "{text}" is out of range: expected less than 292 years')
    span = timedelta(microseconds=total_ns // 1_000)
    return -span if negative else span


def _sum_ns(text: str, body: str) -> int:
    """Return the sum of an unsigned duration in nanoseconds. `text` is for the error message."""
    if not body:
        raise ValueError(f'duration "{text}" is empty: expected {_EXPECTED}')
    total_ns = 0
    position = 0
    while position < len(body):
        part = _PART.match(body, position)
        if part is None:
            raise ValueError(f'duration "{text}" has a number without a unit: expected {_EXPECTED}')
        whole = part[1]
        fraction = part[2] or ""
        unit = part[3]
        if unit not in _UNIT_NS or not (whole or fraction):
            fault = f'unknown unit "{unit}"' if unit not in _UNIT_NS else f'no number before "{unit}"'
            raise ValueError(f'duration "{text}" has {fault}: expected {_EXPECTED}')
        digits = int(whole + fraction)
        total_ns += digits * _UNIT_NS[unit] // 10 ** len(fraction)
        position = part.end()
    return total_ns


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
