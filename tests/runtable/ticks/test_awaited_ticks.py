"""Ticks of an upstream that have no run: its schedule says whether a run waits, does without them, or fails."""

from __future__ import annotations

from unittest import mock

import pytest
from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.rows.catalog_rows import Job
from agent.runtable.rows.gate_rows import GateKind, GatePlan, OnFailure, TriggerRule, WhenDisabled
from agent.runtable.rows.model import InstanceState, Origin, Reason, RunState
from agent.runtable.rows.schedule_rows import Missed, MissedReason, ScheduleTerms, Timetable
from agent.runtable.ticks import awaited_ticks
from agent.runtable.ticks.awaited_ticks import NoRun
from agent.runtable.ticks.schedule_ticks import mark_ms
from agent.runtable.views.explain_gates import GateExplanation, explain_gates
from tests.runtable import invariants
from tests.runtable.builders import HOUR_MS, START_MS, Driver, mentions
from tests.runtable.hourly import Hourly, at, on

TICK_MS = START_MS + HOUR_MS
HOURLY = ScheduleTerms(Timetable("0 * * * *"))
BROKEN = ScheduleTerms(Timetable("0 * * * *"), obstacle="a param without a default")


@pytest.fixture
def driver() -> Driver:
    """The upstream is applied, and two of its ticks are due."""
    driver = Driver().found()
    apply_up(driver)
    driver.pass_time(2 * HOUR_MS)
    return driver


def apply_up(driver: Driver, terms: ScheduleTerms = HOURLY, *, external: bool = False) -> None:
    job = Job("n", "0" * 64, "me", "", "0 * * * *", "bq2bq", driver.now_ms)
    put = c.PutScheduledJobs(driver.now_ms, "p", {"up": job}, {}, {"up": terms}, external)
    assert driver.say(put).ok


def disable(driver: Driver) -> None:
    assert driver.say(c.DisableSchedules(driver.now_ms, "p", ("up",), "maintenance")).ok


def enable(driver: Driver) -> None:
    assert driver.say(c.EnableSchedules(driver.now_ms, "p", {"up": HOURLY})).ok


def miss(driver: Driver, reason: MissedReason, first_ms: int = TICK_MS, last_ms: int = TICK_MS) -> None:
    """The leader passes ticks over."""
    rows = driver.table.rows
    revision, missed = rows.schedules["p/up"].revision, Missed(first_ms, last_ms, 1, reason)
    mark = mark_ms(rows, "p", "up")
    assert driver.say(c.ScheduleTicks(driver.now_ms, "p", "up", "0" * 64, revision, mark, last_ms, (missed,))).ok


def wait_for(driver: Driver, *ticks_ms: int, run_id: str = "r1", **fields: object) -> None:
    fields.setdefault("disabled", WhenDisabled.MET)
    gate = GatePlan(GateKind.TICKS, "p", "up", ticks_ms=ticks_ms or (TICK_MS,), **fields)  # type: ignore[arg-type]
    assert driver.submit(run_id=run_id, gates=(gate,)).ok


def replay(driver: Driver, reason: Reason | None = None) -> None:
    """A replay runs the tick."""
    driver.submit(run_id="again", job="up", origin=Origin.REPLAY, scheduled_at_ms=TICK_MS)
    driver.go("bq2bq", reason, "again")


def told(driver: Driver, run_id: str = "r1") -> GateExplanation:
    (gate,) = explain_gates(driver.table, driver.run(run_id))
    return gate


# -- scenario 9: a disabled upstream, and one that missed a tick in an outage ------------------------------------------


def test_a_disabled_upstream_is_not_waited_for_and_the_run_says_why(driver: Driver) -> None:
    disable(driver)
    wait_for(driver)
    assert driver.run().begun
    assert told(driver).awaited[0].state == NoRun.DISABLED
    assert mentions(told(driver).why, "met", "disabled")


@pytest.mark.parametrize(
    ("on_failure", "state"), [(OnFailure.FAIL, RunState.UPSTREAM_FAILED), (OnFailure.SKIP, RunState.SKIPPED)]
)
def test_a_tick_that_was_missed_in_an_outage_decides_at_once(
    driver: Driver, on_failure: OnFailure, state: RunState
) -> None:
    wait_for(driver, on_failure=on_failure)
    assert driver.run().state is RunState.QUEUED
    miss(driver, MissedReason.OUTAGE)
    assert (driver.run().state, driver.run().finished_at_ms) == (state, driver.now_ms)
    assert "prime replay create --project p up 2023-11-14T23:13:20Z" in told(driver).why
    wait_for(driver, run_id="r2", on_failure=on_failure)
    assert driver.run("r2").state is state


def test_by_default_a_run_waits_until_a_replay_has_run_the_missed_tick(driver: Driver) -> None:
    wait_for(driver)
    miss(driver, MissedReason.LATE)
    assert not driver.run().begun
    assert told(driver).awaited[0].state == NoRun.MISSED
    assert mentions(told(driver).why, "waiting", "missed", "replay")
    replay(driver)
    assert driver.run().begun


def test_a_schedule_that_has_stopped_after_failures_is_not_done_without(driver: Driver) -> None:
    apply_up(driver, ScheduleTerms(Timetable("0 * * * *"), disable_after=1))
    driver.submit(run_id="bad", job="up", origin=Origin.SCHEDULE, scheduled_at_ms=TICK_MS)
    driver.go("bq2bq", Reason.EXIT_CODE, "bad")
    off = driver.table.rows.schedules["p/up"].off
    assert off is not None
    wait_for(driver, TICK_MS + HOUR_MS)
    assert (driver.run().begun, told(driver).awaited[0].state) == (False, NoRun.MISSED)


# -- what decides ------------------------------------------------------------------------------------------------------


def test_a_tick_that_is_due_and_will_get_its_run_is_waited_for(driver: Driver) -> None:
    wait_for(driver)
    assert (driver.run().begun, told(driver).awaited[0].state) == (False, NoRun.MISSING)


def test_disabling_the_upstream_lets_the_waiting_runs_go(driver: Driver) -> None:
    wait_for(driver)
    wait_for(driver, run_id="r2", disabled=WhenDisabled.WAIT)
    disable(driver)
    assert (driver.run("r1").begun, driver.run("r2").begun) == (True, False)
    assert ["prime replay create" in why for why in (told(driver).why, told(driver, "r2").why)] == [False, True]
    enable(driver)
    miss(driver, MissedReason.DISABLED)
    assert not driver.run("r2").begun
    assert driver.run("r2").gates[0].waits
    replay(driver)
    assert driver.run("r2").begun


def test_ticks_that_were_missed_while_the_upstream_was_disabled_are_not_waited_for(driver: Driver) -> None:
    disable(driver)
    enable(driver)
    wait_for(driver)
    assert not driver.run().begun, "the leader has not decided about the tick yet"
    miss(driver, MissedReason.DISABLED)
    assert driver.run().begun


def test_a_schedule_that_cannot_run_is_as_good_as_disabled(driver: Driver) -> None:
    wait_for(driver)
    apply_up(driver, BROKEN)
    assert driver.run().begun


def test_a_run_that_failed_counts_whatever_the_schedule_says(driver: Driver) -> None:
    replay(driver, Reason.EXIT_CODE)
    disable(driver)
    wait_for(driver, on_failure=OnFailure.FAIL)
    assert driver.run().state is RunState.UPSTREAM_FAILED


def test_ticks_of_before_the_schedule_began_here_are_not_waited_for(driver: Driver) -> None:
    wait_for(driver, START_MS - HOUR_MS, START_MS)
    assert driver.run().begun
    assert [tick.state for tick in told(driver).awaited] == [NoRun.EARLIER, NoRun.EARLIER]


def test_ticks_of_before_the_schedule_began_cost_nothing_unless_one_has_a_run() -> None:
    driver = Driver().found()
    apply_up(driver)
    driver.pass_time(2 * HOUR_MS)
    month = [START_MS - hours * HOUR_MS for hours in range(720)]
    with mock.patch.object(awaited_ticks, "awaited_tick", wraps=awaited_ticks.awaited_tick) as looked_at:
        wait_for(driver, *month)
    assert (driver.run().begun, looked_at.call_count) == (True, 0)
    driver.submit(run_id="again", job="up", origin=Origin.REPLAY, scheduled_at_ms=month[100])
    wait_for(driver, *month, run_id="r2")
    assert not driver.run("r2").begun


def test_disabling_concerns_only_the_runs_that_wait_for_undecided_ticks() -> None:
    driver = Driver().found()
    apply_up(driver)
    driver.pass_time(2 * HOUR_MS)
    miss(driver, MissedReason.OUTAGE)
    wait_for(driver)
    wait_for(driver, TICK_MS + HOUR_MS, run_id="r2")
    before = driver.table.run_changes.count
    disable(driver)
    assert set(driver.table.run_changes.since(before)) == {"r2"}
    assert (driver.run().begun, driver.run("r2").begun) == (False, True)


def test_an_apply_concerns_waiting_runs_only_if_it_changes_the_schedule() -> None:
    driver = Driver().found()
    apply_up(driver)
    driver.pass_time(2 * HOUR_MS)
    wait_for(driver)
    before = driver.table.run_changes.count
    apply_up(driver)
    assert set(driver.table.run_changes.since(before)) == set()
    apply_up(driver, BROKEN)
    assert driver.run().begun


def test_a_job_of_another_scheduler_is_waited_for_until_it_is_taken_over() -> None:
    driver = Driver().found()
    apply_up(driver, external=True)
    driver.pass_time(2 * HOUR_MS)
    wait_for(driver)
    disable(driver)
    assert not driver.run().begun, "its run is imported"
    enable(driver)
    assert driver.run().begun, "it is of before"


def test_replays_and_manual_runs_wait_for_a_run_of_every_tick(driver: Driver) -> None:
    """A replay of the upstream may be about to create it."""
    miss(driver, MissedReason.OUTAGE)
    disable(driver)
    wait_for(driver, START_MS, TICK_MS, TICK_MS + HOUR_MS, disabled=None, on_failure=OnFailure.FAIL)
    assert [tick.state for tick in told(driver).awaited] == [NoRun.MISSING] * 3


def test_a_renamed_job_has_no_runs_of_its_earlier_ticks(driver: Driver) -> None:
    gate = GatePlan(GateKind.TICKS, "p", "new", ticks_ms=(START_MS,), disabled=WhenDisabled.MET)
    driver.submit(gates=(gate,))
    assert not driver.run().begun
    row = driver.table.rows.jobs["p"]["up"]
    assert driver.say(c.RenameJob(driver.now_ms, "p", "up", "new", row, c.JobResources(), HOURLY)).ok
    assert driver.run().begun


@pytest.mark.parametrize("reason", [MissedReason.REPLAYED, MissedReason.IMPORTED])
def test_a_tick_whose_run_is_forgotten_is_waited_for_as_always(driver: Driver, reason: MissedReason) -> None:
    miss(driver, reason)
    wait_for(driver)
    assert not driver.run().begun


def test_the_trigger_rule_decides_over_the_ticks_that_are_left(driver: Driver) -> None:
    replay(driver, Reason.EXIT_CODE)
    disable(driver)
    wait_for(driver, TICK_MS, TICK_MS + HOUR_MS, rule=TriggerRule.ALL_FAILED)
    assert driver.states() == {"bq2bq": InstanceState.SCHEDULED}
    assert mentions(told(driver).why, 0, 2, 1, "disabled")


def test_many_missed_ticks_are_replayed_by_one_command(driver: Driver) -> None:
    miss(driver, MissedReason.OUTAGE, TICK_MS, TICK_MS + HOUR_MS)
    wait_for(driver, TICK_MS, TICK_MS + HOUR_MS)
    assert told(driver).why.count("prime replay create") == 1
    assert mentions(told(driver).why, 0, 2, "missed")


def test_a_gate_is_judged_when_the_awaited_schedule_disables_itself() -> None:
    driver = Hourly().begin("b")
    driver.put("a", disable_after=1)
    driver.now_ms = at(12)
    waiting = driver.accept("b", 12, replace(on("a", 12), on_failure=OnFailure.SKIP, disabled=WhenDisabled.MET))
    with mock.patch.object(invariants, "check_gates"):  # below the level, the gate is decided and waits
        driver.ran("a", 11, reason=Reason.EXIT_CODE, origin=Origin.SCHEDULE)
    assert driver.run(waiting).final


@pytest.mark.parametrize("through", [4, 10])
def test_a_gate_is_judged_when_the_awaited_schedule_leaves_its_former_timetable(through: int) -> None:
    driver = Hourly().begin("a", "b")
    driver.put("a", timetable=Timetable("30 * * * *"))
    waiting = driver.accept("b", 3, replace(on("a", 3), on_failure=OnFailure.SKIP, disabled=WhenDisabled.MET))
    assert not driver.run(waiting).final
    seen = ("0" * 64, driver.table.rows.schedules["p/a"].revision, mark_ms(driver.table.rows, "p", "a"))
    with mock.patch.object(invariants, "check_gates"):  # below the level, the gate is decided and waits
        assert driver.say(c.ScheduleTicks(driver.now_ms, "p", "a", *seen, at(through))).ok
    assert driver.run(waiting).final


def test_a_gate_is_judged_when_a_tick_of_a_stopped_schedule_is_replayed() -> None:
    driver = Hourly().begin("b")
    driver.put("a", disable_after=1)
    driver.now_ms = at(13)
    driver.ran("a", 11, reason=Reason.EXIT_CODE, origin=Origin.SCHEDULE)
    driver.report("a", 12, RunState.SKIPPED)
    waiting = driver.accept("b", 13, replace(on("a", 12, 13), disabled=WhenDisabled.MET))
    assert not driver.run(waiting).final
    with mock.patch.object(invariants, "check_gates"):  # below the level, the gate is decided and waits
        driver.accept("a", 13)
    assert driver.run(waiting).final


def test_a_rename_keeps_a_run_that_has_waited_for_a_tick_behind_those_that_were_ready_first() -> None:
    driver = Hourly().begin("up", "down")
    late, early = driver.accept("down", 0, on("up", 0)), driver.accept("down", 1)
    driver.now_ms += 1000
    driver.report("up", 0, RunState.SUCCESS)
    row = driver.table.rows.jobs["p"]["down"]
    assert driver.say(c.RenameJob(driver.now_ms, "p", "down", "new", row, c.JobResources(), HOURLY)).ok
    assert [command.run_id for command in driver.plan() if isinstance(command, c.Assign)] == [early, late]


def test_a_skip_for_input_that_its_own_task_has_skipped_leaves_no_gap() -> None:
    driver = Hourly().begin("a", "b")
    driver.report("a", 2, RunState.SKIPPED)
    driver.accept("b", 2, on("a", 2))
    assert driver.state("b", 2) == "skipped"
    assert driver.record("b").without_input.is_empty
