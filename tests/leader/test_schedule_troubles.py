"""Schedules under bad luck: errors in one job, clocks that were wrong, and a cluster that was restored."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import timedelta

import pytest

from agent.errors import Refusal
from agent.leader.schedules.scheduler import RETRY_MS_MAX, Tick
from agent.runtable import commands as c
from agent.runtable.rows.catalog_rows import JobResources
from agent.runtable.rows.model import OnAgentLost, RunState
from agent.runtable.rows.schedule_rows import MissedReason
from tests.leader.scheduling import Timeline, at
from tests.runtable.builders import HOUR_MS, task

pytestmark = pytest.mark.system


DAYS = ["03-02 02:00", "03-03 02:00"]


@pytest.mark.parametrize(
    "timetable",
    [
        {"location": "Mars/Base"},  # this host does not know a zone that the host of the apply knew
        {"start_date": "9999-12-31", "interval": "@once"},
    ],
)
def test_a_schedule_that_raises_an_error_harms_only_itself(timetable: dict[str, str]) -> None:
    line = Timeline(at("03-01 12:00"))
    line.apply("bad", timetable.pop("interval", "0 2 * * *"), **timetable)
    line.apply("good", "0 2 * * *")
    before = line.driver.index
    line.until("03-03 12:00")
    assert (line.given("bad"), line.given("good")) == ([], DAYS)
    assert line.driver.index - before < 10, "it costs no entries of the log"
    line.apply("bad", "0 3 * * *")
    line.until("03-04 12:00")
    assert line.given("bad")[-1:] == ["03-04 03:00"]


@pytest.mark.parametrize("start", ["0001-01-01", "2026-01-01", "2026-03-01", "2026-03-02"])
@pytest.mark.parametrize("catch_up", [False, True])
def test_9999_12_31_is_no_end(start: str, catch_up: bool) -> None:
    line = Timeline(at("03-01 12:00"))
    line.apply("j", "0 2 * * *", start_date=start, end_date="9999-12-31")
    line.apply("j", "0 2 * * *", start_date=start, end_date="9999-12-31", catch_up=catch_up)
    line.until("03-02 12:00")
    line.sleep("03-04 12:00")
    line.until("03-05 12:00")
    assert line.given()[-1:] == ["03-05 02:00"]


@pytest.mark.parametrize("terms", [{"depends_on_past": True}, {"at_once": 1}])
def test_the_last_tick_that_is_caught_up_follows_when_the_one_before_has_ended(terms: dict[str, int]) -> None:
    line = Timeline(at("03-01 12:00"), ends=None)
    line.apply("j", "0 * * * *", catch_up=True, **terms)
    line.sleep("03-01 14:30")
    line.settle()
    assert line.given() == ["03-01 13:00"]
    line.finish(next(iter(line.driver.table.rows.runs)))
    line.settle()
    assert line.given() == ["03-01 13:00", "03-01 14:00"]
    line.ends = RunState.SUCCESS
    line.until("03-01 16:10")
    assert line.given()[2:] == ["03-01 15:00", "03-01 16:00"]


def test_a_change_while_the_table_is_ahead_of_the_clock_costs_few_entries() -> None:
    line = Timeline(at("03-01 12:00"))
    line.apply("j", "0 * * * *")
    line.apply("edited", "0 * * * *")
    line.disable("j")
    line.say(c.SetLimits(line.driver.now_ms + HOUR_MS, line.driver.table.rows.limits))
    line.enable("j")
    line.apply("edited", "30 * * * *")
    line.apply("new", "0 * * * *")
    line.apply("new", "30 * * * *")
    before = line.driver.index
    for _ in range(50):
        line.sleep(line.now + timedelta(seconds=2))
        line.settle()
    assert line.driver.index - before < 10
    line.until("03-01 15:00")
    assert line.given("j") == ["03-01 14:00", "03-01 15:00"]
    assert line.given("edited") == ["03-01 13:00", "03-01 13:30", "03-01 14:30"]
    assert line.given("new") == ["03-01 13:30", "03-01 14:30"]


def test_a_job_that_is_applied_after_a_restore_does_not_repeat_what_may_have_run() -> None:
    line = Timeline(at("03-01 12:00"), plans=(task(on_agent_lost=OnAgentLost.FAIL),))
    line.say(c.NextGeneration(line.driver.now_ms))
    line.driver.up("a2", 8)
    line.apply("j", "0 2 * * *", catch_up=True, start_date="2026-02-20")
    line.until("03-02 12:00")
    assert line.given() == DAYS[:1]
    assert line.missed() == [("02-21 02:00", "03-01 02:00", 9, MissedReason.RESTORED)]


def test_a_run_that_the_table_never_accepts_is_missed() -> None:
    line = Timeline(at("03-01 12:00"))
    line.apply("j", "0 2 * * *")
    line.apply("good", "0 2 * * *")
    line.plans = (task(after=("nothing",)),)
    line.until("03-02 12:00")
    assert line.missed() == [(DAYS[0], DAYS[0], 1, MissedReason.INVALID)]


def test_a_tick_that_is_refused_again_and_again_is_proposed_less_often() -> None:
    line = Timeline(at("03-01 12:00"))
    line.apply("j", "0 2 * * *")
    refused: list[int] = []

    def lose(command: object) -> bool:
        refused.append(line.driver.now_ms)
        return line.now < at("03-02 03:00")

    line.lose = lose
    line.until("03-02 03:05")
    assert len(refused) < 2 * 3_600_000 // RETRY_MS_MAX + 10
    assert line.given() == DAYS[:1]


def test_an_error_while_runs_are_made_delays_only_the_job_that_causes_it(monkeypatch: pytest.MonkeyPatch) -> None:
    line = Timeline(at("03-01 12:00"))
    for name in ("good", "j", "other"):
        line.apply(name, "0 2 * * *")
    run_of = line._run

    def fail(tick: Tick) -> c.SubmitRun:
        if tick.job == "j":
            raise KeyError("something nobody thought of")
        return run_of(tick)

    monkeypatch.setattr(line, "_run", fail)
    line.until("03-02 12:00")
    assert [line.given(name) for name in ("good", "j", "other")] == [DAYS[:1], [], DAYS[:1]]
    monkeypatch.undo()
    line.until("03-02 12:01")
    assert line.given() == DAYS[:1]


def test_a_job_that_gets_the_name_of_a_deleted_one_keeps_its_place() -> None:
    line = Timeline(at("03-01 12:00"))
    line.apply("b", "0 * * * *")
    line.apply("a", "0 * * * *", catch_up=True)
    line.sleep("03-01 15:10")
    line.settle()
    line.say(c.DeleteJob(line.driver.now_ms, "p", "n", "b"))
    row = line.driver.table.rows.jobs["p"]["a"]
    assert line.say(c.RenameJob(line.driver.now_ms, "p", "a", "b", row, JobResources(), line.terms["a"])).ok
    line.until("03-01 16:10")
    assert line.given("b")[-1:] == ["03-01 16:00"]


def test_a_job_that_fails_all_that_are_stored_with_it_does_not_do_so_for_ever(monkeypatch: pytest.MonkeyPatch) -> None:
    line = Timeline(at("03-01 12:00"))
    names = [f"j{number}" for number in range(50)]
    for name in names:
        line.apply(name, "0 2 * * *")
    make = line.make

    async def fail(ticks: Sequence[Tick]) -> Sequence[c.SubmitRun | Refusal]:
        if any(tick.job == "j7" for tick in ticks):
            return [Refusal("not_stored", "a blob is missing", 503)] * len(ticks)
        return await make(ticks)

    monkeypatch.setattr(line, "make", fail)
    line.until("03-02 02:01")
    assert [name for name in names if not line.given(name)] == ["j7"]


def test_a_tick_that_could_only_start_too_late_is_missed() -> None:
    line = Timeline(at("03-01 12:00"))
    line.apply("j", "0 2 * * *", start_within_ms=HOUR_MS)
    line.sleep("03-02 02:59")
    line.settle()
    line.sleep("03-03 03:01")
    line.settle()
    assert (line.given(), line.missed()) == (DAYS[:1], [(DAYS[1], DAYS[1], 1, MissedReason.LATE)])


def test_a_run_that_was_made_of_an_older_job_is_made_again(monkeypatch: pytest.MonkeyPatch) -> None:
    line = Timeline(at("03-01 12:00"))
    line.apply("j", "0 2 * * *")
    make, made = line.make, list[str]()

    async def apply_meanwhile(ticks: Sequence[Tick]) -> Sequence[c.SubmitRun | Refusal]:
        made.append(ticks[0].spec)
        if len(made) == 1:
            line.apply("j", "0 2 * * *")
        return await make(ticks)

    monkeypatch.setattr(line, "make", apply_meanwhile)
    line.until("03-02 02:01")
    assert line.given() == DAYS[:1]
    assert len(made) == 2
    assert made[1] == line.driver.table.rows.jobs["p"]["j"].spec
