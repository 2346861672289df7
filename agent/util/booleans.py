"""Booleans as people write them (docs/reference/formats.md)."""

from __future__ import annotations

from typing import Final

TRUE_WORDS: Final = ("true", "yes", "on", "y", "1")
FALSE_WORDS: Final = ("false", "no", "off", "n", "0")


def parse(text: str) -> bool:
    """Parse a boolean in any letter case. Raises ValueError."""
    word = text.lower()
    if word not in TRUE_WORDS and word not in FALSE_WORDS:
        raise ValueError("expected true or false")
    return word in TRUE_WORDS
