"""The wording for projects that have no use for ticks and windows (docs/concepts.md#plain-wording).

It works like a locale. The API chooses the wording for each request and marks a plain response with a header, which
the CLI and the web UI follow. `worded` then translates prime's own texts.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Final

HEADER: Final = "Prime-Wording"
PLAIN: Final = "plain"

_is_plain: Final = ContextVar[bool | None]("is_plain", default=None)  # None outside a request or command


@contextmanager
def wording_scope(*, plain: bool = False) -> Iterator[None]:
    """Give a request or a command its own wording."""
    token = _is_plain.set(plain)
    try:
        yield
    finally:
        _is_plain.reset(token)


def choose_wording(*, plain: bool) -> None:
    """Change the wording for the rest of the current request or command, if there is one."""
    if _is_plain.get() is not None:
        _is_plain.set(plain)


def is_plain() -> bool:
    """Return whether output should say "run" for "tick", and omit windows."""
    return bool(_is_plain.get())


def worded(text: str) -> str:
    """Return a text in the current wording.

    Pass only prime's own words, never names or other user text. Do not store the result or derive an ID from it.
    """
    return re.sub(r"\btick(?=s?\b)", "run", text) if is_plain() else text


def hides_window(window: Mapping[str, object]) -> bool:
    """Return whether output omits a run's window. One that was requested with --from and --to is always shown."""
    return is_plain() and window["start"] == window["end"]


def shown_variables(variables: Mapping[str, str]) -> Mapping[str, str]:
    """Return a task's environment for display, without the bounds of a hidden window."""
    if not hides_window({"start": variables.get("DSTART"), "end": variables.get("DEND")}):
        return variables
    return {name: value for name, value in variables.items() if name not in ("DSTART", "DEND")}
