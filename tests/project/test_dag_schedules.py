"""The job of a DAG has the ticks and the data intervals that Airflow's timetables give."""

from __future__ import annotations

from datetime import UTC, datetime
from zoneinfo import ZoneInfo

import pytest

from agent.jobspec.bundle import Bundle
from agent.jobspec.files.job import parse_job
from agent.jobspec.intervals import interval_of
from agent.jobspec.ticks import next_ticks
from agent.project.airflow import schedules
from agent.project.airflow.facts import Listed, Timing
from agent.project.jobs_files import as_yaml
from prime._contract import DAG_ROLE

DATES = {"start": datetime(2026, 3, 1, 2, tzinfo=UTC), "end": datetime(2026, 3, 2, 2, tzinfo=UTC), "catchup": True}


def window_at(job, at):
    return interval_of(Bundle(job=job, project="p", namespace="n", plugins={}), at)


@pytest.mark.parametrize(
    ("name", "fields", "intervals"),
    [
        ("CronDataInterval", {"crons": ("0 2 * * *",)}, ["1 02-2 02", "2 02-3 02"]),
        ("CronDataInterval", {"crons": ("0 5 * * *",), "zone": "+02:00"}, ["1 03-2 03"]),
        ("CronTrigger", {"crons": ("0 2 * * *",)}, ["1 02-1 02", "2 02-2 02"]),
        ("CronTrigger", {"crons": ("0 9 * * *",), "size_s": 7200}, ["1 07-1 09"]),
        ("MultipleCronTrigger", {"crons": ("0 1 * * *", "0 9 * * *")}, ["1 09-1 09", "2 01-2 01"]),
        ("DeltaDataInterval", {"every_s": 86400}, ["1 02-2 02", "2 02-3 02"]),
        ("DeltaDataInterval", {"every_s": 86400, "catchup": False}, ["2 00-3 00"]),
        ("DeltaTrigger", {"every_s": 86400}, ["1 02-1 02", "2 02-2 02"]),
        ("Once", {}, ["1 02-1 02"]),
        ("CronDataInterval", {"crons": ("0 2 * * *",), "end": DATES["start"]}, ["1 02-2 02"]),
        ("CronDataInterval", {"crons": ("0 5 * * *",), "end": DATES["start"]}, []),
        ("DeltaDataInterval", {"every_s": 86400, "end": DATES["start"]}, ["1 02-2 02"]),
        ("CronTrigger", {"crons": ("0 2 * * *",), "end": DATES["start"]}, ["1 02-1 02"]),
        ("Once", {"end": DATES["start"]}, ["1 02-1 02"]),
    ],
)
def test_the_runs_between_the_dates_of_a_dag(name: str, fields: dict[str, object], intervals: list[str]) -> None:
    timing = Timing(timetable=f"{name}Timetable", **DATES | fields)
    steps = {"a": {"task": "airflow", "config": {DAG_ROLE: "task a"}}}
    keys = {"version": 3, "name": "dag", "owner": "me", "steps": steps, **schedules.keys_of(timing)}
    job = parse_job(as_yaml(keys), "job.yaml").job
    windows = [window_at(job, tick) for tick in next_ticks(job, datetime(2026, 1, 1, tzinfo=UTC), 9)]
    assert schedules.refusal(timing) == ""
    assert ["-".join(f"{at.day} {at:%H}" for at in (one.start, one.end)) for one in windows] == intervals


def test_a_dag_may_start_at_the_earliest_datetime() -> None:
    timing = Timing(timetable="CronTriggerTimetable", crons=("0 2 * * *",), start=datetime.min.replace(tzinfo=UTC))
    assert schedules.keys_of(timing)["schedule"]["start_date"] == "2019-12-31T02:00:00Z"


def listed(*runs: str, **fields: object) -> Timing:
    """A timetable in Berlin. Each run is its time and its data interval, without the year."""
    zone = ZoneInfo("Europe/Berlin")
    times = ([datetime.fromisoformat(f"2026-{at}").replace(tzinfo=zone) for at in run.split()] for run in runs)
    seconds = tuple(tuple(int(at.timestamp()) for at in run) for run in times)
    return Timing(timetable="Own", is_own=True, zone=zone.key, listed=Listed(runs=seconds, **fields))


@pytest.mark.parametrize(
    "runs",
    [
        ("03-02T06 03-01T16:30 03-02T06", "03-02T16:30 03-02T06 03-02T16:30"),
        ("03-04T06 02-01 03-01", "04-07T06 03-01 04-01", "05-06T06 04-01 05-01"),
        ("03-28T08:30 03-27 03-28", "03-30T08:30 03-29 03-30"),
        ("03-25 03-16 03-23", "04-02 03-23 03-30"),
        ("03-04 03-01 03-01", "03-31 03-28 03-28"),
        ("03-04T20:45 03-04T20:45 03-04T20:45",),
    ],
)
def test_listed_runs_get_their_data_intervals(runs: tuple[str, ...]) -> None:
    timing = listed(*runs)
    keys = {"version": 3, "name": "dag", "owner": "me", "steps": {"a": {"task": "shell"}}, **schedules.keys_of(timing)}
    job = parse_job(as_yaml(keys), "job.yaml").job
    found = {at: window_at(job, at) for at in next_ticks(job, datetime(2026, 1, 1, tzinfo=UTC), 9)}
    seconds = tuple((at.timestamp(), one.start.timestamp(), one.end.timestamp()) for at, one in found.items())
    assert (schedules.refusal(timing), seconds) == ("", timing.listed.runs)


def test_a_timetable_that_fits_no_list_is_refused() -> None:
    with pytest.raises(ValueError, match="2026-03-08T23:00"):
        schedules.keys_of(listed("03-02 03-01 03-02", "03-09 03-06 03-09"))
    assert all(schedules.refusal(listed(**one)) for one in ({"error": "x"}, {"is_too_long": True}, {"stray": 1}))
