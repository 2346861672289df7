"""The clock of a member: turns time into the ticks by which Raft counts its time-outs.

Waking a process costs far more than a tick. An idle driver therefore sleeps through the ticks that have no effect, and
counts them in its next turn.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

TICK_S: Final = 0.05
TICKS_MAX: Final = 2  # per turn: after a long pause, waiting messages are processed before an election is due
SLACK_S: Final = 0.001  # a timer that fires before its tick would cost a second wake-up


class TickClock:
    """A clock that wakes the driver at the tick that it asks for. Belongs to one event loop.

    count: ticks so far. on_late: called with the delay of each tick, in seconds. A skipped tick has none.
    """

    def __init__(self, clock: Callable[[], float], wake: Callable[[], None]) -> None:
        """Create a clock that stands still. clock: returns seconds that never go back. wake: see `wake_in`."""
        self.count = 0
        self.on_late: Callable[[float], None] = lambda _late_s: None
        self._clock = clock
        self._wake = wake
        self._loop = asyncio.get_running_loop()
        self._next_s = 0.0
        self._wake_count = 0  # the tick that the timer is set for
        self._timer: asyncio.TimerHandle | None = None
        self._running = False

    def start(self) -> None:
        """Start the clock."""
        self._running = True
        self._next_s = self._clock() + TICK_S
        self.wake_in(1)

    def stop(self) -> None:
        """Stop the clock for good."""
        self._running = False
        if self._timer is not None:
            self._timer.cancel()

    def wake_in(self, ticks: int) -> None:
        """Call `wake` once, when so many more ticks are due. This replaces the last such request."""
        if not self._running or (self._timer is not None and self._wake_count == self.count + ticks):
            return
        if self._timer is not None:
            self._timer.cancel()
        self._wake_count = self.count + ticks
        wait_s = self._next_s + (ticks - 1) * TICK_S - self._clock()
        self._timer = self._loop.call_later(max(0.0, wait_s) + SLACK_S, self._on_timer)

    def _on_timer(self) -> None:
        if self._timer is not None:
            self.on_late(self._loop.time() - self._timer.when())
        self._timer = None
        self._wake()

    def take_skipped(self) -> int:
        """Count the due ticks before the one that `wake_in` has asked for, and return their number."""
        skipped = min(self._due(), max(0, self._wake_count - 1 - self.count))
        for _ in range(skipped):
            self.on_late(0.0)
        return self._count(skipped)

    def take(self, skipped: int = 0) -> int:
        """Count the ticks that are due, and return their number: at most `TICKS_MAX` with the skipped ones, or one.

        A process that was paused must read its messages before an election (P1).
        """
        due = self._due()
        at_most = max(1, TICKS_MAX - skipped)
        if due > at_most:
            self._next_s = self._clock() + TICK_S - at_most * TICK_S
        return self._count(min(due, at_most))

    def _due(self) -> int:
        now_s = self._clock()
        return int((now_s - self._next_s) / TICK_S) + 1 if now_s >= self._next_s else 0

    def _count(self, ticks: int) -> int:
        self._next_s += ticks * TICK_S
        self.count += ticks
        return ticks
