"""What the run table refuses about schedules: decisions about an older state, and requests that make no sense."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.indexes import change_list, schedule_index
from agent.runtable.rows.catalog_rows import JobResources
from agent.runtable.rows.model import Origin, RunState
from agent.runtable.rows.schedule_rows import OffReason
from agent.runtable.ticks import schedule_ticks
from agent.util.timestamps import milliseconds
from tests.leader.scheduling import Timeline, at
from tests.runtable.builders import task


@pytest.fixture
def line() -> Timeline:
    """A daily job whose tick is due, and a leader that has not looked yet."""
    line = Timeline(at("03-01 12:00"))
    line.apply("j", "0 2 * * *")
    line.sleep("03-02 12:00")
    return line


def decision(line: Timeline, **changes: Any) -> c.ScheduleTicks:
    """What a leader proposes for the tick that is due."""
    rows, tick_ms = line.driver.table.rows, milliseconds(at("03-02 02:00"))
    run = c.SubmitRun(
        *(line.driver.now_ms, "r", "p", "n", "j", tick_ms, Origin.SCHEDULE, "schedule", "a1", "", "", 1, "b", 1, 1),
        (task(),),
    )
    job, mark_ms = rows.jobs["p"]["j"], schedule_ticks.mark_ms(rows, "p", "j")
    command = c.ScheduleTicks(
        line.driver.now_ms, "p", "j", job.spec, line.row().revision, mark_ms, tick_ms, (), run, True
    )
    return replace(command, **changes)


def test_a_decision_counts_once_and_only_about_the_present_state(line: Timeline) -> None:
    now = decision(line)
    for changes, code in (
        ({"job": "none"}, "unknown_job"),
        ({"revision": now.revision + 1}, "stale"),
        ({"spec": "another"}, "stale"),
        ({"run": None}, "invalid"),
        ({"through_ms": now.mark_ms}, "invalid"),
        ({"through_ms": now.through_ms - 1}, "invalid"),
        ({"follows": True}, "stale"),
    ):
        assert line.say(replace(now, **changes)).code == code, changes
    assert [line.say(now).code for _ in range(2)] == ["ok", "stale"]


def test_a_tick_that_has_its_run_by_another_way_gets_no_second_one(line: Timeline) -> None:
    now = decision(line)
    external = replace(now.run, run_id="e", origin=Origin.EXTERNAL) if now.run is not None else None
    assert line.say(replace(now, run=external)).code == "invalid"
    assert external is not None
    assert line.say(external).code == "invalid"


def test_jobs_and_their_schedules_come_together(line: Timeline) -> None:
    job = line.driver.table.rows.jobs["p"]["j"]
    assert line.say(c.PutScheduledJobs(line.driver.now_ms, "p", {"x": job}, {}, {})).code == "invalid"
    assert line.say(c.EnableSchedules(line.driver.now_ms, "p", {"x": line.terms["j"]})).code == "unknown_job"
    assert line.say(c.DisableSchedules(line.driver.now_ms, "p", ("x",), "")).code == "unknown_job"
    line.apply("other", "0 2 * * *")
    rename = c.RenameJob(line.driver.now_ms, "p", "j", "other", job, JobResources(), line.terms["j"])
    assert line.say(rename).code == "exists"


def test_a_job_without_a_schedule_is_renamed_too(line: Timeline) -> None:
    line.apply("plain", "")
    job = line.driver.table.rows.jobs["p"]["plain"]
    rename = c.RenameJob(line.driver.now_ms, "p", "plain", "new", job, JobResources(), line.terms["plain"])
    assert line.say(rename).ok
    assert "p/new" not in line.driver.table.rows.schedules


def test_what_is_enabled_or_not_taken_over_stays_so(line: Timeline) -> None:
    line.apply("elsewhere", "0 2 * * *", external=True)
    revision = line.row().revision
    assert line.enable("j").ok
    assert line.disable("elsewhere").ok
    off = line.row("elsewhere").off
    assert (line.row().revision, off and off.reason) == (revision, OffReason.NOT_TAKEN_OVER)


def test_a_reader_that_is_far_behind_starts_anew(line: Timeline, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(change_list, "KEPT_MAX", 2)
    changes = schedule_index.ScheduleChanges()
    for key in ("a", "b", "c"):
        changes.add(key)
    assert changes.since(0) is None
    assert changes.since(1) == ["c", "b"]
    line.settle()
    assert line.driver.finished[-1].run.state is RunState.SUCCESS


@pytest.mark.parametrize("full", [{"bytes_max": 1}, {"runs_max": 1}])
def test_a_schedule_fills_the_table_less_than_people_may(line: Timeline, full: dict[str, int]) -> None:
    now, rows = decision(line), line.driver.table.rows
    line.say(c.SetLimits(line.driver.now_ms, replace(rows.limits, **full)))
    assert line.say(now).code == "table_full"
