"""How ticks are grouped into batches, and the window that a batch loads (docs/design/batches.md)."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from agent.jobspec.bundle import Bundle
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.intervals import interval_of
from agent.jobspec.timing.window import Interval
from agent.util.timestamps import moment


def cut(windows: DataWindows, ticks: Iterable[int], size: int) -> Iterator[list[int]]:
    """Yield batches of at most `size` ticks with adjoining windows, oldest first. Raises ValueError.

    With a size of 3, the days 1, 2, 4, 5, 6 and 7 March become 1-2, 4-6 and 7.
    """
    batch: list[int] = []
    previous_end_ms = None
    for tick_ms in ticks:
        start_ms, end_ms = windows.at(tick_ms)
        if batch and (len(batch) == size or start_ms != previous_end_ms):
            yield batch
            batch = []
        batch.append(tick_ms)
        previous_end_ms = end_ms
    if batch:
        yield batch


def batch_bundle(bundle: Bundle, ticks: Sequence[int]) -> Bundle:
    """Return the bundle that loads adjoining ticks in one window. Raises ValueError."""
    first = interval_of(bundle, moment(ticks[0]))
    last = interval_of(bundle, moment(ticks[-1]))
    return replace(bundle, interval=Interval(first.start, last.end), batch=len(ticks))
