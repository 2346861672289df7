"""The migration of the run table at the entry that raises its level."""

import pytest

from agent.runtable import commands as c
from agent.runtable import levels
from agent.runtable.rows.agent_rows import Agent
from agent.runtable.rows.catalog_rows import Job, JobResources, TableRead
from agent.runtable.table import Table
from tests.runtable.builders import Driver, table_at


def upgrade_agent(driver):
    agent = Agent("a1", 0, "", "", 4, ("mock",), "0", level=levels.NEWEST)
    assert driver.say(c.AgentUp(driver.now_ms, agent)).ok
    assert driver.table.rows.level == levels.NEWEST


@pytest.mark.parametrize("level", [1, 17, levels.PREVIOUS])
def test_an_agent_that_loads_a_snapshot_counts_the_same_size_before_and_after(level):
    driver = Driver(table_at(level), level=level).found()
    driver.submit()
    before = driver.table.bytes_used
    assert Table.load([driver.table.dump()]).bytes_used == before

    upgrade_agent(driver)
    assert Table.load([driver.table.dump()]).bytes_used == driver.table.bytes_used > before


def test_masking_is_turned_on_once():
    driver = Driver(table_at(levels.PREVIOUS), level=levels.PREVIOUS).found()
    assert not driver.table.rows.limits.mask_secrets
    off = c.SetLimits(driver.now_ms, driver.table.rows.limits)
    upgrade_agent(driver)
    assert driver.table.rows.limits.mask_secrets

    assert driver.say(off).ok
    upgrade_agent(driver)
    assert not driver.table.rows.limits.mask_secrets


def test_a_job_from_before_level_4_reads_its_sources():
    driver = Driver(table_at(3), level=3).found()
    job = Job("n", "0" * 64, "me", "", "", "bq2bq", 0)
    assert driver.say(c.PutProject(driver.now_ms, "p")).ok
    resources = {"report": JobResources("db://report", ("db://orders",))}
    assert driver.say(c.ApplyJobs(driver.now_ms, "p", {"report": job}, resources)).ok
    upgrade_agent(driver)
    assert driver.table.rows.resources["p"]["report"].reads == (TableRead("db://orders"),)
