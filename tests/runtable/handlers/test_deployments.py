"""One command stores all parts of an apply, and deleting or disabling a job ends the right runs."""

from __future__ import annotations

from functools import partial
from typing import Any

import pytest
from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.handlers.deployments import jobs_hash, settings_hash
from agent.runtable.indexes import families
from agent.runtable.rows.audit import By
from agent.runtable.rows.catalog_rows import Job, Plugin
from agent.runtable.rows.deployment_rows import Deployed
from agent.runtable.rows.model import InstanceState, Limits, Reason, RetryPolicy, RunState
from agent.runtable.rows.notification_rows import EventKind, NotificationRule
from agent.runtable.rows.schedule_rows import OffCause, ScheduleTerms, Starts, Timetable
from agent.runtable.table import Table
from agent.runtable.ticks.schedules import switch_of
from agent.util.stamps import Stamp
from tests.runtable.builders import START_MS, task
from tests.runtable.replaying import Replaying
from tests.runtable.scheduling import Scheduling

HOURLY = ScheduleTerms(Timetable("0 * * * *"))
CONTINUOUS = ScheduleTerms(Timetable(""), starts=Starts(continuous=True))
RETRIES = RetryPolicy(count=3, delay_s=60)
ANN = By("ann", "a1")
SETTINGS = c.PutProject(0, "p", variables={"table": "new"})
PLUGINS = c.PutPlugins(0, "p", {"say": Plugin("name: say", 0)})
DELETION = c.DeleteJob(0, "p", "n", "j", ANN)


@pytest.fixture
def driver() -> Scheduling:
    return Scheduling().found()


def jobs(namespace: str = "n", **terms: ScheduleTerms) -> c.PutScheduledJobs:
    rows = {name: Job(namespace, "new", "me", "", one.timetable.interval, "sh", 0) for name, one in terms.items()}
    return c.PutScheduledJobs(0, "p", rows, {}, terms)


def checked(driver: Scheduling, project: str = "p", **parts: Any) -> c.Deploy:
    rows = driver.table.rows
    command = c.Deploy(driver.now_ms, project, settings_hash(rows, project), b"", **parts)
    return replace(command, jobs_seen=jobs_hash(command, partial(families.definition, rows, project)))


def deploy(driver: Scheduling, **parts: Any) -> str:
    return driver.say(checked(driver, **parts)).code


def record(*namespaces: str) -> Deployed:
    return Deployed(Stamp(0, "ann", 0, "9f3c2ab", dirty=False), namespaces, "undo")


def cause(driver: Scheduling, name: str) -> OffCause | None:
    off = switch_of(driver.table.rows, f"p/{name}").off
    return None if off is None else off.cause


def test_a_deployment_stores_all_its_parts_and_stamps_the_edited_jobs(driver: Scheduling) -> None:
    parts = {"settings": SETTINGS, "plugins": PLUGINS, "jobs": jobs(a=HOURLY, b=HOURLY), "deletions": (DELETION,)}
    assert deploy(driver, **parts, record=record("n"), edited=("a",)) == "ok"
    rows = Table.load([driver.table.dump()]).rows
    assert (rows.projects["p"].variables, set(rows.plugins["p"])) == ({"table": "new"}, {"say"})
    stamps = {name: job.deployment for name, job in rows.jobs["p"].items()}
    assert stamps == {"a": Stamp(1, "ann", START_MS, "9f3c2ab", dirty=False), "b": None}
    assert deploy(driver, dropped_plugins=("say",)) == "ok"
    assert not driver.table.rows.plugins["p"]


@pytest.mark.parametrize(
    ("part", "code"),
    [
        ({"jobs": jobs("other", j=HOURLY)}, "exists"),
        ({"deletions": (replace(DELETION, namespace="other"),)}, "unknown_job"),
        ({"settings": replace(SETTINGS, environment="staging")}, "other_environment"),
    ],
)
def test_one_refused_part_leaves_everything_as_it_was(driver: Scheduling, part: dict[str, Any], code: str) -> None:
    driver.say(c.PutProject(0, "p", environment="production"))
    before = Table.load([driver.table.dump()]).rows
    parts = {"settings": SETTINGS, "plugins": PLUGINS, "jobs": jobs(a=HOURLY), "record": record("n")}
    assert deploy(driver, **parts | part) == code
    assert replace(driver.table.rows, index=before.index) == before


def test_a_full_table_and_an_unknown_project_refuse_a_deployment(driver: Scheduling) -> None:
    assert deploy(driver, project="other") == "unknown_project"
    assert driver.say(replace(jobs(a=HOURLY), project="other")).code == "unknown_project"
    driver.say(c.SetLimits(0, Limits(bytes_max=1)), checked=False)
    assert deploy(driver, plugins=PLUGINS) == "table_full"


def test_only_a_change_to_what_the_checks_have_read_outdates_a_deployment(driver: Scheduling) -> None:
    same_job, other_job = checked(driver, jobs=jobs(j=HOURLY)), checked(driver, jobs=jobs("team", k=HOURLY))
    before_settings = checked(driver, jobs=jobs(late=HOURLY))
    assert deploy(driver, jobs=jobs(j=HOURLY)) == "ok"
    assert (driver.say(same_job).code, driver.say(other_job).code) == ("deployed_meanwhile", "ok")
    assert deploy(driver, settings=SETTINGS) == "ok"
    assert driver.say(before_settings).code == "deployed_meanwhile"


def test_each_namespace_keeps_its_last_ten_deployments(driver: Scheduling) -> None:
    for namespaces in [("busy",), ("busy", "calm"), *[("busy",)] * 12]:
        deploy(driver, record=record(*namespaces))
    assert [one.stamp.number for one in driver.table.rows.deployments["p"].records] == [*range(14, 4, -1), 2]


def test_deleting_a_job_cancels_its_queue_and_its_waiting_retries(driver: Scheduling) -> None:
    driver.submit(task(retry=RETRIES), run_id="retrying")
    driver.go("bq2bq", Reason.EXIT_CODE, "retrying")
    driver.submit(run_id="queued")
    assert driver.say(DELETION).ok
    driver.put_job("j")
    assert not driver.table.rows.runs
    assert {(one.run.state, one.run.cancelled_by) for one in driver.finished} == {(RunState.CANCELLED, "ann")}


def test_a_begun_run_of_a_deleted_job_finishes_its_steps_without_retries(driver: Scheduling) -> None:
    driver.submit(task("first"), task("flaky", retry=RETRIES), task("last", ("first",), retry=RETRIES))
    driver.go("flaky", Reason.EXIT_CODE)
    assert driver.say(DELETION).ok
    driver.go("first")
    driver.go("last", Reason.EXIT_CODE)
    states = {"first": InstanceState.SUCCESS, "flaky": InstanceState.CANCELLED, "last": InstanceState.FAILED}
    assert (driver.states(), driver.run().state) == (states, RunState.FAILED)


def test_deleting_a_continuous_job_stops_its_run(driver: Scheduling) -> None:
    deploy(driver, jobs=jobs(poll=CONTINUOUS))
    driver.submit(job="poll")
    driver.plan()
    assert driver.say(replace(DELETION, job="poll")).ok
    assert driver.attempt().stop_wanted is Reason.CANCELLED


def test_a_job_is_not_deleted_during_its_replay() -> None:
    driver = Replaying().found()
    driver.say(jobs(j=HOURLY))
    assert driver.create().ok
    assert driver.say(DELETION).code == "job_in_replay"


def test_disabling_cancels_only_queued_runs_and_only_on_request(driver: Scheduling) -> None:
    driver.submit(run_id="begun")
    driver.plan()
    driver.submit(run_id="queued")
    command = c.DisableSchedules(0, "p", ("j",), "why", ANN)
    driver.say(command)
    assert set(driver.table.rows.runs) == {"begun", "queued"}
    driver.say(replace(command, cancels_queued=True))
    assert [(run.id, run.ending) for run in driver.table.rows.runs.values()] == [("begun", False)]


@pytest.mark.parametrize("external", [False, True])
def test_disabling_all_jobs_does_not_take_over_a_disabled_one(driver: Scheduling, external: bool) -> None:
    driver.put_job("retired")
    driver.disable("retired")
    driver.say(c.DisableSchedules(0, "p", ("j", "retired"), "maintenance", external=external, cause=OffCause.ALL))
    assert (cause(driver, "j"), cause(driver, "retired")) == (OffCause.ALL, OffCause.NAME)


def test_a_rollback_can_restore_a_job_disabled(driver: Scheduling) -> None:
    deploy(driver, jobs=jobs(cursor=HOURLY), switched_off=c.DisableSchedules(0, "p", ("cursor",), "no state"))
    assert (cause(driver, "cursor"), cause(driver, "j")) == (OffCause.NAME, None)


def test_schedules_false_disables_jobs_at_each_apply_and_later_enables_only_those(driver: Scheduling) -> None:
    driver.put_job("retired")
    driver.disable("retired")
    driver.put_dag("dag")
    names = ("j", "poll", "dag", "gone")
    assert deploy(driver, settings=SETTINGS, jobs=jobs(poll=CONTINUOUS, gone=HOURLY), schedules=False) == "ok"
    assert {cause(driver, name) for name in names} == {OffCause.ENVIRONMENT}
    driver.enable("j")
    deploy(driver, jobs=jobs("team", theirs=HOURLY), holders=("team",))
    assert (cause(driver, "j"), cause(driver, "theirs")) == (None, OffCause.ENVIRONMENT)
    deploy(driver, settings=SETTINGS, deletions=(replace(DELETION, job="gone"),))
    assert cause(driver, "j") is OffCause.ENVIRONMENT

    deploy(driver, settings=SETTINGS, schedules=True)
    assert ({cause(driver, name) for name in names}, cause(driver, "retired")) == ({None}, OffCause.NAME)


@pytest.mark.parametrize("schedules", [False, True])
def test_schedules_false_silences_notifications(driver: Scheduling, schedules: bool) -> None:
    deploy(driver, settings=SETTINGS, schedules=schedules)
    driver.submit(wants=(NotificationRule(EventKind.FAILURE, "hook", "failure"),))
    driver.go("bq2bq", Reason.EXIT_CODE)
    assert bool(driver.table.rows.events) == schedules


def test_a_rollback_cancels_only_the_runs_that_still_wait_for_their_time(driver: Scheduling) -> None:
    for run_id in ("later", "other"):
        driver.submit(run_id=run_id, start_at_ms=START_MS + 60_000)
    driver.submit(run_id="begun")
    assert deploy(driver, undone_runs=("later", "begun", "ended")) == "ok"
    assert driver.run("later").state is RunState.CANCELLED
    assert driver.table.rows.runs.keys() == {"other", "begun"}
