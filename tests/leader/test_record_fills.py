"""An upgraded cluster fills its tick records. It invents no success and starts no run (P13)."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from msgspec.structs import replace

from agent.errors import Refusal
from agent.jobspec.timeline import Part, Timeline
from agent.leader.schedules.due_ticks import spec_of
from agent.leader.schedules.earlier_ticks import EarlierRuns, Known, Result, earlier_spans
from agent.runtable import commands as c
from agent.runtable import levels
from agent.runtable.handlers.record_fills import SPANS_MAX
from agent.runtable.rows.gate_rows import GateKind, GatePlan, WhenDisabled
from agent.runtable.rows.model import Overlap, RunState
from agent.runtable.rows.schedule_rows import Schedule, ScheduleTerms, Timetable
from agent.runtable.rows.tick_rows import RANGES_MAX, Period, Span, TickRecord, TickState
from agent.runtable.table import Table
from agent.runtable.ticks.awaited_ticks import awaited_tick_states
from agent.store.history.history import History
from agent.util.timestamps import milliseconds
from tests.leader.scheduling import at
from tests.leader.upgrading import Upgrading
from tests.runtable.builders import HOUR_MS

pytestmark = pytest.mark.system


SUCCESS, FAILED = RunState.SUCCESS, RunState.FAILED
DAILY = "0 2 * * *"


@pytest.fixture
def line(tmp_path: Path) -> Iterator[Upgrading]:
    """A cluster with the job `j`, which is due at 02:00 from 2 March on."""
    with closing(History.open(tmp_path / "history")) as history:
        line = Upgrading(at("03-01 12:00"), history=history)
        assert line.apply("j", DAILY).ok
        yield line


def day(number: int, hour: int = 2) -> int:
    return milliseconds(at(f"03-{number:02} {hour:02}:00"))


def gate(*ticks: int, job: str = "j") -> GatePlan:
    """A gate of a scheduled run."""
    return GatePlan(GateKind.TICKS, "p", job, ticks_ms=ticks, disabled=WhenDisabled.MET)


def lose_history(line: Upgrading) -> None:
    line.history.prune(line.driver.now_ms + 1, 0)


def unfinished(line: Upgrading) -> list[tuple[str, int, bool]]:
    return [(run.job, run.scheduled_at_ms, run.begun) for run in line.driver.table.rows.runs.values()]


@pytest.mark.parametrize("lose", [lambda _line: None, lose_history, Upgrading.forget_runs])
def test_results_and_missed_ticks_come_from_the_history_or_the_table(line: Upgrading, lose) -> None:
    line.days(SUCCESS, SUCCESS, FAILED, FAILED)
    line.report("03-05 02:00", SUCCESS)
    line.sleep("03-07 12:00")
    line.days(SUCCESS)
    lose(line)
    line.filled()
    assert line.shown() == [
        ("03-02 02", 2, "success"),
        ("03-04 02", 1, "failed"),
        ("03-05 02", 1, "success"),
        ("03-06 02", 1, "outage"),
        ("03-07 02", 2, "success"),
    ]
    line.settle()
    assert not unfinished(line)
    line.days(SUCCESS)
    assert len(line.driver.table.rows.records["p/j"].states.ends) == 6, "new results meet the filled ones"


def test_a_run_that_waited_for_runs_which_the_table_forgot_begins(line: Upgrading) -> None:
    line.days(SUCCESS, SUCCESS)
    line.forget_runs()
    line.driver.submit(run_id="w", job="other", gates=(gate(day(2), day(3)),))
    line.upgrade()
    assert not line.driver.run("w").begun
    line.fill()
    assert line.driver.run("w").begun


def test_ticks_of_which_nothing_is_known_are_no_success_and_stop_nothing_that_ran_before(line: Upgrading) -> None:
    line.apply("j", DAILY, depends_on_past=True)
    line.days(SUCCESS, SUCCESS)
    line.forget_runs()
    lose_history(line)
    line.filled()
    assert line.shown() == [("03-02 02", 2, "forgotten")]
    table = line.driver.table
    assert awaited_tick_states(table, gate(day(1))) == [], "it is from before the schedule began"
    assert awaited_tick_states(table, gate(day(3))) == [FAILED]
    assert awaited_tick_states(table, replace(gate(day(3)), disabled=None)) == ["missing"], "a replay may run it"
    line.days(SUCCESS)
    assert line.shown()[1:] == [("03-04 02", 1, "success")]


def test_a_failure_from_before_the_upgrade_holds_up_a_run_that_depends_on_its_past(line: Upgrading) -> None:
    line.apply("j", DAILY, depends_on_past=True)
    line.days(SUCCESS, FAILED)
    line.forget_runs()
    line.filled()
    line.days(SUCCESS)
    assert unfinished(line) == [("j", day(4), False)]


def test_an_upgrade_opens_no_tick_older_than_seven_days(line: Upgrading) -> None:
    line.days(FAILED, SUCCESS, FAILED, FAILED, *[SUCCESS] * 6)
    line.filled()
    assert line.shown()[:4] == [
        ("03-02 02", 1, "failed, dismissed"),
        ("03-03 02", 1, "success"),
        ("03-04 02", 1, "failed, dismissed"),
        ("03-05 02", 1, "failed"),
    ]


def test_nor_does_it_open_an_old_tick_whose_run_still_waits(line: Upgrading) -> None:
    line.apply("j", DAILY, depends_on_past=True)
    line.days(FAILED, *[SUCCESS] * 9)
    line.driver.level = levels.NEWEST
    assert line.driver.up().ok
    assert line.fill()
    assert [line.shown()[place][2] for place in (1, -1)] == ["running, dismissed", "running"]


def test_a_new_schedule_gets_the_earlier_runs_of_its_job_and_none_is_dismissed(line: Upgrading) -> None:
    line.filled()
    line.sleep("03-20 12:00")
    line.report("03-02 02:00", FAILED, "k")
    line.report("03-03 02:00", SUCCESS, "k")
    line.report("03-25 02:00", SUCCESS, "k")
    line.apply("k", DAILY)
    assert line.fill()
    assert line.shown("k") == [
        ("03-02 02", 1, "failed_elsewhere"),
        ("03-03 02", 1, "success"),
        ("03-04 02", 17, "earlier"),
    ]
    assert line.driver.table.rows.records["p/k"].states.at(day(25, 1)) is TickState.NONE, "future ticks can change"


def test_ticks_that_another_scheduler_has_not_reported_stay_without_a_state(line: Upgrading) -> None:
    line.apply("k", DAILY, external=True)
    line.days(SUCCESS, SUCCESS)
    line.report("03-03 02:00", SUCCESS, "k")
    line.filled()
    assert line.shown("k") == [("03-02 02", 1, "elsewhere"), ("03-03 02", 1, "success")]


def test_runs_that_are_unfinished_during_the_upgrade_get_their_own_results(line: Upgrading) -> None:
    line.limits["j"] = (2, Overlap.SKIP)
    line.days(SUCCESS, None, None, None)
    first, second = line.driver.table.rows.runs
    line.upgrade()
    line.meanwhile = lambda _command: line.finish(first, FAILED)
    line.fill()
    assert [state for _first, _count, state in line.shown()] == ["success", "failed", "running", "overlap_skipped"]
    line.finish(second)
    assert line.shown()[2] == ("03-04 02", 1, "success")


def test_a_result_that_is_newer_than_what_the_leader_has_read_stays(line: Upgrading) -> None:
    line.days(SUCCESS, SUCCESS, SUCCESS)
    line.upgrade()
    line.report("03-02 02:00", FAILED)
    line.meanwhile = lambda _command: line.report("03-03 02:00", FAILED)
    line.fill()
    assert line.shown() == [("03-02 02", 2, "failed_elsewhere"), ("03-04 02", 1, "success")]


# -- timetables --------------------------------------------------------------------------------------------------------


def moved(line: Upgrading) -> None:
    line.days(SUCCESS, FAILED)
    line.apply("j", "0 5,17 * * *")
    line.days(SUCCESS)
    line.apply("j", "0 8 * * *")


MOVED = [("03-02 02", 1, "success"), ("03-03 02", 1, "failed"), ("03-03 17", 2, "success")]


@pytest.mark.parametrize("days", [0, 2])
def test_timetables_that_were_replaced_before_the_upgrade_are_recovered(line: Upgrading, days: int) -> None:
    moved(line)
    line.settle()
    line.days(*[SUCCESS] * days)
    line.filled()
    line.days(SUCCESS)
    assert line.shown() == [*MOVED[:2], ("03-03 17", 3 + days, "success")]
    assert [period.timetable.interval for period in line.driver.table.rows.records["p/j"].periods] == [
        DAILY,
        "0 5,17 * * *",
    ]


def test_ticks_that_were_caught_up_with_a_newer_job_belong_to_their_own_timetable(line: Upgrading) -> None:
    line.apply("j", DAILY, catch_up=True)
    line.days(SUCCESS)
    line.sleep("03-04 12:00")
    line.apply("j", "0 5 * * *", catch_up=True)
    line.days(SUCCESS)
    line.filled()
    assert line.shown() == [("03-02 02", 4, "success")]


def test_without_their_bundles_runs_off_the_timetable_count_for_their_own_time(line: Upgrading) -> None:
    line.days(SUCCESS)
    line.apply("j", "0 5 * * *")
    line.days(SUCCESS)
    line.blobs.clear()
    line.filled()
    assert line.shown() == [("03-02 02", 1, "success"), ("03-02 05", 1, "forgotten"), ("03-03 05", 1, "success")]


def test_no_timetable_is_recovered_whose_tick_would_get_the_result_of_a_newer_run(line: Upgrading) -> None:
    line.days(SUCCESS, FAILED)
    line.sleep("03-03 13:00")
    line.apply("j", "0 14 * * *")
    line.settle()
    line.upgrade()
    line.days(SUCCESS)
    assert line.fill()
    assert line.driver.table.rows.records["p/j"].periods == ()
    assert ("03-03 02", 1, "success") not in line.shown()


# -- after -------------------------------------------------------------------------------------------------------------


def test_a_job_with_after_gets_its_own_results_and_else_those_of_the_ticks_that_it_follows(line: Upgrading) -> None:
    line.apply("b", "", after="p/j")
    line.apply("a", "", after="p/b")
    line.days(SUCCESS, FAILED, None, None)
    line.finish(next(iter(line.driver.table.rows.runs)))
    line.filled()
    before = [("03-02 02", 1, "success"), ("03-03 02", 1, "followed_failed")]
    assert line.shown("b") == [*before, ("03-04 02", 1, "due"), ("03-05 02", 1, "following")]
    assert line.shown("a") == [*before, ("03-04 02", 2, "following")]
    assert unfinished(line) == [("j", day(5), True)]
    line.days(SUCCESS)
    assert line.shown("a") == [*before, ("03-04 02", 3, "success")]


def test_a_tick_of_a_job_with_after_is_no_success_because_the_followed_one_is(line: Upgrading) -> None:
    line.apply("k", "", after="p/j")
    line.days(SUCCESS, SUCCESS)
    line.forget_runs()
    lose_history(line)
    line.report("03-02 02:00", SUCCESS, "k")
    line.say(c.DeleteJob(line.driver.now_ms, "p", "n", "k"))
    line.report("03-03 02:00", SUCCESS)
    line.upgrade()
    line.report("03-02 02:00", FAILED)
    line.fill()
    assert line.shown("k") == [("03-02 02", 1, "success"), ("03-03 02", 1, "forgotten")]


def test_a_job_that_had_its_own_timetable_before_it_followed_another_keeps_those_ticks(line: Upgrading) -> None:
    line.apply("k", "0 5 * * *")
    line.days(SUCCESS, SUCCESS)
    line.apply("k", "", after="p/j")
    line.days(SUCCESS)
    line.filled()
    assert line.shown("k") == [("03-02 05", 3, "success")]


# -- during the fill ---------------------------------------------------------------------------------------------------


def test_a_job_that_is_renamed_during_the_fill_keeps_its_runs_and_the_next_one_with_its_name_gets_none(
    line: Upgrading,
) -> None:
    line.days(SUCCESS, FAILED)
    line.forget_runs()
    line.upgrade()

    def rename(_command: c.FillRecord) -> None:
        line.rename("j", "k")
        line.sleep("03-03 13:00")
        line.report("03-03 02:00", SUCCESS)
        line.apply("j", DAILY)

    line.meanwhile = rename
    assert line.fill()
    assert line.driver.table.unfilled == {"p/j", "p/k"}
    line.meanwhile = lambda _command: None
    line.fill()
    assert line.shown("k") == [("03-02 02", 1, "success"), ("03-03 02", 1, "failed")]
    assert line.shown("j") == [("03-02 02", 1, "earlier"), ("03-03 02", 1, "success")]


def test_the_next_leader_goes_on_and_an_apply_in_between_changes_no_earlier_tick(line: Upgrading) -> None:
    moved(line)
    line.upgrade()

    def die(command: c.FillRecord) -> None:
        if command.done:
            raise Refusal("no_leader", "it is dead", 503)

    line.meanwhile = die
    assert not line.fill()
    line.meanwhile = lambda _command: line.apply("j", "0 9 * * *")
    assert line.fill()
    assert line.driver.table.unfilled == Table.load([line.driver.table.dump()]).unfilled == {"p/j"}
    assert line.fill()
    assert line.shown() == MOVED


@pytest.mark.parametrize("fills_first", [True, False])
def test_a_restored_cluster_keeps_the_results_and_gives_no_run_to_later_ticks(
    line: Upgrading, fills_first: bool
) -> None:
    line.days(SUCCESS, FAILED)
    line.upgrade()
    assert not fills_first or line.fill()
    line.driver.table = Table.load([line.driver.table.dump()])
    lose_history(line)
    line.sleep("03-05 12:00")
    assert line.say(c.NextGeneration(line.driver.now_ms)).ok
    line.elect()
    line.settle()
    assert line.fill()
    assert line.shown() == [("03-02 02", 1, "success"), ("03-03 02", 1, "failed"), ("03-04 02", 2, "restored")]


def test_a_damaged_run_in_the_history_holds_up_only_its_job_and_those_after_it(line: Upgrading, tmp_path: Path) -> None:
    line.apply("k", "", after="p/j")
    line.apply("l", DAILY)
    line.days(FAILED)
    with closing(sqlite3.connect(tmp_path / "history")) as sql, sql:
        sql.execute("UPDATE finished_run SET state = 'success' WHERE job = 'j'")
    line.upgrade()
    assert not line.fill()
    assert line.driver.table.unfilled == {"p/j", "p/k"}


def test_more_ranges_than_a_record_holds_leave_the_oldest_ticks_forgotten() -> None:
    timetable, runs = Timetable("0 * * * *"), EarlierRuns()
    ticks = [day(1) + number * HOUR_MS for number in range(RANGES_MAX + 10)]
    for number, tick_ms in enumerate(ticks):
        runs.add(tick_ms, Result(tick_ms, number, TickState.FAILED if number % 2 else TickState.SUCCESS))
    timeline = Timeline((Part(spec_of(timetable)),))
    spans = earlier_spans(Known(Schedule(ScheduleTerms(timetable)), ticks[-1], TickRecord(), timeline, ticks[-1]), runs)
    assert spans[:2] == [Span(-1, ticks[9], TickState.FORGOTTEN), Span(ticks[9], ticks[10], TickState.SUCCESS)]


def test_the_table_refuses_what_no_leader_can_have_found(line: Upgrading) -> None:
    line.upgrade()
    command = c.FillRecord(line.driver.now_ms, "p", "j", line.row().revision, -1, done=True)
    period = Period(Timetable(DAILY), "", day(1))
    wrong = (
        {"spans": (Span(5, 5, TickState.SUCCESS),)},
        {"spans": (Span(4, 5, TickState.RUNNING),)},
        {"spans": (Span(4, 5, TickState.SUCCESS),) * (SPANS_MAX + 1)},
        {"periods": (period, period)},
        {"periods": (replace(period, until_ms=day(9)),)},
    )
    assert {line.say(replace(command, **fields)).code for fields in wrong} == {"invalid"}
    assert [line.say(one).code for one in (replace(command, job="k"), command, command)] == [
        "unknown_job",
        "ok",
        "stale",
    ]
