"""Which tick of a batch a reported row count belongs to."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Mapping, Sequence
from datetime import date, datetime

from agent.jobspec.data_windows import DataWindows
from agent.util.timestamps import milliseconds


class BatchTicks:
    """The ticks of a batch, oldest first. Their windows adjoin. Raises ValueError if these cannot be computed."""

    def __init__(self, windows: DataWindows, ticks: Sequence[int]) -> None:
        self._ticks = ticks
        self._zone = windows.zone_at(ticks[-1])
        self._starts_ms = [windows.at(tick_ms)[0] for tick_ms in ticks]
        self._end_ms = windows.at(ticks[-1])[1]
        self._first_days = [windows.days(tick_ms)[0] for tick_ms in ticks]
        self._last_day = windows.days(ticks[-1])[1]
        self._has_ticks_within_a_day = len(set(self._first_days)) < len(ticks)

    def split(self, rows_by_time: Mapping[str, int], total: int) -> dict[int, int]:
        """Return the rows of each tick, from counts by ISO date or time. A tick without a count has 0 rows.

        The result is empty unless the counts within the batch add up to its total, because a tick whose rows were
        reported in another way would look empty.
        """
        counts = dict.fromkeys(self._ticks, 0)
        for when, rows in rows_by_time.items():
            if (place := self._place_of(when)) is not None:
                counts[self._ticks[place]] += rows
        return counts if sum(counts.values()) == total else {}

    def _place_of(self, when: str) -> int | None:
        try:
            return self._place_of_day(date.fromisoformat(when))
        except ValueError:
            pass  # it is not a plain date
        try:
            at = datetime.fromisoformat(when)
            at_ms = milliseconds(at if at.tzinfo else at.replace(tzinfo=self._zone))
        except ValueError, OverflowError:
            return None
        return bisect_right(self._starts_ms, at_ms) - 1 if self._starts_ms[0] <= at_ms < self._end_ms else None

    def _place_of_day(self, day: date) -> int | None:
        """Return the place of the last tick whose window starts on or before a day."""
        if self._has_ticks_within_a_day or not self._first_days[0] <= day <= self._last_day:
            return None
        return bisect_right(self._first_days, day) - 1
