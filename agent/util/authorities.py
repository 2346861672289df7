"""Delays reading the system's CA certificates until a TLS connection needs them.

aiohttp creates two TLS contexts when it is imported, and each takes 50 ms to parse all the certificates. Many agents
never open a TLS connection.
"""

from __future__ import annotations

import asyncio
import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, Final

_read_authorities: Final = ssl.SSLContext.set_default_verify_paths
_waiting: Final[list[ssl.SSLContext]] = []  # the contexts that still lack their certificates
_reading: Final = threading.Lock()


@contextmanager
def deferred() -> Iterator[None]:
    """Let the contexts that are created in this block read the certificates before their first asyncio connection."""
    ssl.SSLContext.set_default_verify_paths = _defer  # type: ignore[method-assign,assignment]
    try:
        yield
    finally:
        del ssl.SSLContext.set_default_verify_paths  # the class inherits the original


async def load() -> None:
    """Read the certificates in a thread, so that the first connection does not read them on the event loop."""
    if _waiting:
        await asyncio.to_thread(_load)


def _defer(context: ssl.SSLContext) -> None:
    if context.verify_mode != ssl.CERT_NONE:
        _waiting.append(context)
        context.wrap_bio = partial(_wrap_bio, context)  # type: ignore[method-assign]


def _wrap_bio(context: ssl.SSLContext, *arguments: Any, **options: Any) -> ssl.SSLObject:
    """Start a connection. Libraries such as gcsfs use aiohttp's contexts without calling `load`."""
    _load()
    return ssl.SSLContext.wrap_bio(context, *arguments, **options)


def _load() -> None:
    with _reading:
        for context in _waiting:
            _read_authorities(context)
        _waiting.clear()
