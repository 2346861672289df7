"""Paused DAGs, and the runs that wait for them."""

from __future__ import annotations

import pytest

from agent.runtable import commands as c
from agent.runtable.handlers import catalog
from agent.runtable.handlers.external_runs import DATINGS_MAX
from agent.runtable.rows.catalog_rows import JobResources
from agent.runtable.rows.gate_rows import GateKind, GatePlan
from agent.runtable.rows.model import NEVER, Overlap, Reason, RunState
from agent.runtable.rows.schedule_rows import OffReason, ScheduleTerms, Timetable
from agent.runtable.table import Table
from agent.runtable.ticks.paused_dags import off_of
from agent.runtable.ticks.schedule_ticks import mark_ms
from agent.runtable.views.explain_gates import explain_gates
from tests.runtable.builders import HOUR_MS
from tests.runtable.scheduling import Scheduling

HOURLY = "0 * * * *"


@pytest.fixture
def driver() -> Scheduling:
    return Scheduling().found()


def request(driver: Scheduling, run_id: str = "r1", job: str = "d", *, pausable: bool = True) -> None:
    driver.now_ms += 1
    assert driver.submit(run_id=run_id, job=job, max_active=1, overlap=Overlap.QUEUE, pausable=pausable).ok


def reason(driver: Scheduling, job: str = "d") -> OffReason | None:
    off = off_of(driver.table.rows, f"p/{job}")
    return off and off.reason


@pytest.mark.parametrize("interval", ["", HOURLY])
def test_requested_runs_wait_for_a_paused_dag_and_then_start_in_order(driver: Scheduling, interval: str) -> None:
    driver.put_dag(interval=interval)
    driver.disable("d")
    request(driver, "r2")
    request(driver, "r1")
    assert (driver.run().state, "wrong prices" in driver.why()) == (RunState.QUEUED, True)
    request(driver, "trial", pausable=False)
    driver.go("bq2bq", run_id="trial")
    driver.put_dag(interval=interval)
    assert driver.run().behind, "an apply ends no pause"
    driver.enable("d")
    assert (driver.run("r2").begun, driver.run("r1").held) == (True, True)
    assert [gate.why for gate in explain_gates(driver.table, driver.run())] == ["met"]


def test_only_a_paused_dag_makes_runs_wait(driver: Scheduling) -> None:
    driver.put_dag()
    driver.disable("j")
    request(driver, "r1")
    request(driver, "r2", "j")
    driver.disable("d")
    assert [(run.begun, run.gates) for run in driver.table.rows.runs.values()] == [(True, [])] * 2
    assert driver.submit(run_id="r3", gates=(GatePlan(GateKind.ENABLED),)).code == "invalid"


def test_a_waiting_run_fails_at_its_queue_timeout_and_waits_again_after_a_retry(driver: Scheduling) -> None:
    """P1, P11."""
    driver.put_dag(external=True)
    assert driver.submit(job="d", pausable=True, gates=(GatePlan(GateKind.HTTP, name="ready"),)).ok
    own, later = explain_gates(driver.table, driver.run())
    assert (own.until_ms, "another scheduler" in own.why) == (driver.now_ms + 24 * HOUR_MS, True)
    assert own.what in later.why
    driver.pass_time(24 * HOUR_MS)
    assert (driver.run().state, driver.run().reason) == (RunState.FAILED, Reason.QUEUE_TIMEOUT)
    assert driver.retry("r1").ok
    assert driver.run().behind


@pytest.mark.parametrize("interval", ["", HOURLY])
def test_only_a_new_dag_begins_paused(driver: Scheduling, interval: str) -> None:
    driver.put_dag("theirs", interval, external=True)
    driver.disable("theirs")
    driver.put_dag("careful", interval, disabled=True)
    driver.put_dag("upgraded", interval, dag=False)
    driver.put_dag("upgraded", interval, external=True, disabled=True)
    found = [reason(driver, job) for job in ("theirs", "careful", "upgraded")]
    assert found == [OffReason.NOT_TAKEN_OVER, OffReason.OPERATOR, None]
    driver.enable("careful")
    driver.put_dag("careful", interval, disabled=True)
    assert (reason(driver, "careful"), mark_ms(driver.table.rows, "p", "careful")) == (None, NEVER)


def test_a_pause_outlasts_a_new_schedule_its_removal_and_a_restore(driver: Scheduling) -> None:
    driver.put_dag("other", external=True)
    driver.put_dag()
    driver.disable("d")
    request(driver)
    for interval in (HOURLY, ""):
        driver.put_dag(interval=interval)
        assert reason(driver) is OffReason.OPERATOR
    assert driver.say(c.NextGeneration(driver.now_ms)).ok
    driver.table = Table.load(driver.table.image())
    assert (reason(driver, "other"), driver.run().behind) == (OffReason.NOT_TAKEN_OVER, True)
    driver.enable("d")
    assert (reason(driver), driver.run().begun) == (None, True)


def test_a_dag_that_disables_itself_is_paused(driver: Scheduling) -> None:
    driver.put_dag(interval=HOURLY)
    driver.give(1, job="d")
    driver.go("bq2bq", Reason.EXIT_CODE, "d1")
    request(driver)
    assert (reason(driver), driver.run().behind) == (OffReason.FAILURES, True)


def test_a_pause_follows_a_rename_and_a_deletion_starts_no_run(driver: Scheduling) -> None:
    driver.put_dag(disabled=True)
    request(driver)
    row, terms = driver.table.rows.jobs["p"]["d"], ScheduleTerms(Timetable(""))
    assert driver.say(c.RenameJob(driver.now_ms, "p", "d", "e", row, JobResources(), terms)).ok
    assert (reason(driver, "d"), reason(driver, "e"), driver.run().behind) == (None, OffReason.OPERATOR, True)
    assert driver.say(c.DeleteJob(driver.now_ms, "p", "n", "e")).ok
    assert driver.run().cancelled_by is not None
    assert not driver.table.rows.runs


def test_a_run_that_an_earlier_release_left_behind_a_deleted_dag_waits_for_its_job(driver: Scheduling) -> None:
    driver.put_dag(disabled=True)
    request(driver)
    catalog.delete_job(driver.table, c.DeleteJob(driver.now_ms, "p", "n", "d"))  # without ending its runs
    assert "deleted" in driver.why()
    driver.put_dag(dag=False)
    assert driver.run().begun


def test_a_dag_keeps_its_newest_datings_through_a_pause(driver: Scheduling) -> None:
    driver.put_dag()
    jobs, terms = {"d": driver.table.rows.jobs["p"]["d"]}, {"d": ScheduleTerms(Timetable(""))}
    rules = [bytes([number]) for number in range(DATINGS_MAX + 1)]
    for rule in rules:
        assert driver.say(c.PutScheduledJobs(driver.now_ms, "p", jobs, {}, terms, dags=("d",), datings={"d": rule})).ok
    driver.disable("d")
    driver.enable("d")
    assert [one.rule for one in driver.table.rows.dags["p/d"].datings] == rules[1:]
