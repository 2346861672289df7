"""The format of the value that holds an attempt's artifacts (docs/design/data.md#artifacts).

The files follow each other. Then come the `Manifest` as JSON, and the length of that JSON.
"""

from __future__ import annotations

from typing import Final

import msgspec

LENGTH_BYTES: Final = 8


class PackedFile(msgspec.Struct, frozen=True, omit_defaults=True):
    """A stored file. masked: secrets in it were replaced."""

    path: str
    offset: int
    size: int
    masked: bool = False


class OmittedFile(msgspec.Struct, frozen=True):
    """A file that matches a pattern, but was not stored."""

    path: str
    reason: str


class Manifest(msgspec.Struct, omit_defaults=True):
    """The content of a pack. more_omitted: the number of omitted files that are not listed."""

    files: list[PackedFile] = []
    omitted: list[OmittedFile] = []
    more_omitted: int = 0

    def trailer(self) -> bytes:
        """Return the bytes that end the pack."""
        encoded = msgspec.json.encode(self)
        return encoded + len(encoded).to_bytes(LENGTH_BYTES)
