"""How explanations name a tick. The run table knows no windows, so its callers supply the days of data."""

from __future__ import annotations

from collections.abc import Callable

TickName = Callable[[str, int], str | None]
"""Takes a job (`project/job`) and the time of a tick, and returns its day in words. None = name it by its time."""


def by_time(_job: str, _tick_ms: int) -> None:
    """Name no day, so that each tick is named by its time."""
