"""Rolling windows, which cover a period again in later ticks (docs/design/reads.md#rolling-windows)."""

from __future__ import annotations

from collections.abc import Iterable
from functools import lru_cache
from itertools import pairwise
from typing import Final

from agent.jobspec.data_windows import DataWindows
from agent.jobspec.intervals import rule_of
from agent.jobspec.timeline import BEGINNING_MS, END_MS
from agent.util.time_sets import Periods, common, union

_SAMPLED_TICKS: Final = 8


def sample_ticks(windows: DataWindows, after_ms: int = BEGINNING_MS) -> tuple[int, ...]:
    """Return the first few ticks after a time that have a job's current schedule and window. They stand for all."""
    timeline = windows.timeline.unlimited.regular
    if not timeline.parts:
        return ()
    since_ms = max(after_ms, timeline.parts[-1].after_ms, windows.eras[-1].after_ms)
    return timeline.listed(since_ms, END_MS, _SAMPLED_TICKS)


@lru_cache(maxsize=4096)
def is_rolling(windows: DataWindows) -> bool:
    """Return whether a job's windows regularly overlap, as with `3d` every night, or with `1d` twice a day.

    The hour that two `24h` windows share when the clocks change does not count. Raises ValueError.
    """
    if not windows.has_length or rule_of(windows.bundle).is_incremental:
        return False
    overlaps = [start_ms < end_ms for (_, end_ms), (start_ms, _) in pairwise(map(windows.at, sample_ticks(windows)))]
    return 3 * sum(overlaps) > len(overlaps)


def reloaded_periods(windows: DataWindows, earlier_ms: int, ticks: Iterable[int]) -> Periods:
    """Return the time that some ticks load again after an earlier tick has loaded it. Raises ValueError.

    With `3d`, the tick of 6 March reloads 3 and 4 March. A window such as "today" only grows until it has ended.
    """
    start_ms, end_ms = windows.at(earlier_ms)
    later = set(map(windows.at, ticks))
    if end_ms > earlier_ms:
        later.discard((start_ms, end_ms))
    return common(union(later), union([(start_ms, min(end_ms, earlier_ms))]))
