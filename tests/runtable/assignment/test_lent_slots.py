"""An attempt that only waits holds no slot, and takes one again before it goes on (P10)."""

from agent.runtable import commands as c
from agent.runtable.assignment.lent_slots import LENDERS_PER_SLOT
from agent.runtable.rows.model import Origin, Slot
from agent.runtable.table import Table
from tests.runtable.builders import START_MS, Driver, mentions, task
from tests.runtable.teams import govern, policy


def cluster(slots: int) -> Driver:
    driver = Driver().found(slots=slots)
    driver.say(c.PutProject(START_MS, "p", pools={"db": 1}))
    return driver


def ask(driver: Driver, run_id: str, slot: Slot, *, pool: bool = False, number: int = 1) -> str:
    return driver.say(c.SetSlot(driver.now_ms, run_id, "bq2bq", number, slot, pool)).code


def served(driver: Driver) -> list[str]:
    return [one.run_id for one in driver.plan() if isinstance(one, c.Assign | c.SetSlot)]


def running(driver: Driver, run_id: str, **plan: object) -> None:
    driver.submit(task(**plan), run_id=run_id)
    assert served(driver) == [run_id]
    driver.start("bq2bq", run_id)


def test_a_lent_slot_serves_other_work_and_returns_before_new_work_gets_it() -> None:
    driver = cluster(1)
    running(driver, "parent")
    assert ask(driver, "parent", Slot.LENT) == "ok"
    assert mentions(driver.why(run_id="parent"), "released its slot")
    running(driver, "child")
    driver.submit(run_id="next")
    assert ask(driver, "parent", Slot.WANTED) == "ok"
    assert (served(driver), ask(driver, "parent", Slot.TAKEN)) == ([], "stale")
    driver.end("bq2bq", run_id="child")
    assert served(driver) == ["parent"]
    assert (driver.attempt(run_id="parent").slot, served(driver)) == (Slot.TAKEN, [])


def test_a_waiting_attempt_keeps_its_pool_and_needs_no_second_slot_of_it() -> None:
    driver = cluster(4)
    running(driver, "waits", pool="db")
    ask(driver, "waits", Slot.LENT)
    driver.submit(task(pool="db"), run_id="other")
    assert served(driver) == []
    ask(driver, "waits", Slot.WANTED, pool=True)
    assert served(driver) == ["waits"]


def test_a_deferred_attempt_lends_its_pool_and_waits_for_it() -> None:
    driver = cluster(4)
    running(driver, "deferred", pool="db")
    ask(driver, "deferred", Slot.LENT, pool=True)
    running(driver, "other", pool="db")
    ask(driver, "deferred", Slot.WANTED)
    assert (served(driver), ask(driver, "deferred", Slot.TAKEN)) == ([], "stale")
    driver.end("bq2bq", run_id="other")
    driver.submit(task(pool="db"), run_id="third")
    assert served(driver) == ["deferred"]
    assert driver.table.taken.slots == {("p", "db"): 1}


def test_the_shares_of_a_team_and_of_tests_are_lent_too_also_across_a_new_policy() -> None:
    driver = cluster(4)
    driver.submit(run_id="parent", origin=Origin.TEST)
    assert served(driver) == ["parent"]
    ask(driver, "parent", Slot.LENT)
    govern(driver, n=policy(slots=1))
    driver.submit(run_id="child", origin=Origin.TEST)
    assert served(driver) == ["child"]
    ask(driver, "parent", Slot.WANTED)
    assert served(driver) == []


def test_an_agent_has_a_limit_of_waiting_attempts_and_an_end_makes_room() -> None:
    driver = cluster(1)
    codes = []
    for number in range(LENDERS_PER_SLOT + 1):
        running(driver, f"r{number}")
        codes.append(ask(driver, f"r{number}", Slot.LENT))
    assert codes == ["ok"] * LENDERS_PER_SLOT + ["too_many_waiting"]
    ask(driver, "r0", Slot.WANTED)
    driver.end("bq2bq", run_id="r0")
    assert (driver.table.busy("a1"), driver.table.wanting) == (1, {})
    assert ask(driver, f"r{LENDERS_PER_SLOT}", Slot.LENT) == "ok"


def test_requests_that_come_late_or_twice_change_nothing() -> None:
    driver = cluster(2)
    running(driver, "r1")
    assert [ask(driver, "r1", slot) for slot in (Slot.WANTED, Slot.TAKEN)] == ["ok", "stale"]
    assert (ask(driver, "r1", Slot.LENT, number=2), ask(driver, "none", Slot.LENT)) == ("stale", "unknown_run")
    assert driver.table.busy("a1") == 1
    assert [ask(driver, "r1", Slot.LENT) for _ in range(2)] == ["ok", "ok"]
    assert driver.table.busy("a1") == Table.load([driver.table.dump()]).busy("a1") == 0


def test_an_attempt_of_a_full_agent_waits_although_another_agent_has_room() -> None:
    driver = cluster(1)
    running(driver, "waits")
    ask(driver, "waits", Slot.LENT)
    running(driver, "works")
    driver.up("a2", node=2)
    ask(driver, "waits", Slot.WANTED)
    assert served(driver) == []


def test_an_attempt_that_has_kept_its_pool_goes_on_although_the_pool_is_gone() -> None:
    driver = cluster(1)
    running(driver, "waits", pool="db")
    ask(driver, "waits", Slot.LENT)
    driver.say(c.PutProject(START_MS, "p"))
    ask(driver, "waits", Slot.WANTED)
    assert served(driver) == ["waits"]


def test_a_request_of_a_pod_whose_agent_was_removed_is_stale_and_its_adopter_counts_it() -> None:
    driver = cluster(1)
    driver.up(slots=1, adoptable={"mock": "engine"})
    running(driver, "pod")
    ask(driver, "pod", Slot.LENT)
    driver.up("a2", node=2, adoptable={"mock": "engine"})
    driver.lose("a1")
    assert driver.say(c.AgentRemoved(START_MS, "a1")).ok
    assert ask(driver, "pod", Slot.WANTED) == "stale"
    driver.plan()
    assert (driver.attempt(run_id="pod").agent, driver.table.busy("a2")) == ("a2", 0)
