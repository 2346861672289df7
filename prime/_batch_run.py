"""Watches the `run` of a batch, to notice if a function takes its days from anything but the whole window.

An apply warns about what the function's own source shows. This also sees the code that the function passes `run` to.
"""

from __future__ import annotations

import inspect
import re
import sys
from collections.abc import Callable
from typing import Any, Final

import prime
from prime._contract import IN_A_BATCH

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


def warn(function: Callable[..., Any]) -> None:
    """Print a warning if the function has read the scheduled time, or only one end of the window."""
    ends = _WINDOW & _read
    if len(ends) == 1 and _COPIED.isdisjoint(_read):
        what = f"only run.{min(ends)}"
    elif "scheduled_at" in _read:
        what = "run.scheduled_at"
    else:
        return
    if not _is_silenced(function):
        advice = "use run.start and run.end, then reload the days with `prime backfill --again`"
        sys.stderr.write(f"warning: the function read {what} {IN_A_BATCH}; {advice}\n")


def _is_silenced(function: Callable[..., Any]) -> bool:
    try:
        source = inspect.getsource(function)
    except (OSError, TypeError):  # it has no source file
        return False
    return bool(_IGNORED.search((inspect.getcomments(inspect.unwrap(function)) or "") + source))
