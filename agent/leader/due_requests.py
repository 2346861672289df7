"""The leader's loop that sends due requests: HTTP dependencies and notifications.

Each request is a task, with at most one per key, so a request that hangs delays no other. At most half of the places
are given to keys that may hang. The table has the due requests. Only requests in flight are kept here.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Coroutine, Hashable, Iterable
from dataclasses import dataclass, field
from typing import Any, Final

from agent.replication.replica import Replica

Send = Callable[[int], Coroutine[Any, Any, None]]
"""Sends one request and proposes its result, in the given term."""

CONCURRENT_MAX: Final = 32  # requests at a time
WAIT_MAX_S: Final = 60.0  # after this time, a wall clock that was set forward is noticed
PAUSE_S: Final = (
    0.05  # between two checks: each may read everything that waits, and the table changes hundreds of times a second
)


@dataclass(frozen=True, slots=True)
class Busy[Key: Hashable]:
    """What must not be sent now. keys: those in flight. slow: there is no place for keys that may hang."""

    keys: Collection[Key]
    slow: bool


@dataclass(slots=True)
class DueRequests[Key: Hashable]:
    """The sender of due requests, active while this agent leads.

    Args:
        due: (now_ms, busy) -> the requests to send now.
        next_ms: the same arguments -> when `due` may return more without a change of the table; None: never.
        may_hang: whether the last request of a key failed or took long.
        any_waits: whether the table has any request, due or not.
    """

    replica: Replica
    due: Callable[[int, Busy[Key]], Iterable[tuple[Key, Send]]]
    next_ms: Callable[[int, Busy[Key]], int | None]
    may_hang: Callable[[Key], bool]
    any_waits: Callable[[], bool]
    _in_flight: dict[Key, asyncio.Task[None]] = field(default_factory=dict)
    _may_hang_in_flight: set[Key] = field(default_factory=set)  # keys in flight that may hang

    async def run_forever(self) -> None:
        """Send requests when they are due. When cancelled, cancel requests in flight and end."""
        try:
            while True:
                await self._step()
        finally:
            await self._cancel()

    def _has_work(self) -> bool:
        return self.replica.leads and self.any_waits()

    async def _step(self) -> None:
        replica = self.replica
        changed = replica.changed_if(self._has_work)
        deposed = replica.leader_changed()
        if not replica.leads:
            await self._cancel()
            await asyncio.shield(changed)
            return
        next_look_s = asyncio.get_running_loop().time() + PAUSE_S
        if len(self._in_flight) < CONCURRENT_MAX:
            for key, send in self.due(replica.clock.now_ms(), self._busy):
                self._start(key, send)
        await asyncio.wait(
            {changed, deposed, *self._in_flight.values()}, timeout=self._wait_s(), return_when=asyncio.FIRST_COMPLETED
        )
        await asyncio.sleep(next_look_s - asyncio.get_running_loop().time())
        for key, task in list(self._in_flight.items()):
            if task.done():
                del self._in_flight[key]
                self._may_hang_in_flight.discard(key)
                task.result()

    @property
    def _busy(self) -> Busy[Key]:
        return Busy(self._in_flight, slow=len(self._may_hang_in_flight) >= CONCURRENT_MAX // 2)

    def _start(self, key: Key, send: Send) -> None:
        """Start a request if there is a place for it."""
        may_hang = self.may_hang(key)
        if key in self._in_flight or len(self._in_flight) >= CONCURRENT_MAX or (may_hang and self._busy.slow):
            return
        if may_hang:
            self._may_hang_in_flight.add(key)
        self._in_flight[key] = asyncio.create_task(send(self.replica.term))

    def _wait_s(self) -> float:
        """Return the time until another request is due, or a long time while all places are taken."""
        if len(self._in_flight) >= CONCURRENT_MAX:
            return WAIT_MAX_S
        now_ms = self.replica.clock.now_ms()
        next_ms = self.next_ms(now_ms, self._busy)
        return WAIT_MAX_S if next_ms is None else min(WAIT_MAX_S, max(0.0, (next_ms - now_ms) / 1000))

    async def _cancel(self) -> None:
        """Cancel all requests, because only the leader sends. A cancelled request may have arrived."""
        for task in self._in_flight.values():
            task.cancel()
        await asyncio.gather(*self._in_flight.values(), return_exceptions=True)
        self._in_flight.clear()
        self._may_hang_in_flight.clear()
