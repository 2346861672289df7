"""A job's runs for one file take turns, and a watcher's waiting run gives way to the file's next version."""

from __future__ import annotations

import pytest

from agent.runtable import commands as c
from agent.runtable.rows.audit import BY_WATCHER
from agent.runtable.rows.model import InstanceState, Overlap, RunState
from agent.runtable.runs.concurrency import has_later_version
from agent.runtable.table import Table
from tests.runtable.builders import Driver, mentions, task

WATCHER = f"{BY_WATCHER}j--watch"


@pytest.fixture
def driver() -> Driver:
    return Driver().found()


def ask(driver: Driver, run_id: str, file: str, most: int = 0, by: str = "me", job: str = "j") -> None:
    driver.now_ms += 1
    overlap = Overlap.QUEUE if most else Overlap.ALLOW
    assert driver.submit(run_id=run_id, file=file, max_active=most, overlap=overlap, by=by, job=job).ok


def active(driver: Driver) -> list[str]:
    return sorted(run.id for run in driver.table.rows.runs.values() if not run.held)


def finish(driver: Driver, run_id: str) -> None:
    driver.plan()
    driver.start("bq2bq", run_id)
    driver.end("bq2bq", run_id=run_id)


@pytest.mark.parametrize("most", [0, 2])
def test_runs_for_one_file_take_turns_and_hold_up_no_others(driver: Driver, most: int) -> None:
    for run_id in ("a1", "a2", "a3", "b1"):
        ask(driver, run_id, run_id[0], most)
    ask(driver, "other", "a", job="k")
    assert active(driver) == ["a1", "b1", "other"]
    assert mentions(driver.why(run_id="a2"), "a1")
    driver.table = Table.load([driver.table.dump()])
    finish(driver, "b1")
    assert active(driver) == ["a1", "other"]
    finish(driver, "a1")
    assert active(driver) == ["a2", "other"]


def test_a_serial_job_keeps_its_order(driver: Driver) -> None:
    for run_id in ("a1", "a2", "b1"):
        ask(driver, run_id, run_id[0], 1)
    finish(driver, "a1")
    assert active(driver) == ["a2"]


def test_a_new_version_skips_only_the_watchers_waiting_runs_for_its_file(driver: Driver) -> None:
    for run_id, by in (("a1", WATCHER), ("a2", WATCHER), ("b1", WATCHER), ("a3", "me"), ("a4", WATCHER)):
        ask(driver, run_id, run_id[0], 1, by)
    assert sorted(driver.table.rows.runs) == ["a1", "a3", "a4", "b1"]
    assert driver.table.rows.finished["a2"].state is RunState.SKIPPED


def test_p4_a_marked_instance_keeps_its_result_when_its_run_is_skipped(driver: Driver) -> None:
    ask(driver, "a1", "a", by=WATCHER)
    driver.submit(task(), task("second"), run_id="a2", file="a", by=WATCHER)
    run = driver.run("a2")
    assert driver.say(c.MarkInstance(driver.now_ms, "a2", "bq2bq", InstanceState.SUCCESS, "me", "a1")).ok
    ask(driver, "a3", "a", by=WATCHER)
    assert [instance.state for instance in run.instances] == [InstanceState.SUCCESS, InstanceState.SKIPPED]


def test_only_a_later_delivery_is_a_later_version(driver: Driver) -> None:
    ask(driver, "a1", "a", by=WATCHER)
    ask(driver, "a2", "a")
    ask(driver, "b1", "b", by=WATCHER)
    assert not has_later_version(driver.table, driver.run("a1"))
    ask(driver, "a3", "a", by=WATCHER)
    assert [has_later_version(driver.table, driver.run(run_id)) for run_id in ("a1", "a3")] == [True, False]
