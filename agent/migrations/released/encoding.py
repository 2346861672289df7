"""Encodes commands as an earlier release did, without the fields that were added since.

A rename re-encodes the command stored in a replay, and old and new agents must store the same bytes.
"""

from __future__ import annotations

import pkgutil
from functools import cache
from typing import Final

import msgspec

FIRST_RECORDED: Final = 23  # earlier archives use this level's fields, as they did in 0.27.0


@cache
def released_fields(level: int) -> dict[str, tuple[str, ...]]:
    """Return the field names of each command and row type in an archive's release. Raises OSError."""
    record = pkgutil.get_data(__package__, f"fields_{max(level, FIRST_RECORDED)}.txt") or b""
    return {name: tuple(fields) for name, *fields in map(str.split, record.decode().splitlines())}


class ReleasedEncoder:
    """A replacement for the msgpack encoder in an archive's `codec.py`."""

    def __init__(self, level: int) -> None:
        """Create the encoder for the archive with this level."""
        self._fields = released_fields(level)

    def encode(self, command: msgspec.Struct) -> bytes:
        """Return the msgpack that the release would have written."""
        return msgspec.msgpack.encode(self._truncated(command))

    def _truncated(self, value: object) -> object:
        if isinstance(value, msgspec.Struct):
            tag = value.__struct_config__.tag
            fields = [self._truncated(getattr(value, name)) for name in self._fields[type(value).__name__]]
            return fields if tag is None else [tag, *fields]
        if isinstance(value, tuple | list):
            return [self._truncated(item) for item in value]
        if isinstance(value, dict):
            return {key: self._truncated(item) for key, item in value.items()}
        return value
