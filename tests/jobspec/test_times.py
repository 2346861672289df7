"""`schedule.times`: its ticks, windows and errors."""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from itertools import pairwise

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from agent.jobspec.bundle import timing_bundle
from agent.jobspec.files.job import ParsedJob, dump_job, parse_job
from agent.jobspec.intervals import interval_of
from agent.jobspec.ticks import next_ticks
from agent.jobspec.timeline import BEGINNING_MS, END_MS, Part, Timeline, reaching_back
from agent.util.timestamps import milliseconds
from tests.framework.effort import examples

START = datetime(2026, 1, 1, tzinfo=UTC)
WORK = {"task": {"name": "shell", "window": {"preset": "incremental"}}}


def parsed(times: object, work: dict = WORK, parents: tuple = (), **keys: object) -> ParsedJob:
    schedule = {"start_date": "2026-01-01", "times": times, **keys}
    job = {"version": 3, "name": "close", "owner": "me", "schedule": schedule, **work}
    return parse_job(json.dumps(job), "job.yaml", parents)


def day(number: int) -> datetime:
    return START.replace(day=number)


@settings(max_examples=examples(60))
@given(st.lists(st.integers(-(10**6), 10**8), max_size=40), st.integers(1, 10**8), st.booleans())
def test_each_time_after_the_start_is_a_tick_and_the_windows_meet(some: list[int], one: int, final: bool) -> None:
    times = [START + timedelta(seconds=seconds) for seconds in (*some, one)]
    job = parsed([*map(str, times)], final=final).job
    ticks, timeline = sorted({at for at in times if at > START}), Timeline.of(job.schedule)
    assert next_ticks(job, START - timedelta(days=99), 99) == ticks
    assert timeline.listed(BEGINNING_MS, END_MS, 99) == tuple(map(milliseconds, ticks))
    assert (timeline.count(BEGINNING_MS, END_MS), timeline.latest_ms(milliseconds(ticks[0]) - 1)) == (len(ticks), None)
    windows = [interval_of(timing_bundle(job, "p", "n", {}), at) for at in ticks]
    assert [(one.start, one.end) for one in windows] == list(pairwise((START, *ticks)))
    assert parse_job(dump_job(job), "job.yaml").job == job


def test_local_times_follow_the_clock_as_cron_does() -> None:
    times = ["2026-10-25T02:30", "2026-03-29 02:30", "2026-10-25T02:30+02:00", "2026-07-01", "2026-12-25T00:30"]
    job = parsed(times, location="Europe/Berlin", **{"except": ["2026-12-25"]}).job
    ticks = [f"{at:%m-%d %H:%M}" for at in next_ticks(job, START, 9)]
    assert ticks == ["03-29 01:30", "06-30 22:00", "10-25 00:30", "10-25 01:30"]
    assert job.schedule.text == "4 times until 2026-10-25T01:30:00Z"


@pytest.mark.parametrize(("at", "window"), [(1, (1, 1)), (7, (5, 9)), (20, (9, 20))])
def test_a_manual_run_has_a_window_at_any_time(at: int, window: tuple[int, int]) -> None:
    found = interval_of(timing_bundle(parsed(["2026-01-05", "2026-01-09"]).job, "p", "n", {}), day(at))
    assert (found.start.day, found.end.day) == window


def test_only_the_listed_runs_of_a_dag_have_its_window() -> None:
    work = {"window": {"size": "1d"}, "steps": {"a": {"task": "airflow", "config": {"PRIME_AIRFLOW": "task a"}}}}
    bundle = timing_bundle(parsed(["2026-01-05", "2026-01-09"], work).job, "p", "n", {})
    assert [interval_of(bundle, day(at)).start.day for at in (7, 9)] == [5, 8]


def test_a_new_list_changes_no_past_tick() -> None:
    old, new = parsed(["2026-01-05", "2026-01-09"]).job, parsed(["2026-01-03", "2026-01-06", "2026-01-12"]).job
    now_ms = milliseconds(day(7))
    timeline = reaching_back((Part(old.schedule, through_ms=now_ms), Part(new.schedule, now_ms)))
    assert list(timeline.within(BEGINNING_MS, END_MS)) == [milliseconds(day(5)), milliseconds(day(12))]
    assert interval_of(replace(timing_bundle(new, "p", "n", {}), timetables=timeline.parts), day(12)).start == day(5)


def test_a_list_replaces_an_inherited_interval_and_is_stored_in_few_bytes() -> None:
    times = [f"{START + timedelta(days=number):%F}T06:00" for number in range(2000)]
    job = parsed(times, parents=(("this.yaml", "schedule: {interval: '@daily'}"),), location="Europe/Berlin").job
    assert 2000 < len(job.schedule.interval) < 6100


@pytest.mark.parametrize(
    ("times", "keys", "key"),
    [
        ([], {}, "times"),
        ("2026-02-01", {}, "times"),
        (["2026-02-01"] * 2001, {}, "times"),
        (["2026-02-01", "2026-02-30"], {}, "times[1]"),
        (["1 Feb"], {}, "times[0]"),
        (["9999-12-31"], {}, "times[0]"),
        (["2025-02-01"], {}, "times"),
        (["2026-02-01"], {"interval": "@daily"}, "times"),
        (["2026-02-01"], {"after": "other"}, "times"),
        (["2026-02-01"], {"start_date": None}, "start_date"),
        (["2026-02-01"], {"start_date": "0001-01-01"}, "times"),
        (["2026-02-01"], {"except": ["Monday"]}, "except[0]"),
        (None, {"interval": "@times 1 1"}, "interval"),
    ],
)
def test_wrong_times_are_refused_at_their_key(times: object, keys: dict, key: str) -> None:
    found = parsed(times, **keys)
    assert (found.job, {problem.key for problem in found.problems}) == (None, {f"schedule.{key}"})


def test_a_time_at_the_start_and_a_final_interval_get_a_warning() -> None:
    found = parsed(["2026-01-01", "2026-02-01"]), parsed(None, interval="@daily", final=True)
    assert [problem.key for one in found if one.job for problem in one.problems] == ["schedule.times", "schedule.final"]
