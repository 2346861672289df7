"""Projects for tests: no tick, no gate, no notification, few slots, and an end."""

from __future__ import annotations

import pytest

from agent.runtable import commands as c
from agent.runtable.handlers.projects_for_tests import PROJECTS_MAX
from agent.runtable.rows.catalog_rows import Job, JobResources, Plugin, Secret
from agent.runtable.rows.gate_rows import GateKind, GatePlan
from agent.runtable.rows.model import Limits, Origin, Reason, RunState
from agent.runtable.rows.notification_rows import EventKind, NotificationRule
from agent.runtable.rows.schedule_rows import ScheduleTerms, Timetable
from tests.runtable.builders import HOUR_MS, START_MS, Driver, mentions

TOLD = (NotificationRule(EventKind.FAILURE, "pager", "0"),)


@pytest.fixture
def driver() -> Driver:
    driver = Driver().found(slots=8)
    assert create(driver) == "ok"
    return driver


def create(driver: Driver, name: str = "t", keep_ms: int = HOUR_MS) -> str:
    return driver.say(c.PutTestProject(driver.now_ms, name, driver.now_ms + keep_ms)).code


def test_a_run_is_of_no_tick_and_tells_nobody(driver: Driver) -> None:
    gate = GatePlan(GateKind.TICKS, "t", "j", ticks_ms=(START_MS,), timeout_ms=HOUR_MS)
    driver.submit(run_id="waits", gates=(gate,))
    driver.submit(run_id="r1", project="t", wants=TOLD)
    assert driver.run("r1").origin is Origin.TEST
    driver.go("bq2bq", Reason.EXIT_CODE)
    driver.submit(run_id="r2", project="t")
    driver.go("bq2bq", run_id="r2")
    assert driver.run("r2").state is RunState.SUCCESS
    assert not driver.run("waits").begun
    assert not driver.table.rows.events
    assert [unsent.kind for unsent in driver.run("r1").unsent] == [EventKind.FAILURE]
    for origin in (Origin.SCHEDULE, Origin.REPLAY):
        assert driver.submit(run_id="r3", project="t", origin=origin).code == "invalid"
    report = c.ImportRun(driver.now_ms, "r3", "t", "n", "j", START_MS, RunState.SUCCESS, "me", "a1")
    assert driver.say(report).code == "invalid"


@pytest.mark.parametrize("failed", [True, False])
def test_the_mark_of_an_ended_run_tells_nobody(failed: bool) -> None:
    driver = Driver().found()
    assert create(driver) == "ok"
    driver.submit(project="t", wants=(*TOLD, NotificationRule(EventKind.SUCCESS, "pager", "1")))
    driver.go("bq2bq", None if failed else Reason.EXIT_CODE)
    ended = driver.finished[-1].record, driver.table.rows.finished["r1"].index
    marked = driver.say(c.MarkRun(driver.now_ms, "r1", *ended, "why", "me", "a1", failed=failed))
    assert (len(driver.table.rows.events), len(marked.finished[0].run.unsent)) == (0, 2 - 0)


def test_tests_take_a_quarter_of_the_slots_after_everything_else(driver: Driver) -> None:
    for number in range(3):
        driver.submit(run_id=f"test{number}", project="t")
    for number in range(7):
        driver.submit(run_id=f"work{number}", job=f"job{number}")
    driver.plan()
    assigned = {run.id for run in driver.table.rows.runs.values() if run.instances[0].attempts}
    assert assigned == {*(f"work{number}" for number in range(7)), "test0"}
    for number in range(7):
        driver.end("bq2bq", run_id=f"work{number}")
    driver.plan()
    assert mentions(driver.why(run_id="test2"), "tests", 2)


def test_its_jobs_have_no_schedule_and_share_no_resources(driver: Driver) -> None:
    def put(project: str, name: str, resources: JobResources) -> None:
        job = Job("n", "0" * 64, "me", "", "0 * * * *", "bq2bq", driver.now_ms)
        terms = ScheduleTerms(Timetable("0 * * * *"))
        applied = c.PutScheduledJobs(driver.now_ms, project, {name: job}, {name: resources}, {name: terms})
        assert driver.say(applied).ok

    for project in ("t", "p"):
        put(project, "writes", JobResources("table://x"))
        put(project, "reads", JobResources(sources=("table://x",)))
    assert list(driver.table.rows.schedules) == ["p/writes", "p/reads"]
    graph = driver.table.graph
    assert [graph.upstreams((project, "reads")) for project in ("t", "p")] == [(("t", "writes"),), (("p", "writes"),)]


def test_it_goes_with_all_that_it_has_when_it_is_deleted_or_its_time_is_over(driver: Driver) -> None:
    before = driver.table.bytes_used
    for name in ("u", "v"):
        assert create(driver, name) == "ok"
        driver.submit(run_id=f"{name}1", project=name)
        driver.go("bq2bq", run_id=f"{name}1")
        driver.submit(run_id=f"{name}2", project=name)
        driver.plan()
        assert driver.say(c.PutJobs(driver.now_ms, name, {"j": Job("n", "spec", "me", "task", "", "", 0)})).ok
        assert driver.say(c.PutPlugins(driver.now_ms, name, {"x": Plugin("yaml", driver.now_ms)})).ok
        assert driver.say(c.PutSecret(driver.now_ms, name, "", "KEY", Secret(b"x", 0))).ok
    assert driver.say(c.DeleteTestProject(driver.now_ms, "u")).ok
    driver.end("bq2bq", Reason.CANCELLED, "u2")
    driver.pass_time(HOUR_MS)
    driver.end("bq2bq", Reason.CANCELLED, "v2")
    rows = driver.table.rows
    assert (list(rows.projects), list(rows.runs), list(rows.finished)) == (["p"], [], [])
    assert not rows.secrets
    assert rows.jobs.keys() <= {"p"}
    assert not any(rows.plugins.values())
    assert driver.table.bytes_used < before
    assert driver.run("v2").state is RunState.CANCELLED


def test_what_cannot_be_is_refused(driver: Driver) -> None:
    assert create(driver) == "exists"
    assert create(driver, "w", -1) == "invalid"
    assert driver.say(c.DeleteTestProject(driver.now_ms, "p")).code == "invalid"
    assert driver.say(c.DeleteTestProject(driver.now_ms, "w")).code == "unknown_project"
    for number in range(PROJECTS_MAX - 1):
        driver.say(c.PutTestProject(driver.now_ms, f"t{number}", driver.now_ms + 1), checked=False)
    assert create(driver, "w") == "too_many_tests"
    driver.pass_time(1)
    driver.say(c.SetLimits(driver.now_ms, Limits(bytes_max=1)))
    assert create(driver, "w") == "table_full"
