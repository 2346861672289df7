"""The marks of kept folders, and why work waits for one."""

from __future__ import annotations

import pytest

from agent.runtable import commands as c
from agent.runtable.handlers import catalog
from agent.runtable.rows.audit import By
from agent.runtable.rows.kept_rows import KeptFolder
from agent.runtable.table import Table
from agent.util.kept_names import folder_label
from tests.runtable.builders import HOUR_MS, START_MS, Driver, mentions, task
from tests.runtable.teams import govern, policy

LABEL = folder_label("p/n")


@pytest.fixture
def driver() -> Driver:
    driver = Driver().found()
    driver.say(c.PutProject(START_MS, "p"))
    return driver


def record(driver: Driver, mark: str, before: str = "", key: str = "p/n") -> str:
    return driver.say(c.SetKeptFolder(START_MS, key, KeptFolder(mark, "a2", written=True), before)).code


def test_the_first_mark_counts_until_a_command_names_it(driver: Driver) -> None:
    assert [record(driver, "one"), record(driver, "two"), record(driver, "two", "other")] == ["ok", "stale", "stale"]
    assert record(driver, "one", key="q/n") == "unknown_project"
    moved = KeptFolder("two", "a1", written=False)
    assert driver.say(c.SetKeptFolder(START_MS, "p/n", moved, "one", By("ann"))).ok
    assert Table.load(driver.table.image()).rows.kept == {"p/n": moved}
    assert mentions(driver.table.rows.changes[-1].what, "keep/p/n", "a1")


def test_p12_the_folders_are_limited_and_those_of_a_test_end_with_it(
    driver: Driver, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(catalog, "KEPT_MAX", 2)
    driver.say(c.PutTestProject(START_MS, "p.t-12345678", START_MS + HOUR_MS))
    codes = [record(driver, "one", key=key) for key in ("p/n", "p.t-12345678/n", "p/third")]
    assert (codes, record(driver, "two", "one")) == (["ok", "ok", "table_full"], "ok")
    driver.say(c.DeleteTestProject(START_MS, "p.t-12345678"))
    assert list(driver.table.rows.kept) == ["p/n"]


def test_p11_work_waits_for_an_agent_that_sees_the_mark(driver: Driver) -> None:
    driver.submit(task(labels=dict([LABEL])))
    assert (driver.plan(), mentions(driver.why(), "p/n", "first suitable agent")) == ([], True)
    driver.up(labels={LABEL[0]: "Read-only file system"})
    assert mentions(driver.why(), "a1", "Read-only file system")
    driver.up()
    record(driver, "one")
    assert mentions(driver.why(), "p@n", "a2", "move-keep p/n")
    govern(driver, n=policy(run_as="ann"))
    assert mentions(driver.why(), "p@n@ann")
    driver.up("a2", labels=dict([LABEL]))
    driver.say(c.AgentDraining(START_MS, "a2", on=True))
    assert (driver.plan(), "a2 (draining)" in driver.why()) == ([], True)
    driver.lose("a2")
    assert (driver.plan(), "a2 (lost)" in driver.why()) == ([], True)
    driver.up("a3", labels=dict([LABEL]))
    assert "persistent" not in driver.why()
    assert [one.agent for one in driver.plan()] == ["a3"]
