"""The texts that tools return. Each fits into an assistant's context, and says what it omits."""

from __future__ import annotations

import json
from collections.abc import Iterable
from itertools import islice
from typing import Final

BYTES_MAX: Final = 32 * 1024
_CHARACTERS_PER_ITEM: Final = 100  # texts get shorter together with lists
_KEYS_MIN: Final = 64  # more than any type of the API has


def as_json(value: object) -> str:
    """Return a response as JSON. While it is too long, its longest lists and texts lose their ends."""
    text = _encoded(value)
    most = 256
    while len(text.encode()) > BYTES_MAX and most:
        text = _encoded(_shortened(value, most))
        most = most * 3 // 4
    if len(text.encode()) <= BYTES_MAX:
        return text
    return _encoded({"omitted": "the result is too large to return; use the CLI instead"})


def fits(value: object) -> bool:
    """Return whether `as_json` omits nothing of a response."""
    return len(_encoded(value).encode()) <= BYTES_MAX


def log_end(head: str, pieces: Iterable[bytes]) -> str:
    """Return a first line and the end of a log."""
    room = BYTES_MAX - len(head.encode()) - 100
    end = b""
    is_cut = False
    for piece in pieces:
        is_cut |= len(end) + len(piece) > room
        end = (end + piece)[-room:]
    text = end.decode(errors="replace").encode()  # each invalid byte becomes three
    note = "[earlier output omitted]\n" if is_cut or len(text) > room else ""
    return f"{head}\n{note}{text[-room:].decode(errors='ignore')}"


def _encoded(value: object) -> str:
    return json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode(errors="replace").decode()


def _shortened(value: object, most: int) -> object:
    if isinstance(value, list):
        rest = [f"[{len(value) - most} more omitted]"] if len(value) > most else []
        return [*(_shortened(one, most) for one in value[:most]), *rest]
    if isinstance(value, dict):
        kept = {key: _shortened(one, most) for key, one in islice(value.items(), max(most, _KEYS_MIN))}
        return kept | ({"omitted": f"{len(value) - len(kept)} more keys"} if len(kept) < len(value) else {})
    if isinstance(value, str) and len(value) > (length := (most + 2) * _CHARACTERS_PER_ITEM):
        return f"{value[:length]} [{len(value) - length} more characters omitted]"
    return value
