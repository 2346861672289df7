"""`start_date` and `end_date` with a time."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from agent.jobspec.files.job import ParsedJob, dump_job, parse_job
from agent.jobspec.ticks import next_ticks
from agent.leader.schedules.due_ticks import Upcoming
from agent.runtable.rows.schedule_rows import Timetable
from agent.service.replays.request import ReplayRequest, period_of
from agent.util.timestamps import milliseconds

BEFORE = datetime(2024, 1, 1, tzinfo=UTC)


def parsed(schedule: str) -> ParsedJob:
    return parse_job(f"version: 3\nname: job\nowner: me\ntask: {{name: shell}}\nschedule: {{{schedule}}}\n", "job.yaml")


@pytest.mark.parametrize(
    ("interval", "start", "end", "ticks"),
    [
        ("@every 1h", "2024-11-01T06:20", "2024-11-01 07:20:00", ["01 06:20", "01 07:20"]),
        ("@every 1h", "2024-11-01T05:20:00Z", "2024-11-01T08:19:59+02:00", ["01 06:20"]),
        ("@every 12h", "2024-11-01", "2024-11-02", ["01 11:00", "01 23:00", "02 11:00"]),
        ("0 2 * * *", "2024-11-01T02:01", "2024-11-03T02:00", ["03 01:00", "04 01:00"]),
        ("@once", "2024-11-01T06:20", "2024-11-02", ["01 05:20"]),
    ],
)
def test_the_times_bound_the_ticks_and_every_counts_from_the_start(
    interval: str, start: str, end: str, ticks: list[str]
) -> None:
    job = parsed(f'interval: "{interval}", location: Europe/Berlin, start_date: {start}, end_date: {end}').job
    assert job is not None
    found = next_ticks(job, BEFORE, 9)
    assert [f"{tick.astimezone(UTC):%d %H:%M}" for tick in found] == ticks
    assert parse_job(dump_job(job), "job.yaml").job == job
    timetable = Timetable(interval, "Europe/Berlin", job.schedule.start_date, job.schedule.end_date)
    of_leader = [Upcoming().next_ms(timetable, milliseconds(at)) for at in (BEFORE, *found)]
    assert of_leader == [*map(milliseconds, found), None]


def test_midnight_is_the_same_schedule_as_its_day() -> None:
    job = parsed("start_date: 2024-11-01").job
    assert job is not None
    assert job == parsed("start_date: 2024-11-01T00:00:00Z").job
    assert job.schedule.start_date == "2024-11-01"


def test_a_replay_can_name_the_day_of_a_start_with_a_time() -> None:
    job = parsed('interval: "@every 1h", start_date: 2024-11-01T06:20').job
    assert job is not None
    request = ReplayRequest(project="p", job="job", start="2024-11-01", end="2024-11-01")
    first, _last = period_of(request, job, datetime(2025, 1, 1, tzinfo=UTC))
    assert first == datetime(2024, 11, 1, 7, 20, tzinfo=UTC)


@pytest.mark.parametrize(
    "end", ["2024-11-01T25:00", "2024-11-01T6", "2024-01-01T06:19", "2024-10-27T01:30Z", "9999-12-31T23:59Z"]
)
def test_an_end_that_is_no_time_ambiguous_or_too_early_is_refused(end: str) -> None:
    found = parsed(f"location: Europe/Berlin, start_date: 2024-01-01T06:20, end_date: {end}")
    assert (found.job, [problem.key for problem in found.problems]) == (None, ["schedule.end_date"])
