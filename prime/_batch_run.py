"""Watches the `run` of a batch, to notice if a function takes its days from anything but the whole window.

An apply rejects what the function's own source shows. This also sees the code that the function passes `run` to.
"""

from __future__ import annotations

import inspect
import os
import re
import sys
from collections.abc import Callable
from typing import Any, Final

import prime
from prime._contract import ALLOW, IN_A_BATCH

_WINDOW: Final = frozenset({"start", "end"})
_COPIED: Final = frozenset({"__dict__", "__reduce_ex__"})  # by `vars`, `copy` or `pickle`, whose reads are not seen
_IGNORED: Final = re.compile(r"#.*\bprime: *ignore +(partitions *, *)?batch_size", re.IGNORECASE)
_read: Final[set[str]] = set()  # a task makes only one call


class BatchRun(prime.Run):
    """A run that records which of its attributes are read."""

    def __getattribute__(self, name: str) -> Any:
        _read.add(name)
        return super().__getattribute__(name)

    def __repr__(self) -> str:
        before = set(_read)
        text = super().__repr__()
        _read.intersection_update(before)  # printing the window does not load it
        return text


def check(function: Callable[..., Any]) -> None:
    """Fail the task if the function has read only one end of the window, or the scheduled time in its place.

    The scheduled time beside the whole window gets a warning, because a logger may have read it.
    """
    ends = _WINDOW if _COPIED & _read else _WINDOW & _read
    if len(ends) == 1:
        what = f"only run.{min(ends)}"
    elif "scheduled_at" in _read:
        what = "run.scheduled_at"
    else:
        return
    if _is_silenced(function):
        return
    text = f"the function read {what} {IN_A_BATCH}; use run.start and run.end"
    if ends == _WINDOW:
        sys.stderr.write(f"warning: {text}, then reload the days with `prime backfill --again`\n")
    elif "batch_window" not in os.environ.get(ALLOW, "").split(","):
        raise prime.Fail(f"{text}. If the code is correct, set `allow: [batch_window]`")


def _is_silenced(function: Callable[..., Any]) -> bool:
    try:
        source = inspect.getsource(function)
    except (OSError, TypeError):  # it has no source file
        return False
    return bool(_IGNORED.search((inspect.getcomments(inspect.unwrap(function)) or "") + source))
