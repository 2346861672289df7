"""The decoding of the files that prime parses or renders. They must be UTF-8, with or without a byte order mark."""

from __future__ import annotations

from typing import Final

NOT_UTF8: Final = "is not UTF-8; save the file as UTF-8"  # follows the file's name


class NotUtf8(ValueError):
    """A file has another encoding, or is binary. The message names it, and says what to do."""


def utf8_text(data: bytes, file: str = "it") -> str:
    """Return the text of a file, without a byte order mark. Raises NotUtf8."""
    if b"\0" in data:  # valid UTF-8, but only binary files and other encodings contain it
        raise NotUtf8(f"{file} {NOT_UTF8}")
    try:
        return data.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        raise NotUtf8(f"{file} {NOT_UTF8}") from error


def searchable(data: bytes) -> bytes:
    """Return any file in a form in which ASCII text can be found, so that no encoding hides a secret."""
    return data.replace(b"\0", b"")
