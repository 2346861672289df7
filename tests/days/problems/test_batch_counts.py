"""Which tick of a batch a reported row count belongs to."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import date, datetime
from typing import cast
from zoneinfo import ZoneInfo

import pytest

from agent.days.tables.batch_counts import BatchTicks
from agent.jobspec.data_windows import DataWindows
from agent.util.timestamps import milliseconds

BERLIN = ZoneInfo("Europe/Berlin")
START_MS = milliseconds(datetime(2026, 3, 2, tzinfo=BERLIN))
HOUR, DAY, WEEK = 1, 24, 7 * 24


@dataclass
class Windows:
    """Ticks 0, 1 and 2 have adjoining windows of some hours, from 2 March in Berlin."""

    hours: int

    def at(self, tick: int) -> tuple[int, int]:
        return START_MS + tick * self.hours * 3_600_000, START_MS + (tick + 1) * self.hours * 3_600_000

    def zone_at(self, _tick: int) -> ZoneInfo:
        return BERLIN

    def days(self, tick: int) -> tuple[date, date]:
        return DataWindows.days(cast("DataWindows", self), tick)


@pytest.mark.parametrize(
    ("hours", "reported", "expected"),
    [
        (DAY, {"2026-03-02": 4, "2026-03-04": 6}, [4, 0, 6]),
        (DAY, {"2026-03-02T23:30:00Z": 10}, [0, 10, 0]),
        (DAY, {"2026-03-02 23:30:00": 10}, [10, 0, 0]),
        (WEEK, {"2026-03-02": 1, "2026-03-08": 2, "2026-03-09": 3, "2026-03-22": 4}, [3, 3, 4]),
        (HOUR, {"2026-03-02T00:00:00": 4, "2026-03-02T02:59:59+01:00": 6}, [4, 0, 6]),
        (HOUR, {"2026-03-02": 10}, []),
        (DAY, {"2026-03-02": 4}, []),
        (DAY, {"2026-03-02": 4, "2026-03-05": 6}, []),
        (DAY, {"2026-03-02": 4, "2026-03-01T23:00:00": 6}, []),
        (DAY, {"2026-03-02": 4, "Tuesday": 6}, []),
    ],
)
def test_counts_are_used_only_if_they_account_for_the_total(hours: int, reported: dict, expected: list[int]) -> None:
    ticks = BatchTicks(cast("DataWindows", Windows(hours)), [0, 1, 2])
    assert list(ticks.split(reported, total=10).values()) == expected
