"""Waiting for an embedded database that another process has locked, as the runs of a replay do to each other."""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Final, TypeVar

from prime._contract import STOPPED

from .reporting import Failure, say

T = TypeVar("T")

_LOCKED: Final = ("Could not set lock on file", "database is locked")  # in errors of DuckDB and SQLite
_FIRST_PAUSE_S: Final = 0.02
_PAUSE_MAX_S: Final = 0.5


def when_unlocked(action: Callable[[], T], path: str, stop: threading.Event) -> T:
    """Repeat an action until no lock prevents it, and return its result. The attempt's timeout bounds the wait.

    Raises:
        Failure: `stop` was set.
    """
    pause_s = 0.0
    while not stop.wait(pause_s):
        try:
            return action()
        except Exception as error:
            if not any(text in str(error) for text in _LOCKED):
                raise
        if not pause_s:
            say(f"waiting for {path}, which another process has locked")
        pause_s = min(2 * pause_s or _FIRST_PAUSE_S, _PAUSE_MAX_S)
    raise Failure(f"stopped while another process had locked {path}", STOPPED)
