"""When the state of a job moves, and who may move it."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.handlers import states
from agent.runtable.rows.audit import By
from agent.runtable.rows.catalog_rows import Job
from agent.runtable.rows.model import (
    InstanceKind,
    InstancePlan,
    InstanceState,
    Limits,
    Reason,
    TriggerRule,
)
from agent.runtable.rows.schedule_rows import ScheduleTerms, Timetable
from agent.runtable.rows.state_rows import NO_ROW, RowChange, Shelf, events_shelf
from agent.runtable.runs.state_hooks import around
from agent.runtable.table import Table
from tests.runtable.builders import HOUR_MS, START_MS, Driver, hook, mentions, sensor, task

JOB = Job("n", "spec", "me", "task", "", "", 0)
ONE, TWO = b'{"a":1}', b'{"a":2}'


@pytest.fixture
def driver() -> Driver:
    driver = Driver().found()
    driver.say(c.PutJobs(START_MS, "p", {"j": JOB}))
    return driver


def saving(driver: Driver, run_id: str = "r1") -> None:
    driver.submit(*around([task()]), run_id=run_id)
    for name in ("state-load", "bq2bq"):
        driver.go(name, run_id=run_id)
    driver.plan()


def put(driver: Driver, version: int, value: bytes, run_id: str = "r1", number: int = 1, key: str = "") -> str:
    return driver.say(c.PutState(START_MS, key, version, value, (run_id, "state-save", number))).code


def by_user(driver: Driver, version: int, key: str = "p/j") -> str:
    return driver.say(c.PutState(START_MS, key, version, TWO, None, By("ann"), "again")).code


def stored(driver: Driver) -> dict[str, tuple[bytes, int]]:
    return {key: (row.value, row.version) for key, row in Table.load(driver.table.image()).rows.states.items()}


def test_a_writer_may_repeat_itself_also_after_the_loss_of_its_agent(driver: Driver) -> None:
    saving(driver)
    saving(driver, "r2")
    assert [put(driver, 0, ONE), put(driver, 0, ONE), put(driver, 0, TWO, "r2")] == ["ok", "ok", "state_moved"]
    driver.lose()
    driver.up("a2")
    driver.plan()
    assert [put(driver, 0, TWO), put(driver, 0, ONE, number=2), put(driver, 1, TWO, "gone")] == ["stale", "ok", "stale"]
    driver.cancel("r2")
    assert (put(driver, 1, TWO, "r2", 2), stored(driver)) == ("stale", {"p/j": (ONE, 1)})


def test_the_state_follows_a_rename_during_a_run_and_ends_with_its_job(driver: Driver) -> None:
    by_user(driver, 0)
    saving(driver)
    assert driver.say(c.RenameJob(START_MS, "p", "j", "k", JOB, c.JobResources(), ScheduleTerms(Timetable("")))).ok
    assert (put(driver, 1, ONE), stored(driver)) == ("ok", {"p/k": (ONE, 2)})
    driver.say(c.DeleteJob(START_MS, "p", "n", "k"))
    driver.say(c.PutJobs(START_MS, "p", {"k": replace(JOB, namespace="other")}))
    assert (put(driver, 0, ONE), stored(driver)) == ("unknown_job", {})


def test_a_user_sets_the_present_version_until_a_run_begins(driver: Driver) -> None:
    driver.submit(*around([sensor(), task()]))
    assert [by_user(driver, 0), by_user(driver, 0), by_user(driver, 0, "p/x")] == ["ok", "state_moved", "unknown_job"]
    assert mentions(driver.table.rows.changes[-1].what, "state/p/j", "again")
    driver.say(c.SetLimits(START_MS, Limits(bytes_max=1)))
    assert by_user(driver, 1) == "table_full"
    driver.go("file")
    assert by_user(driver, 1) == "state_in_use"


@pytest.mark.parametrize(
    ("last", "exit_code", "save"),
    [
        (task("b"), 1, "upstream_failed"),
        (task("b", allow_failure=True), 1, "scheduled"),
        (replace(task("b"), decides=False), 1, "skipped"),
        (task("b", skip_exit_codes=(99,)), 99, "scheduled"),
        (task("b", skip_exit_codes=(99,), is_result=True), 99, "skipped"),
        (task("b", is_result=True, at_once=0), 0, "scheduled"),
        (hook("b", InstanceKind.POST, ("a",)), 1, "upstream_failed"),
    ],
)
def test_the_state_is_saved_only_after_successful_work(
    driver: Driver, last: InstancePlan, exit_code: int, save: str
) -> None:
    driver.values = ()
    driver.submit(*around([task("a"), last]))
    driver.go("state-load")
    driver.go("a")
    driver.go("b", Reason.EXIT_CODE if exit_code else None, exit_code=exit_code)
    assert driver.states()["state-save"] == save


def test_no_work_begins_without_the_state_whatever_its_rule(driver: Driver) -> None:
    plans = hook("up", InstanceKind.SETUP), task(rule=TriggerRule.ALWAYS), hook("alarm", InstanceKind.FAIL)
    driver.submit(*around(plans))
    assert [one.instance for one in driver.plan()] == ["state-load"]
    driver.end("state-load", Reason.EXECUTOR_ERROR)
    assert [*driver.states().values()] == ["failed", *["upstream_failed"] * 3, "scheduled"]


def test_a_run_that_is_marked_as_a_whole_saves_nothing(driver: Driver) -> None:
    saving(driver)
    driver.mark("", InstanceState.SUCCESS)
    assert (put(driver, 0, ONE), stored(driver)) == ("stale", {})


def test_p12_the_states_of_assets_are_limited_and_end_with_a_test(
    driver: Driver, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(states, "ASSETS_MAX", 1)
    driver.say(c.PutTestProject(START_MS, "p.t-12345678", START_MS + HOUR_MS))
    driver.submit(task("state-save"), project="p.t-12345678")
    driver.plan()
    assert [put(driver, 0, ONE, key=key) for key in "aab"] == ["ok", "state_moved", "too_many_states"]
    ((_value, version),) = stored(driver).values()
    assert [put(driver, version, b"{}", key="a"), put(driver, 0, ONE, key="b")] == ["ok", "ok"]
    driver.say(c.DeleteTestProject(START_MS, "p.t-12345678"))
    assert (put(driver, 0, ONE, key="b"), stored(driver)) == ("unknown_project", {})


def shelve(driver: Driver, name: str, version: int, value: bytes, shelf: Shelf = Shelf.JOB, run_id: str = "r1") -> str:
    return driver.say(c.PutState(START_MS, name, version, value, (run_id, "bq2bq", 1), shelf=shelf)).code


def shelves(driver: Driver) -> dict[str, dict[str, bytes]]:
    loaded = Table.load(driver.table.image())
    assert loaded.bytes_used == driver.table.bytes_used
    return {key: {name: row.value for name, row in rows.items()} for key, rows in loaded.rows.shelves.items()}


def test_a_row_on_a_shelf_changes_only_from_the_version_that_was_read(driver: Driver) -> None:
    driver.submit(task())
    driver.submit(task(), run_id="r2")
    driver.plan()
    assert [shelve(driver, "a", 0, value) for value in (ONE, ONE, TWO)] == ["ok", "ok", "state_moved"]
    assert shelve(driver, "a", 0, ONE, run_id="r2") == "state_moved"
    version = driver.table.rows.shelves["p/j"]["a"].version
    assert [shelve(driver, "a", version, NO_ROW), shelve(driver, "a", version, NO_ROW)] == ["ok", "ok"]
    assert (shelve(driver, "a", version, TWO), shelves(driver)) == ("state_moved", {})


def test_a_shelf_follows_its_job_and_is_emptied_with_its_state(driver: Driver) -> None:
    driver.submit(task())
    driver.plan()
    shelve(driver, "a", 0, ONE)
    shelve(driver, "a", 0, TWO, Shelf.EVENTS)
    events = {"p/n/events": {"a": TWO}}
    driver.say(c.RenameJob(START_MS, "p", "j", "k", JOB, c.JobResources(), ScheduleTerms(Timetable(""))))
    assert shelves(driver) == {"p/k": {"a": ONE}, **events}
    assert (by_user(driver, 0, "p/k"), shelves(driver)) == ("ok", events)
    assert shelve(driver, "a", 0, ONE) == "ok"
    driver.say(c.DeleteJob(START_MS, "p", "n", "k"))
    assert (shelve(driver, "a", 0, ONE), shelves(driver)) == ("unknown_job", events)


def test_p12_each_shelf_has_its_own_quota_and_can_always_shrink(
    driver: Driver, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(states, "SHELF_ROWS_MAX", 2)
    monkeypatch.setattr(states, "SHELF_BYTES_MAX", 20)
    driver.submit(task())
    driver.plan()
    assert [shelve(driver, name, 0, ONE) for name in "abc"] == ["ok", "ok", "shelf_full"]
    assert shelve(driver, "c", 0, ONE, Shelf.EVENTS) == "ok"
    version = driver.table.rows.shelves["p/j"]["a"].version
    assert shelve(driver, "a", version, b'"0123456789"') == "shelf_full"
    driver.say(c.SetLimits(START_MS, Limits(bytes_max=1)))
    assert [shelve(driver, "a", version, value) for value in (b'{"a":10}', b"1")] == ["table_full", "ok"]


def test_the_released_rules_use_the_same_shelf_for_events(driver: Driver) -> None:
    driver.submit(task())
    driver.plan()
    shelve(driver, "a", 0, ONE, Shelf.EVENTS)
    assert shelves(driver) == {events_shelf("p", "n"): {"a": ONE}}


def test_the_shelves_of_a_test_project_end_with_it(driver: Driver) -> None:
    driver.say(c.PutTestProject(START_MS, "p.t-12345678", START_MS + HOUR_MS))
    driver.submit(task(), project="p.t-12345678")
    driver.plan()
    assert shelve(driver, "a", 0, ONE, Shelf.EVENTS) == "ok"
    driver.say(c.DeleteTestProject(START_MS, "p.t-12345678"))
    assert (shelve(driver, "a", 0, ONE, Shelf.EVENTS), shelves(driver)) == ("unknown_job", {})


def put_rows(driver: Driver, *changes: RowChange, namespace: str = "n", job: str = "j") -> str:
    return driver.say(c.PutStateRows(START_MS, "p", namespace, job, changes, By("ann"), "import")).code


def test_a_user_changes_several_rows_together_or_not_at_all(driver: Driver) -> None:
    first = RowChange(None, "orders", 0, ONE), RowChange(Shelf.JOB, "a", 0, ONE), RowChange(Shelf.IMPORTS, "b", 0, TWO)
    assert [put_rows(driver, *first, namespace="other"), put_rows(driver, *first, job="k")] == ["unknown_job"] * 2
    assert put_rows(driver, *first) == "ok"
    version = driver.table.rows.index
    assert put_rows(driver, RowChange(Shelf.EVENTS, "c", 0, ONE), first[0]) == "state_moved"
    assert stored(driver) == {"p/n/orders": (ONE, version)}
    assert shelves(driver) == {"p/j": {"a": ONE}, "p/n/imports": {"b": TWO}}
    assert put_rows(driver, *(replace(change, version=version, value=NO_ROW) for change in first)) == "ok"
    assert (stored(driver), shelves(driver)) == ({}, {})


def test_p12_the_rows_of_a_user_count_towards_the_same_quotas(driver: Driver, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(states, "SHELF_ROWS_MAX", 1)
    monkeypatch.setattr(states, "ASSETS_BYTES_MAX", len(ONE))
    assert put_rows(driver, *(RowChange(Shelf.JOB, name, 0, ONE) for name in "ab")) == "shelf_full"
    assert put_rows(driver, *(RowChange(None, name, 0, ONE) for name in "ab")) == "too_many_states"
    driver.say(c.SetLimits(START_MS, Limits(bytes_max=1)))
    assert put_rows(driver, RowChange(None, "a", 0, ONE)) == "table_full"
    assert (stored(driver), shelves(driver)) == ({}, {})
