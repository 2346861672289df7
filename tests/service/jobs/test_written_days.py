"""How the ticks that a code has written are counted for people."""

from __future__ import annotations

import pytest

from agent.jobspec.timeline import Timeline
from agent.lineage.times import Stretch
from agent.service.jobs.code.days import days_of
from tests.jobspec.changed_jobs import DAILY, DAY, WAS_WEEKLY, WEEKDAYS, changed, march, of, schedule


@pytest.mark.parametrize(
    ("timeline", "last_ms", "expected"),
    [
        (Timeline.of(schedule(DAILY)), march(23, 2), (8, "day")),
        (Timeline.of(schedule(WEEKDAYS)), march(23, 2), (6, "day")),
        (changed(schedule(DAILY), DAY, schedule("0 14 * * *")), march(22, 14), (8, "tick")),  # two have the 18th
        (WAS_WEEKLY, march(23, 2), (5, "tick")),  # the first has a week
    ],
)
def test_ticks_are_called_days_only_if_each_has_a_day_of_its_own(timeline, last_ms, expected):
    written = days_of([Stretch(march(16, 2), last_ms)], timeline, of(timeline, size="1d"))
    assert (written.ticks, written.unit) == expected
