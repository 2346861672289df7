"""The period that a manual run loads if its request names no time."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime

import pytest

from agent.jobspec.intervals import default_time
from agent.jobspec.timing.window import Interval
from tests.jobspec.json_jobs import DAG_STEPS, bundle, shell

NOW = datetime(2024, 3, 6, 2, 5, tzinfo=UTC)
TICK = datetime(2024, 3, 6, 2, tzinfo=UTC)
DAILY = {"interval": "0 2 * * *", "start_date": "2024-01-01"}
INCREMENTAL = {"preset": "incremental"}


@pytest.mark.parametrize(
    ("schedule", "window", "expected"),
    [
        (DAILY, INCREMENTAL, TICK),
        (DAILY | {"location": "Asia/Tokyo"}, INCREMENTAL, datetime(2024, 3, 5, 17, tzinfo=UTC)),
        (DAILY | {"end_date": "2024-02-01"}, INCREMENTAL, datetime(2024, 2, 1, 2, tzinfo=UTC)),
        (DAILY, {"size": "1d"}, NOW),
        (DAILY, None, NOW),
        (None, INCREMENTAL, NOW),
        (DAILY | {"start_date": "2024-03-07"}, INCREMENTAL, NOW),
    ],
)
def test_an_incremental_job_runs_for_its_latest_tick(schedule, window, expected):
    assert default_time(bundle(schedule=schedule, task=shell("true", window=window)), NOW) == expected


def test_a_dag_runs_for_the_time_of_its_request():
    assert default_time(bundle(schedule=DAILY, task=None, steps=DAG_STEPS, window=INCREMENTAL), NOW) == NOW


def test_a_run_with_its_own_window_keeps_its_time():
    of = bundle(schedule=DAILY, task=shell("true", window=INCREMENTAL))
    assert default_time(replace(of, interval=Interval(TICK, NOW)), NOW) == NOW
