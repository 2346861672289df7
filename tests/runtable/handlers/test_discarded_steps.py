"""Marks that discard the finished steps of a run that has not succeeded."""

import pytest
from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.rows.model import InstanceState, Reason
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.ticks.tick_record import state_of
from tests.runtable.builders import task
from tests.runtable.hourly import Hourly, at


def half_done(**keys):
    driver = Hourly().begin("a")
    plans = replace(task(), name="fetch", **keys), replace(task(), name="store", after=("fetch",), **keys)
    run_id = driver.accept("a", 1, plans=plans)
    driver.go("fetch", None, run_id)
    return driver, run_id


def mark(driver, run_id, instance="", state=InstanceState.FAILED):
    return driver.say(c.MarkInstance(driver.now_ms, run_id, instance, state, "me", "a1", discard_steps=True)).code


def outcome(driver, run_id):
    return driver.instance("fetch", run_id).state, state_of(driver.table, "p", "a", at(1))


@pytest.mark.parametrize("allow_failure", [False, True])
def test_an_active_run_ends_like_a_success_that_was_marked_as_failed(allow_failure):
    driver, run_id = half_done(allow_failure=allow_failure)
    driver.plan()
    driver.start("store", run_id)
    assert mark(driver, run_id) == "ok"
    driver.end("store", Reason.MARKED, run_id)
    assert outcome(driver, run_id) == (InstanceState.FAILED, TickState.MARKED_FAILED)


def test_a_failed_run_can_be_marked_as_failed_only_to_discard_its_steps():
    driver, run_id = half_done()
    driver.go("store", Reason.EXIT_CODE, run_id)
    ended = driver.finished[-1].record, driver.table.rows.finished[run_id].index
    command = c.MarkRun(driver.now_ms, run_id, *ended, "wrong prices", "me", "a1", failed=True)
    assert driver.say(command).code == "run_final"
    assert driver.say(replace(command, discard_steps=True)).ok
    assert outcome(driver, run_id) == (InstanceState.FAILED, TickState.MARKED_FAILED)


@pytest.mark.parametrize("fields", [{"instance": "store"}, {"state": InstanceState.SUCCESS}])
def test_other_marks_cannot_discard_steps(fields):
    driver, run_id = half_done()
    assert mark(driver, run_id, **fields) == "invalid"
    assert outcome(driver, run_id) == (InstanceState.SUCCESS, TickState.RUNNING)
