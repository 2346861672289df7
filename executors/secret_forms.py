"""The forms in which programs print a secret by accident. The supervisor imports this file: standard library only."""

from __future__ import annotations

import binascii
import contextlib
import html
import json
import re
from collections.abc import Iterator
from typing import Final
from urllib.parse import quote, quote_plus, unquote

_NAME: Final = r"(?:password|passwd|pwd|passphrase|secret|token|key|sig|signature)"  # the end of a credential's name
_IN_URL: Final = re.compile(r"://[^\s:/]*:([^\s/]+)@")
_IN_SETTINGS: Final = re.compile(rf"""{_NAME}=(?:'([^']*)'|"([^"]*)"|{{([^{{}}]*)}}|([^\s;&]+))""", re.IGNORECASE)
_IN_JSON: Final = re.compile(rf"""{_NAME}"\s*:\s*("(?:[^"\\]|\\.)*")""", re.IGNORECASE)


def credentials_in(value: str) -> Iterator[str]:
    """Yield the credentials inside a URL, a connection string or a JSON text, as written and as a parser reads them."""
    for found in (*_IN_URL.finditer(value), *_IN_SETTINGS.finditer(value)):
        written = "".join(found.groups(""))
        yield from (written, unquote(written))
    for literal in _IN_JSON.findall(value):
        with contextlib.suppress(ValueError):  # it only resembles JSON
            yield json.loads(literal)


def encodings_of(text: str) -> Iterator[str]:
    """Yield a text as it appears in a URL, JSON, CSV, HTML, Python's `repr`, a shell's trace and base64."""
    data = text.encode(errors="replace")
    yield from (quote(data), quote(data, safe=""), quote_plus(data))
    yield from (json.dumps(text)[1:-1], json.dumps(text, ensure_ascii=False)[1:-1])
    yield from (text.replace('"', '""'), html.escape(text), html.escape(text, quote=False))
    yield from (repr(text)[1:-1], repr(data)[2:-1], text.replace("'", r"'\''"))
    yield _base64(data)
    for before in range(3):  # inside a longer text, such as `user:password`, the place decides the encoding
        first_bit = 8 * before
        end_bit = 8 * (before + len(data))
        yield _base64(bytes(before) + data)[(first_bit + 5) // 6 : end_bit // 6]  # what the neighbours do not affect


def _base64(data: bytes) -> str:
    return binascii.b2a_base64(data, newline=False).decode()
