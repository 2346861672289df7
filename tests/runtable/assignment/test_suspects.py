"""A task that keeps dying with its agent is delayed, and rerun apart from others of its kind."""

import pytest

from agent.runtable import commands as c
from agent.runtable.assignment.planner import next_deadline_ms, plan
from agent.runtable.rows.model import Reason, RetryPolicy, RunState, Slot
from agent.runtable.table import Table
from agent.runtable.views import statistics
from tests.runtable.builders import HOUR_MS, Driver, mentions, task

MINUTE_MS = 60_000


def running(driver):
    return sorted(run_id for keys in driver.table.assigned.values() for run_id, _name in keys)


def start_all(driver):
    """Plan until nothing changes, and start what was assigned."""
    while driver.plan():
        pass
    for run_id in running(driver):
        driver.start("bq2bq", run_id)
    return running(driver)


def crash(driver, times=1, **keys):
    for _ in range(times):
        assert start_all(driver)
        driver.lose()
        driver.up(clean=True, **keys)


def submit(driver, *run_ids, **keys):
    for run_id in run_ids:
        driver.submit(task(**keys), run_id=run_id, job=run_id, project="p")


def two_suspects(**keys):
    driver = Driver().found()
    submit(driver, "big", "small", **keys)
    crash(driver, 3)
    return driver


def test_the_delay_begins_with_the_third_death_and_doubles_up_to_an_hour_p11():
    driver = Driver().found()
    submit(driver, "r1")
    crash(driver, 2)
    for minutes in (1, 2, 4, 8, 16, 32, 60, 60):
        crash(driver)
        driver.table = Table(driver.table.rows)  # a new leader
        assert next_deadline_ms(driver.table) == driver.now_ms + minutes * MINUTE_MS
        driver.now_ms += minutes * MINUTE_MS - 1
        assert plan(driver.table, driver.now_ms) == []
        assert mentions(driver.why(), "memory", driver.instance("bq2bq").number)
        assert statistics.ephemeral_demand(driver.table) == (0, 0)
        driver.pass_time(1)
        assert not mentions(driver.why(), "memory")


def test_an_agent_reruns_one_suspect_at_a_time_beside_other_work():
    driver = two_suspects()
    submit(driver, "new")
    assert start_all(driver) == ["new"]
    driver.now_ms += MINUTE_MS
    assert start_all(driver) == ["big", "new"]
    assert mentions(driver.why(run_id="small"), "big/bq2bq", "a1", "memory")
    assert next_deadline_ms(driver.table) > driver.now_ms + HOUR_MS

    crash(driver)
    assert start_all(driver) == ["new", "small"]
    driver.end("bq2bq", run_id="small")
    assert driver.run("small").state is RunState.SUCCESS


def test_each_agent_takes_a_suspect():
    driver = two_suspects()
    driver.up("a2", 1)
    driver.now_ms += MINUTE_MS
    assert start_all(driver) == ["big", "small"]
    assert {driver.attempt(run_id=run_id).agent for run_id in running(driver)} == {"a1", "a2"}


def test_a_suspect_that_waits_for_another_lets_it_run():
    driver = two_suspects()
    driver.now_ms += MINUTE_MS
    assert start_all(driver) == ["big"]
    driver.say(c.SetSlot(driver.now_ms, "big", "bq2bq", 4, Slot.LENT))
    assert start_all(driver) == ["big", "small"]


def test_a_delayed_suspect_keeps_neither_pool_slots_nor_memory():
    driver = Driver().found()
    driver.say(c.PutProject(driver.now_ms, "p", pools={"db": 2}))
    driver.up(memory_bytes=8)
    submit(driver, "big", pool="db", pool_slots=2, memory_bytes=8)
    crash(driver, 3, memory_bytes=8)
    submit(driver, "small", pool="db", memory_bytes=1)
    assert start_all(driver) == ["small"]


@pytest.mark.parametrize("reason", [Reason.AGENT_LOST, Reason.FENCED, Reason.EXIT_CODE])
def test_a_shutdown_a_drain_or_a_failure_ends_the_series(reason):
    driver = Driver().found()
    submit(driver, "r1", retry=RetryPolicy(9, 0))
    for _ in range(3):
        crash(driver, 2)
        start_all(driver)
        driver.end("bq2bq", reason)
    assert start_all(driver) == ["r1"]


def test_rebooting_drained_hosts_makes_no_suspects():
    driver = Driver().found()
    submit(driver, "r1")
    for _ in range(4):
        assert start_all(driver) == ["r1"]
        driver.say(c.AgentDraining(driver.now_ms, "a1", on=True))
        driver.lose()
        driver.up(clean=True)
        driver.say(c.AgentDraining(driver.now_ms, "a1", on=False))


def test_an_attempt_that_never_started_neither_counts_nor_ends_the_series():
    driver = Driver().found()
    submit(driver, "r1")
    crash(driver, 2)
    driver.plan()
    driver.lose()
    driver.up(clean=True)
    crash(driver)
    assert start_all(driver) == []


def test_an_agent_that_returns_in_time_reports_the_death_itself():
    driver = Driver().found()
    submit(driver, "r1")
    for _ in range(3):
        assert start_all(driver) == ["r1"]
        driver.end("bq2bq", Reason.AGENT_LOST, facts={"lost": "abruptly"})
    assert start_all(driver) == []


def test_a_suspect_gives_up_at_its_queue_timeout_and_a_clear_starts_afresh_p1():
    driver = Driver().found()
    driver.submit(queue_timeout_ms=MINUTE_MS // 2)
    crash(driver, 3)
    driver.pass_time(MINUTE_MS // 2)
    assert driver.run().reason is Reason.QUEUE_TIMEOUT
    ended = (driver.finished[-1].record, driver.index)
    assert driver.say(c.ClearRun(driver.now_ms, "r1", ("bq2bq",), *ended, "me", "a1", "retry")).ok
    assert start_all(driver) == ["r1"]
