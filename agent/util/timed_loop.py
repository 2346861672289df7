"""An event loop that measures its turns."""

from __future__ import annotations

import asyncio
import selectors
import time
from collections.abc import Callable
from typing import Final

PERIOD_S: Final = 60.0


class Longest:
    """The longest duration of this minute and the one before."""

    def __init__(self) -> None:
        self._period = 0
        self._this_s = self._before_s = 0.0

    def add(self, duration_s: float, now_s: float) -> float:
        """Note a duration, and return the longest. now_s never goes back."""
        period = int(now_s / PERIOD_S)
        if period != self._period:
            self._before_s = self._this_s if period == self._period + 1 else 0.0
            self._period = period
            self._this_s = 0.0
        self._this_s = max(self._this_s, duration_s)
        return max(self._this_s, self._before_s)


class _Selector(selectors.DefaultSelector):
    """A selector that reports for how long its loop could not have noticed an event.

    That is the time between two calls, and the time by which a call returns late. Another thread that holds the
    interpreter causes the second.
    """

    def __init__(self, report: Callable[[float, float], object]) -> None:
        super().__init__()
        self._report = report
        self._busy_since_s = time.monotonic()

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        """Wait for events."""
        began_s = time.monotonic()
        self._report(began_s - self._busy_since_s, began_s)
        events = super().select(timeout)
        now_s = time.monotonic()
        self._busy_since_s = now_s if timeout is None else min(now_s, began_s + timeout)
        return events


class TimedLoop(asyncio.SelectorEventLoop):
    """The default event loop, with the duration of its longest turn."""

    def __init__(self) -> None:
        self._longest = Longest()
        super().__init__(_Selector(self._longest.add))

    def longest_turn_s(self) -> float:
        """Return the longest turn of the last one to two minutes."""
        return self._longest.add(0.0, time.monotonic())
