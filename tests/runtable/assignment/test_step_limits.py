"""`max_active` limits the open attempts of a step over all runs of its job."""

from agent.runtable import commands as c
from agent.runtable.rows.model import InstancePlan, Origin, Slot
from agent.runtable.table import Table
from tests.runtable.builders import START_MS, Driver, mentions, task


def limited(most: int = 1, **plan: object) -> InstancePlan:
    return task(max_active=most, **plan)


def served(driver: Driver) -> list[str]:
    return sorted(one.run_id for one in driver.plan() if isinstance(one, c.Assign | c.SetSlot))


def with_holder(**plan: object) -> Driver:
    driver = Driver().found(slots=16)
    driver.say(c.PutProject(START_MS, "p", pools={"db": 2}))
    for run_id in ("holder", "next"):
        driver.submit(limited(**plan), run_id=run_id)
    assert served(driver) == ["holder"]
    driver.start("bq2bq", "holder")
    return driver


def test_p11_a_step_waits_for_its_holder_and_other_jobs_and_tests_do_not() -> None:
    driver = with_holder()
    assert mentions(driver.why(run_id="next"), "max_active", "holder/bq2bq")
    driver.submit(limited(), run_id="other", job="other")
    driver.submit(limited(), run_id="test", origin=Origin.TEST)
    assert served(driver) == ["other", "test"]
    driver.end("bq2bq", run_id="holder")
    assert served(driver) == ["next"]


def test_runs_with_a_new_limit_count_the_attempts_of_older_ones() -> None:
    driver = with_holder()
    for run_id in ("second", "third"):
        driver.submit(limited(2), run_id=run_id)
    assert served(driver) == ["second"]


def test_a_deferred_attempt_keeps_its_place_and_resumes_in_it() -> None:
    driver = with_holder()
    driver.say(c.SetSlot(driver.now_ms, "holder", "bq2bq", 1, Slot.LENT, lends_pool=True))
    assert served(driver) == []
    driver.say(c.SetSlot(driver.now_ms, "holder", "bq2bq", 1, Slot.WANTED))
    assert served(driver) == ["holder"]


def test_a_step_that_waits_for_its_limit_keeps_no_slot_of_its_pool_from_others() -> None:
    driver = with_holder(pool="db")
    driver.submit(task(pool="db"), run_id="other", job="other")
    assert served(driver) == ["other"]


def test_the_limit_holds_after_a_rename_and_in_a_restored_table() -> None:
    driver = with_holder()
    driver.table.rename_runs(list(driver.table.rows.runs.values()), [], "renamed")
    assert driver.table.taken.slots == Table(driver.table.rows).taken.slots
    assert served(driver) == []
