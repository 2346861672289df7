"""Repeated calls to an engine that does not answer."""

from __future__ import annotations

import asyncio
import logging
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from typing import Final

from agent.runtable.views.explain import Unproven
from agent.util.ids import AttemptKey
from executors.errors import ExecutorError, Unsettled

log = logging.getLogger(__name__)


ENGINE_WAIT_S: Final = 2.0  # between calls to an engine that does not answer
FULL_WAIT_S: Final = 2.0  # between checks of a full disk
STOP_WAIT_MAX_S: Final = 30.0  # at most, between stops of an attempt that does not end
ERRORS: Final[Counter[str]] = Counter()  # unanswered calls by executor, for the whole process


async def retry_until_answered[T](kind: str, call: Callable[[], Awaitable[T]]) -> T:
    """Repeat a call until the engine answers: without an answer nothing may be decided (P3).

    kind: the name of the executor. Raises ExecutorError if another call would have the same result.
    """
    while True:
        try:
            return await call()
        except Unsettled as error:
            ERRORS[kind] += 1
            log.warning(
                "the engine does not answer yet; the call is repeated", extra={"executor": kind, "error": str(error)}
            )
            await asyncio.sleep(ENGINE_WAIT_S)


class StuckAttempts:
    """Attempts that are currently stuck, with the reason, for `run explain` (P11)."""

    def __init__(self) -> None:
        self._stuck: dict[AttemptKey, Unproven] = {}

    def __len__(self) -> int:
        return len(self._stuck)

    def note(self, attempt: AttemptKey, error: str) -> None:
        """Record another failed try for an attempt."""
        earlier = self._stuck.get(attempt)
        since_ms = time.time_ns() // 10**6 if earlier is None else earlier.since_ms
        self._stuck[attempt] = Unproven(since_ms, error)

    def forget(self, attempt: AttemptKey) -> None:
        """Remove an attempt that has ended, continues or is no longer retried."""
        self._stuck.pop(attempt, None)

    def of_run(self, run_id: str) -> dict[tuple[str, int], Unproven]:
        """Return the stuck attempts of one run, by (instance, number)."""
        return {(name, number): stuck for (run, name, number), stuck in self._stuck.items() if run == run_id}


UNPROVEN: Final = StuckAttempts()
"""Attempts that cannot be proven ended.

One object serves the whole process: run ids are random, so they are unique even if several agents share it.
"""
DISK_FULL: Final = StuckAttempts()
"""Attempts that wait because their agent's disk is full. One object serves the whole process, as `UNPROVEN`."""


async def until_stopped(stop: Callable[[], Awaitable[None]], fields: Mapping[str, object]) -> None:
    """Repeat a stop until it succeeds: work may be reported as ended only if that is proven (P3).

    fields: the attempt's `LocalAttempt.fields`, for the log and for `UNPROVEN`.
    """
    attempt = (str(fields["run"]), str(fields["instance"]), int(str(fields["attempt"])))
    wait_s = ENGINE_WAIT_S
    try:
        while True:
            try:
                return await stop()
            except ExecutorError as error:
                ERRORS[str(fields["executor"])] += 1
                UNPROVEN.note(attempt, str(error))
                log.warning(
                    "an attempt cannot be proven to have ended: it stays open, and the stop is repeated",
                    extra={**fields, "error": str(error)},
                )
            await asyncio.sleep(wait_s)
            wait_s = min(STOP_WAIT_MAX_S, wait_s * 2)
    finally:
        UNPROVEN.forget(attempt)
