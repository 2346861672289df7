"""Shared, rate-limited ReadIndex rounds, with which a delayed learner catches up before its turn (P6, P12)."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

from agent.util.clock import loop_time

INTERVAL_S: Final = 0.05  # between rounds under sustained load
BURST: Final = 20  # rounds that may skip that interval, so that a short series of requests is not slowed down


class SharedCatchUp:
    """One round at a time. A round serves every caller that arrived before it began.

    Later callers need the next round, because a write may have been acknowledged in between.
    """

    def __init__(self, read_index: Callable[[], Awaitable[object]]) -> None:
        self._read_index = read_index
        self._round_lock = asyncio.Lock()
        self._pacing_lock = asyncio.Lock()
        self._begun = 0  # rounds are numbered from 1
        self._completed = 0
        self._next_round_s = float("-inf")

    async def wait(self, timeout_s: float, *, is_paced: bool) -> None:
        """Wait until every write acknowledged before this call is applied, or until the timeout has passed.

        is_paced: the rate limit applies to this caller. Other callers never queue behind its pauses.
        """
        needed = self._begun + 1
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await (self._complete_paced(needed) if is_paced else self._complete(needed))

    async def _complete_paced(self, number: int) -> None:
        async with self._pacing_lock:
            if self._completed < number:
                await asyncio.sleep(max(0.0, self._next_round_s - loop_time()))
                self._next_round_s = max(self._next_round_s, loop_time() - BURST * INTERVAL_S) + INTERVAL_S
                await self._complete(number)

    async def _complete(self, number: int) -> None:
        async with self._round_lock:
            if self._completed < number:
                self._begun += 1
                await self._read_index()
                self._completed = self._begun
