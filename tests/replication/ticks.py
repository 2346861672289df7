"""The time of members that share one process, without the pauses of a busy machine."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

from agent.replication.driver import Driver
from agent.replication.tick_clock import TICK_S


def ticked_s(driver: Driver) -> float:
    """Return the time by a member's ticks. A pause of the process counts as two ticks at most."""
    return driver.ticks.count * TICK_S


class LogWrites:
    """The writes to the logs of one cluster. No member counts ticks while a write takes longer than a tick.

    A member sends nothing while it writes, so a slow write would cause an election that no test expects.
    """

    def __init__(self) -> None:
        self._begun_s: dict[object, float] = {}

    def watch(self, driver: Driver) -> None:
        """Add a member before its start."""
        submit, due = driver._thread.submit, driver.ticks._due

        def submit_timed(work: Callable[[], Any], then: Callable[[Any, BaseException | None], None]) -> None:
            def done(result: Any, error: BaseException | None) -> None:
                del self._begun_s[write]
                then(result, error)

            write = object()
            self._begun_s[write] = time.monotonic()
            submit(work, done)

        driver._thread.submit = submit_timed  # type: ignore[method-assign]
        driver.ticks._due = lambda: 0 if self._is_slow() else due()  # type: ignore[method-assign]

    def _is_slow(self) -> bool:
        return any(time.monotonic() - begun_s > TICK_S for begun_s in self._begun_s.values())
