"""A run with a start time begins once, never early, and not long after that time."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.handlers.deployments import jobs_hash, settings_hash
from agent.runtable.rows.audit import By
from agent.runtable.rows.catalog_rows import Job, JobResources
from agent.runtable.rows.deployment_rows import KEPT_PER_NAMESPACE, Deployed
from agent.runtable.rows.gate_rows import GateKind, GatePlan
from agent.runtable.rows.model import OnAgentLost, OnePer, Origin, Overlap, Reason, RunState
from agent.runtable.rows.notification_rows import EventKind, NotificationRule
from agent.runtable.rows.schedule_rows import ScheduleTerms, Timetable
from agent.runtable.runs.later_starts import present_runs
from agent.runtable.table import Table
from agent.runtable.views.explain_gates import explain_gates
from agent.util.stamps import Stamp
from agent.util.timestamps import timestamp
from tests.runtable.builders import HOUR_MS, START_MS, mentions, task
from tests.runtable.scheduling import SPEC, Scheduling

AT_MS = START_MS + 100 * HOUR_MS  # after the timeouts of the queue and of the run
BY = By("anna", "a1")


@pytest.fixture
def driver() -> Scheduling:
    return Scheduling().found()


def ask(driver: Scheduling, run_id: str = "r1", *plans, at_ms: int = AT_MS, **more) -> None:
    driver.now_ms += 1
    assert driver.submit(*plans, run_id=run_id, start_at_ms=at_ms, **more).ok


def advance_to(driver: Scheduling, at_ms: int) -> None:
    driver.now_ms = at_ms
    assert driver.say(c.AdvanceTime(at_ms)).ok


def assert_starts_on_time(driver: Scheduling) -> None:
    advance_to(driver, AT_MS - 1)
    assert (driver.run().state, driver.run().begun) == (RunState.QUEUED, False)
    advance_to(driver, AT_MS)
    assert driver.run().begun


def test_it_waits_without_a_place_or_a_timeout_p10(driver: Scheduling) -> None:
    ask(driver, max_active=1, overlap=Overlap.QUEUE)
    driver.submit(run_id="now", max_active=1, overlap=Overlap.QUEUE)
    assert [run.id for run in present_runs(driver.table, "p", "j")] == ["now"]
    driver.go("bq2bq", run_id="now")
    (gate,) = explain_gates(driver.table, driver.run())
    assert (gate.kind, gate.until_ms, mentions(driver.why(), timestamp(AT_MS))) == ("time", AT_MS, True)
    driver.table = Table.load([driver.table.dump()])
    assert_starts_on_time(driver)
    driver.go("bq2bq")
    assert driver.run().state is RunState.SUCCESS


def test_due_runs_queue_by_time_and_then_by_request(driver: Scheduling) -> None:
    for run_id, at_ms in (("z", AT_MS), ("a", AT_MS), ("m", AT_MS - 1), ("later", AT_MS + 1)):
        ask(driver, run_id, at_ms=at_ms, one_per=OnePer("school", "north"), overlap=Overlap.QUEUE)
    advance_to(driver, AT_MS)
    index = driver.table.concurrency
    assert [list(kind(("p", "j"))) for kind in (index.active, index.held, index.behind)] == [
        ["m"],
        ["z", "a"],
        ["later"],
    ]


@pytest.mark.parametrize(("outage_ms", "is_late"), [(HOUR_MS - 1, False), (HOUR_MS, True)])
def test_lateness_counts_from_its_time_also_after_an_outage(driver: Scheduling, outage_ms: int, is_late: bool) -> None:
    ask(driver, scheduled_at_ms=AT_MS + 24 * HOUR_MS)
    advance_to(driver, AT_MS + outage_ms)
    assert (driver.run().reason is Reason.LATE) is is_late


def test_it_is_late_if_its_job_has_no_place_in_time_and_a_retry_then_starts(driver: Scheduling) -> None:
    ask(driver, max_active=1, overlap=Overlap.QUEUE)
    advance_to(driver, AT_MS - 1)
    driver.submit(run_id="slow", max_active=1, overlap=Overlap.QUEUE)
    advance_to(driver, AT_MS)
    advance_to(driver, AT_MS + HOUR_MS)
    assert (driver.run().state, driver.run().reason) == (RunState.FAILED, Reason.LATE)
    driver.cancel("slow")
    assert driver.retry("r1").ok
    assert driver.run().begun


def test_retrying_it_early_waits_again(driver: Scheduling) -> None:
    ask(driver)
    driver.cancel()
    assert driver.run().state is RunState.CANCELLED
    assert driver.retry("r1").ok
    assert_starts_on_time(driver)
    assert driver.run().start_due_ms == AT_MS + HOUR_MS


def test_its_sla_counts_from_its_time(driver: Scheduling) -> None:
    ask(driver, wants=(NotificationRule(EventKind.SLA_MISS, "pager", "notify[0]", within_ms=60_000),))
    advance_to(driver, AT_MS + 59_999)
    assert not driver.table.rows.events
    advance_to(driver, AT_MS + 60_000)
    assert len(driver.table.rows.events) == 1


def test_a_corrected_clock_does_not_move_it(driver: Scheduling) -> None:
    ask(driver)
    advance_to(driver, START_MS + 50 * HOUR_MS)
    driver.now_ms = START_MS + HOUR_MS
    assert driver.say(c.AcceptClock(driver.now_ms, BY)).ok
    assert_starts_on_time(driver)


@pytest.mark.parametrize("paused", [False, True])
def test_a_restore_before_its_time_keeps_it_even_if_it_must_not_run_twice(driver: Scheduling, paused: bool) -> None:
    ask(driver, "r1", task(on_agent_lost=OnAgentLost.FAIL))
    assert driver.say(c.NextGeneration(driver.now_ms, paused=paused)).ok
    driver.now_ms += HOUR_MS
    assert driver.say(c.ResumeCluster(driver.now_ms, False, BY)).ok is paused
    assert_starts_on_time(driver)


@pytest.mark.parametrize("paused", [False, True])
def test_a_restore_after_its_time_fails_it_because_it_may_have_run(driver: Scheduling, paused: bool) -> None:
    ask(driver)
    if paused:
        driver.say(c.NextGeneration(driver.now_ms, paused=True))
    driver.now_ms = AT_MS + 1
    assert driver.say(c.ResumeCluster(driver.now_ms, False, BY) if paused else c.NextGeneration(driver.now_ms)).ok
    assert (driver.run().state, driver.run().reason) == (RunState.FAILED, Reason.LATE)
    assert "run retry" in driver.instance("bq2bq").message


def test_a_job_has_a_limit_of_such_runs_p12(driver: Scheduling) -> None:
    driver.limit(held_max=1)
    ask(driver)
    assert driver.submit(run_id="r2", start_at_ms=AT_MS).code == "line_full"


def test_only_a_run_without_a_tick_or_other_gates_can_have_a_time(driver: Scheduling) -> None:
    gate = GatePlan(GateKind.TICKS, "p", "up", ticks_ms=(START_MS,))
    assert driver.submit(start_at_ms=AT_MS, origin=Origin.REPLAY).code == "invalid"
    assert driver.submit(start_at_ms=AT_MS, gates=(gate,)).code == "invalid"
    assert driver.submit(gates=(GatePlan(GateKind.TIME, at_ms=AT_MS),)).code == "invalid"


def cancelled(driver: Scheduling, **more) -> None:
    ask(driver, **more)
    assert driver.cancel().ok


def deploy(driver: Scheduling, namespace: str = "n", undoes: int = 0) -> None:
    driver.now_ms += 1
    settings = c.PutProject(driver.now_ms, "p", variables={"v": str(driver.now_ms)})
    record = Deployed(Stamp(0, "anna", 0), (namespace,), "undo", undoes=undoes)
    command = c.Deploy(driver.now_ms, "p", settings_hash(driver.table.rows, "p"), b"", settings, record=record)
    assert driver.say(replace(command, jobs_seen=jobs_hash(command, {}.get))).ok


@pytest.mark.parametrize(
    ("since", "code"),
    [
        ([("n", 1)], "run_withdrawn"),
        ([("", 1)], "run_withdrawn"),
        ([("n", 1), *[("n", 0)] * KEPT_PER_NAMESPACE], "run_withdrawn"),
        ([("n", 0)], "ok"),
        ([("n", 0), ("n", 2)], "ok"),
        ([("other", 1)], "ok"),
    ],
)
def test_a_retry_does_not_bring_back_an_undone_version(driver: Scheduling, since: list, code: str) -> None:
    deploy(driver)
    cancelled(driver)
    for namespace, undoes in since:
        deploy(driver, namespace, undoes)
    assert driver.retry("r1").code == code


def test_a_retry_needs_its_job_unless_it_has_started_before(driver: Scheduling) -> None:
    cancelled(driver)
    ask(driver, "started", at_ms=driver.now_ms)
    driver.go("bq2bq", Reason.EXIT_CODE, "started")
    assert driver.say(c.DeleteJob(driver.now_ms, "p", "n", "j", BY)).ok
    assert (driver.retry("r1").code, driver.retry("started").code) == ("run_withdrawn", "ok")


@pytest.mark.parametrize(
    ("namespace", "renamed_in_ms", "jobs"),
    [("n", 0, ["new"]), ("n", -1, []), ("other", 0, [])],  # the last two had that name for another job
)
def test_a_retry_follows_a_job_without_a_schedule_through_a_rename(
    driver: Scheduling, namespace: str, renamed_in_ms: int, jobs: list[str]
) -> None:
    row, terms = Job(namespace, SPEC, "me", "", "", "bq2bq", driver.now_ms), ScheduleTerms(Timetable(""))
    assert driver.say(c.PutScheduledJobs(driver.now_ms, "p", {"old": row}, {}, {"old": terms})).ok
    cancelled(driver, job="old")
    row = replace(row, former_names=(("old", driver.now_ms + renamed_in_ms),))
    assert driver.say(c.RenameJob(driver.now_ms, "p", "old", "new", row, JobResources(), terms)).ok
    assert driver.retry("r1").code == ("ok" if jobs else "run_withdrawn")
    assert [run.job for run in driver.table.rows.runs.values()] == jobs


def test_it_stays_replaced_when_the_table_forgets_it_before_its_time(driver: Scheduling) -> None:
    cancelled(driver)
    new = c.SubmitRun(
        driver.now_ms, "r2", "p", "n", "j", START_MS, Origin.MANUAL, "me", "a1", "", "", HOUR_MS, "newer", HOUR_MS,
        HOUR_MS, (task(),), start_at_ms=AT_MS, start_within_ms=HOUR_MS,
    )  # fmt: skip
    assert driver.say(c.RepeatRun(driver.now_ms, new, "r1", driver.table.rows.finished["r1"].index)).ok
    driver.table.forget_finished("r1")
    retry = c.ClearRun(driver.now_ms, "r1", ("bq2bq",), driver.finished[-1].record, 0, "me", "a1", "retry")
    assert driver.say(retry).code == "run_replaced"
