"""Apply warns when a job would receive the same upstream value on later days."""

from __future__ import annotations

import pytest

from tests.api.harness import in_loop
from tests.api.repairing import job, warehouse

DAILY = {"start_date": "2024-01-01", "interval": "0 2 * * *"}
ENDED = DAILY | {"end_date": "2024-02-01"}
WEEKDAYS = DAILY | {"interval": "0 2 * * 1-5"}


def disabled(name, schedule, *upstream):
    return job(
        name, *upstream, inputs=upstream, schedule=schedule, behavior={"starts_disabled": True, "expect_gaps": True}
    )


def warned_files(response):
    return [warning["file"] for warning in response["warnings"] if warning["key"] == "inputs"]


@pytest.mark.parametrize(
    ("load", "total", "warns"),
    [
        (ENDED, DAILY, True),
        (WEEKDAYS, DAILY, True),
        ({"start_date": "2024-01-01", "times": ["2024-01-02T02:00", "2024-01-03T02:00"]}, DAILY, True),
        (DAILY, DAILY, False),
        (ENDED, ENDED, False),
        (ENDED, {"after": "load"}, False),
        (WEEKDAYS, WEEKDAYS | {"interval": "0 4 * * 1-5"}, False),
        (DAILY, WEEKDAYS, False),
        (ENDED, {}, False),
    ],
)
@in_loop
async def test_an_input_that_ends_or_skips_days_gets_a_warning(tmp_path, load, total, warns):
    async with warehouse(tmp_path) as house:
        response = await house.apply(disabled("load", load), disabled("total", total, "load"))
        assert warned_files(response) == ["total/job.yaml"] * warns


@in_loop
async def test_ending_only_the_upstream_job_warns_about_its_reader(tmp_path):
    async with warehouse(tmp_path) as house:
        await house.apply(disabled("load", DAILY), disabled("total", DAILY, "load"))
        assert warned_files(await house.apply(disabled("load", ENDED))) == ["total/job.yaml"]
