"""The `pattern` of a param: a regular expression without groups.

The time of a match is proportional to the lengths of pattern and value. With `re`, which backtracks, the pattern of one
job could stall an agent.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

PATTERN_MAX: Final = 100  # characters
VALUE_MAX: Final = 256
_PIECE: Final = re.compile(
    r"(?P<character>\[\^?(?:\\[dws\W_]|[^][\\])+\]|\\[dws\W_]|[^][\\(){}*+?|^$])"
    r"(?:(?P<sign>[*+?])|\{(?P<least>[0-9]{1,3})(?:(?P<range>,)(?P<most>[0-9]{1,3})?)?\})?"
)
_SIGNS: Final = {"*": (0, VALUE_MAX), "+": (1, VALUE_MAX), "?": (0, 1), None: (1, 1)}
_SET_OPERATION: Final = re.compile(r"--|&&|~~|\|\|")  # `re` warns of these in a class


class Piece(NamedTuple):
    """One character or class, and how often it occurs."""

    character: re.Pattern[str]
    least: int
    most: int


def parse(pattern: str) -> list[list[Piece]]:
    """Return the alternatives of a pattern. Raises ValueError."""
    if not 0 < len(pattern) <= PATTERN_MAX:
        raise ValueError(f"expected 1 to {PATTERN_MAX} characters, got {len(pattern)}")
    alternatives: list[list[Piece]] = [[]]
    at = 0
    while at < len(pattern):
        if pattern[at] == "|":
            alternatives.append([])
            at += 1
            continue
        found = _PIECE.match(pattern, at)
        if found is None or _SET_OPERATION.search(found["character"]):
            raise ValueError(
                f"unexpected {pattern[at]!r} at character {at + 1}; a pattern matches the whole value, and can have "
                r"characters, [classes], ., \d, \w, \s, *, +, ?, {M,N} and |, but no groups, ^ or $"
            )
        alternatives[-1].append(_piece(found))
        at = found.end()
    return alternatives


def _piece(found: re.Match[str]) -> Piece:
    least, most = _SIGNS[found["sign"]]
    if found["least"]:
        least = int(found["least"])
        most = int(found["most"] or VALUE_MAX) if found["range"] else least
    if least > most:
        raise ValueError(f"{found[0]} matches nothing: it repeats at least {least} and at most {most} times")
    try:
        return Piece(re.compile(found["character"], re.ASCII), least, most)
    except re.error as error:
        raise ValueError(f"{found['character']}: {error.msg}") from error


def matches(pattern: str, value: str) -> bool:
    """Return whether a valid pattern matches the whole value, which can have at most VALUE_MAX characters."""
    return len(value) <= VALUE_MAX and any(_ends(pieces, value) >> len(value) for pieces in parse(pattern))


def _ends(pieces: list[Piece], value: str) -> int:
    """Return the lengths of all beginnings of the value that the pieces match, as the bits of a number."""
    ends = 1
    for character, least, most in pieces:
        fitting = sum(1 << found.start() for found in character.finditer(value))
        step, ends, times = ends, 0, 0
        while step and times <= most:
            ends |= step if times >= least else 0
            step = (step & fitting) << 1
            times = times + 1
    return ends
