"""A repair runs its plan and no more, and records the ticks that it could not start."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.rows.gate_rows import TriggerRule, WhenDisabled
from agent.runtable.rows.model import Reason, RunState
from agent.runtable.rows.schedule_rows import Timetable
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.ticks.awaited_ticks import awaited_tick_states
from tests.runtable.hourly import at, on
from tests.runtable.repairing import Repairing, repaired


def followed() -> Repairing:
    """f runs after a, and a repair has only a."""
    driver = Repairing()
    driver.begin("a", "b")
    driver.put("f", timetable=Timetable(""), after="p/a")
    driver.now_ms = at(13)
    driver.repair(repaired("a", 11), repaired("b", 0))
    return driver


def test_the_run_of_a_repair_starts_no_job_after_it() -> None:
    driver = followed()
    assert driver.work() == ["a11", "b0"]
    assert (driver.state("f", 11), driver.table.rows.schedules["p/f"].pending) == (TickState.OUTAGE, ())


def test_a_disabled_job_after_a_repaired_one_misses_nothing() -> None:
    driver = followed()
    assert driver.say(c.DisableSchedules(driver.now_ms, "p", ("f",), "paused")).ok
    driver.work()
    assert driver.state("f", 11) is TickState.DISABLED


@pytest.mark.parametrize("ended", [False, True])
def test_an_operators_retry_of_a_repairs_run_starts_the_jobs_after_it(*, ended: bool) -> None:
    driver = followed()
    driver.lead()
    run_id = next(run.id for run in driver.going() if run.job == "a")
    driver.finish("a11", Reason.EXIT_CODE)
    if ended:
        driver.work()
        driver.pass_time(1000)
    driver.clear(run_id, "bq2bq")
    driver.go("bq2bq", None, run_id)
    assert driver.table.rows.schedules["p/f"].pending == (at(11),)


def test_ticks_that_never_ran_are_recorded_as_blocked_and_no_gate_does_without_them() -> None:
    driver = Repairing(awaits={"b": ["a"]})
    driver.begin("a", "b")
    gate = replace(on("b", 1), disabled=WhenDisabled.MET)
    driver.repair(repaired("a", 0, 1), repaired("b", 0, 1))
    assert driver.work("a1") == ["a0", "a1", "b0"]
    assert (driver.state("b", 1), driver.replay().blocked) == (TickState.BLOCKED, 1)
    assert awaited_tick_states(driver.table, gate) == [RunState.UPSTREAM_FAILED]


def test_a_resume_takes_valid_new_templates_for_the_jobs_that_it_has() -> None:
    driver = followed()
    driver.stop()
    new = replace(repaired("a"), at_once=3)
    resume = c.ResumeReplay(driver.now_ms, "r-1", "me", "a1", latest=(new, repaired("other")))
    assert driver.say(replace(resume, latest=(replace(new, bundle="unlike its run"),))).code == "invalid"
    assert driver.say(resume).ok
    assert driver.replay().plan.jobs == (replace(repaired("a", 11), at_once=3), repaired("b", 0))


@pytest.mark.parametrize(
    ("hours", "rule", "state"),
    [
        ((0, 1), TriggerRule.ALL_SUCCESS, TickState.INPUT_SKIPPED),
        ((1,), TriggerRule.ALL_SUCCESS, TickState.SKIPPED),
        ((0, 1), TriggerRule.NONE_SKIPPED, TickState.SKIPPED),
    ],
)
def test_a_skip_that_drops_other_input_has_its_own_state(hours, rule, state) -> None:
    driver = Repairing()
    driver.begin("a", "b")
    driver.ran("a", 0)
    driver.report("a", 1, RunState.SKIPPED)
    driver.accept("b", 1, replace(on("a", *hours), rule=rule))
    assert driver.state("b", 1) is state
