"""The messages that are wanted but not due yet. A new leader restarts their waits."""

from __future__ import annotations

import asyncio
from collections.abc import Hashable

from agent.runtable.rows.tick_rows import FOR_EVER
from agent.service.context import Context


class Waits:
    """The waits of one loop. A wait is forgotten as soon as one look does not ask about it."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self.term = 0  # in which the current look began
        self._since_ms: dict[Hashable, int] = {}
        self._of_last_look: dict[Hashable, int] = {}
        self._next_look_ms = FOR_EVER

    def begin_look(self) -> None:
        """Start a look."""
        term = self._context.replica.term
        self._of_last_look = self._since_ms if term == self.term else {}
        self._since_ms = {}
        self._next_look_ms = FOR_EVER
        self.term = term

    def look_again(self) -> None:
        """Ask for another look, even if the table does not change."""
        self._next_look_ms = 0

    def has_come(self, due_ms: int) -> bool:
        """Return whether a time has come. If not, ask for a look then."""
        if due_ms <= self._context.now_ms():
            return True
        self._next_look_ms = min(self._next_look_ms, due_ms)
        return False

    def has_lasted(self, name: Hashable, duration_ms: int) -> bool:
        """Return whether every look has asked about a name for some time."""
        now_ms = self._context.now_ms()
        self._since_ms[name] = min(self._of_last_look.get(name, now_ms), now_ms)  # the clock can be set back
        return self.has_come(self._since_ms[name] + duration_ms)

    def is_confirmed(self, name: Hashable) -> bool:
        """Return whether the last look asked about a name too. If not, ask for another look."""
        self._since_ms[name] = 0
        if name not in self._of_last_look:
            self.look_again()
        return name in self._of_last_look

    async def idle(self, changed: asyncio.Future[None], longest_s: float) -> None:
        """Wait until the table changes, or a message may be due."""
        replica = self._context.replica
        left_s = (self._next_look_ms - self._context.now_ms()) / 1000
        is_taking_over = replica.leads and not replica.leads_in_time
        if left_s > 0 and not is_taking_over:
            await asyncio.wait([changed], timeout=min(left_s, longest_s))
