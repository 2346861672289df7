"""With `behavior.one_per`, runs with the same value take turns, and a run without one works alone."""

from __future__ import annotations

import pytest

from agent.runtable.rows.gate_rows import GateKind, GatePlan
from agent.runtable.rows.model import OnePer, Overlap, Reason, RunState
from agent.runtable.table import Table
from tests.runtable.builders import HOUR_MS, START_MS, mentions
from tests.runtable.scheduling import Scheduling

UPSTREAM = GatePlan(GateKind.TICKS, "p", "up", ticks_ms=(START_MS,))


@pytest.fixture
def driver() -> Scheduling:
    return Scheduling().found()


def ask(driver: Scheduling, *run_ids: str, most: int = 0, param: str | None = "school", **more) -> None:
    """Request runs whose value is the letter in their ID. `_` stands for no value, and no param for no key."""
    for run_id in run_ids:
        driver.now_ms += 1
        one_per = param and OnePer(param, run_id[0].strip("_"))
        overlap = Overlap.QUEUE if most or param else Overlap.ALLOW
        assert driver.submit(run_id=run_id, one_per=one_per, max_active=most, overlap=overlap, **more).ok


def active(driver: Scheduling) -> list[str]:
    return sorted(run.id for run in driver.table.rows.runs.values() if not run.held)


def finish(driver: Scheduling, run_id: str, reason: Reason | None = None) -> None:
    driver.go("bq2bq", reason, run_id)


def test_equal_values_take_turns_in_order_and_hold_up_no_others(driver: Scheduling) -> None:
    ask(driver, "a1", "a3", "a2", "b1")
    ask(driver, "a9", job="k")
    assert active(driver) == ["a1", "a9", "b1"]
    assert mentions(driver.why(run_id="a2"), "a1", "school")
    driver.table = Table.load([driver.table.dump()])
    finish(driver, "a1")
    assert active(driver) == ["a3", "a9", "b1"]


def test_a_run_without_a_value_works_alone_and_is_not_overtaken(driver: Scheduling) -> None:
    ask(driver, "a1", "b1", "_1", "c1", "d1")
    assert (active(driver), mentions(driver.why(run_id="c1"), "_1")) == (["a1", "b1"], True)
    finish(driver, "a1")
    assert active(driver) == ["b1"]
    finish(driver, "b1")
    assert active(driver) == ["_1"]
    finish(driver, "_1")
    assert active(driver) == ["c1", "d1"]


def test_cancelling_a_queued_run_frees_those_behind_it(driver: Scheduling) -> None:
    ask(driver, "a1", "_1", "b1")
    driver.cancel("_1")
    assert active(driver) == ["a1", "b1"]


def test_the_limit_counts_all_values_and_a_blocked_run_takes_no_place(driver: Scheduling) -> None:
    ask(driver, "a1", "a2", "b1", "c1", most=2)
    assert active(driver) == ["a1", "b1"]
    finish(driver, "b1")
    assert active(driver) == ["a1", "c1"]
    ask(driver, "d1", most=2)
    finish(driver, "a1")
    assert active(driver) == ["a2", "c1"]


@pytest.mark.parametrize(("before", "after"), [(None, "school"), ("school", None), ("school", "region")])
def test_runs_from_before_and_after_a_change_to_the_key_take_turns(driver: Scheduling, before, after) -> None:
    ask(driver, "a1", "b1", param=before)
    ask(driver, "c1", "d1", param=after)
    assert (active(driver), mentions(driver.why(run_id="c1"), "a1")) == (["a1", "b1"], True)
    finish(driver, "a1")
    finish(driver, "b1")
    assert active(driver) == ["c1", "d1"]


def test_a_retry_keeps_its_value(driver: Scheduling) -> None:
    ask(driver, "a1", "a2", "b1")
    finish(driver, "a1", Reason.EXIT_CODE)
    assert driver.retry("a1").ok
    assert active(driver) == ["a2", "b1"]
    finish(driver, "a2")
    assert active(driver) == ["a1", "b1"]


def test_a_run_keeps_its_value_while_it_waits_for_a_dependency(driver: Scheduling) -> None:
    ask(driver, "a1", most=1, gates=(UPSTREAM,))
    ask(driver, "a2", "b1", most=1, scheduled_at_ms=START_MS - HOUR_MS)
    assert active(driver) == ["a1"]


def test_no_place_is_lent_to_a_run_with_a_value(driver: Scheduling) -> None:
    ask(driver, "x1", most=1, param=None, gates=(UPSTREAM,))
    ask(driver, "a1", most=1, scheduled_at_ms=START_MS - HOUR_MS)
    assert (driver.run("x1").lends, active(driver)) == (True, ["x1"])


def test_all_values_share_the_queue_and_its_timeout_p12(driver: Scheduling) -> None:
    driver.limit(held_max=2)
    ask(driver, "a1", "b1", "a2", "b2", queue_timeout_ms=HOUR_MS, gates=(UPSTREAM,))
    assert driver.submit(run_id="a3", one_per=OnePer("school", "a"), overlap=Overlap.QUEUE).code == "line_full"
    ask(driver, "c1")
    driver.pass_time(2 * HOUR_MS)
    assert (driver.run("a2").state, driver.run("a2").reason) == (RunState.FAILED, Reason.QUEUE_TIMEOUT)
