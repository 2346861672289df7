"""The period that a manual run loads if its request names no time."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime

import pytest

from agent.jobspec.intervals import default_time
from agent.jobspec.timing.window import Interval
from tests.jobspec.editions.jobs import bundle, shell

NOW = datetime(2024, 3, 6, 2, 5, tzinfo=UTC)
TICK = datetime(2024, 3, 6, 2, tzinfo=UTC)
DAILY = {"interval": "0 2 * * *", "start_date": "2024-01-01"}
INCREMENTAL = {"preset": "incremental"}


@pytest.mark.parametrize(
    ("edition", "schedule", "window", "expected"),
    [
        (2027, DAILY, INCREMENTAL, TICK),
        (2027, DAILY | {"location": "Asia/Tokyo"}, INCREMENTAL, datetime(2024, 3, 5, 17, tzinfo=UTC)),
        (2027, DAILY | {"end_date": "2024-02-01"}, INCREMENTAL, datetime(2024, 2, 1, 2, tzinfo=UTC)),
        (None, DAILY, INCREMENTAL, NOW),
        (2027, DAILY, {"size": "1d"}, NOW),
        (2027, DAILY, None, NOW),
        (2027, None, INCREMENTAL, NOW),
        (2027, DAILY | {"start_date": "2024-03-07"}, INCREMENTAL, NOW),
    ],
)
def test_an_incremental_job_runs_for_its_latest_tick(edition, schedule, window, expected):
    assert default_time(bundle(edition, schedule=schedule, task=shell("true", window=window)), NOW) == expected


def test_a_run_with_its_own_window_keeps_its_time():
    of = bundle(2027, schedule=DAILY, task=shell("true", window=INCREMENTAL))
    assert default_time(replace(of, interval=Interval(TICK, NOW)), NOW) == NOW
