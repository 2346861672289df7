"""Dismissed and stale ticks in the tick record."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.rows.audit import By
from agent.runtable.rows.model import NEVER, Reason
from agent.runtable.rows.tick_rows import (
    DISMISSED_MAX,
    RANGES_MAX,
    ROOTS_MAX,
    Doubt,
    Ranges,
    Span,
    StaleBy,
    StaleEdit,
    TickRecord,
    TickState,
)
from agent.runtable.ticks.stale_ticks import edited, examined
from tests.runtable.builders import mentions
from tests.runtable.hourly import Hourly, at, hours, on


@pytest.fixture
def driver() -> Hourly:
    return Hourly().begin("up", "down")


def seen(job: str, first: int, last: int, state: TickState = TickState.FAILED) -> c.SeenTicks:
    return c.SeenTicks(f"p/{job}", at(first - 1), at(last), state)


def dismiss(driver: Hourly, *spans: c.SeenTicks, **fields: object) -> str:
    command = c.DismissTicks(driver.now_ms, spans, driver.index, "no data then", By("ana", "a1"))
    return driver.say(replace(command, **fields)).code


def found(driver: Hourly, *edits: StaleEdit, **fields: object) -> str:
    command = c.FoundStale(driver.now_ms, examined(driver.table), driver.table.rows.results_count, edits)
    return driver.say(replace(command, **fields)).code


def stale(first: int, last: int, root: str = "p/up") -> StaleEdit:
    return StaleEdit("p/down", at(first - 1), at(last), root, stale=True)


def every_other(count: int, state: TickState) -> Ranges:
    return Ranges(tuple(range(1, count + 1)), (TickState.NONE, state) * (count // 2))


def test_a_dismissal_is_audited_meets_no_dependency_and_ends_with_a_new_state_p13(driver: Hourly) -> None:
    run_id, _other = driver.failed("up", 1), driver.failed("up", 2)
    waiting = driver.accept("down", 1, on("up", 1))
    assert dismiss(driver, seen("up", 1, 2)) == "ok"
    assert (hours(driver.record("up").dismissed), driver.state("up", 1)) == ([1, 2], TickState.FAILED)
    assert not driver.run(waiting).begun
    entry = driver.table.rows.changes[-1]
    assert entry.who == "ana"
    assert mentions(entry.what, "p/up", "no data then")
    driver.clear(run_id, "bq2bq")
    assert hours(driver.record("up").dismissed) == [2]


def test_nothing_is_dismissed_if_one_tick_has_a_new_result_even_the_same_one(driver: Hourly) -> None:
    driver.failed("down", 1)
    run_id, looked = driver.failed("up", 1), driver.index
    both = seen("down", 1, 1), seen("up", 1, 1)
    driver.clear(run_id, "bq2bq")
    assert dismiss(driver, *both, seen_index=looked) == "new_result"
    driver.go("bq2bq", Reason.EXIT_CODE, run_id)
    assert dismiss(driver, *both, seen_index=looked) == "new_result"
    assert driver.record("down").dismissed == driver.record("up").dismissed == Ranges()
    assert dismiss(driver, both[0], seen_index=looked) == "ok"


def test_a_dismissal_needs_a_reason_a_job_and_ticks_of_the_past(driver: Hourly) -> None:
    driver.failed("up", 1)
    assert dismiss(driver, seen("up", 1, 1), why="") == "invalid"
    assert dismiss(driver) == "invalid"
    assert dismiss(driver, seen("up", 2, 11, TickState.NONE)) == "invalid"
    assert dismiss(driver, seen("other", 1, 1)) == "unknown_job"


@pytest.mark.parametrize(("forgotten", "code"), [(False, "too_many_dismissals"), (True, "ok")])
def test_dismissed_ranges_are_limited_and_those_of_forgotten_ticks_make_room_p12(
    driver: Hourly, forgotten: bool, code: str
) -> None:
    driver.failed("up", 1)
    states = driver.record("up").states.put(Span(NEVER, 100, TickState.FORGOTTEN if forgotten else TickState.NONE))
    driver.table.put_record("p/up", TickRecord(states, dismissed=every_other(DISMISSED_MAX, TickState.DISMISSED)))
    assert dismiss(driver, seen("up", 1, 1)) == code


def test_a_tick_stays_stale_until_each_of_its_roots_is_dismissed(driver: Hourly) -> None:
    for hour in (1, 2, 3):
        driver.ran("down", hour)
    assert found(driver, stale(1, 2), stale(2, 3, "p/other")) == "ok"
    assert dismiss(driver, seen("down", 1, 3, TickState.SUCCESS), root="p/up") == "ok"
    record = driver.record("down")
    assert (hours(record.stale), [each.root for each in record.stale_by]) == ([2, 3], ["p/other"])
    assert dismiss(driver, seen("down", 1, 3, TickState.SUCCESS)) == "ok"
    assert driver.record("down") == TickRecord(record.states)


def test_results_leave_the_queue_once_and_in_order(driver: Hourly) -> None:
    driver.ran("up", 1)
    driver.failed("up", 2)
    driver.ran("up", 3)
    assert [result.tick_ms for result in driver.table.rows.results.values()] == [at(1), at(3)]
    assert found(driver, through=3) == found(driver, stale(2, 1)) == "invalid"
    assert found(driver, replace(stale(1, 1), key="p/renamed")) == "stale"
    assert found(driver, through=1) == "ok"
    assert found(driver, stale(1, 1), after=0) == "stale"
    assert (list(driver.table.rows.results), driver.record("down").stale) == ([2], Ranges())


def test_beyond_the_limit_of_roots_no_tick_is_lost_p12() -> None:
    record = TickRecord()
    for number in range(ROOTS_MAX + 1):
        record = edited(record, stale(number % 20, number % 20, f"p/{number}"))
    assert (len(record.stale_by), hours(record.stale_by[0].ticks)) == (ROOTS_MAX, [0, 1])
    assert edited(record, StaleEdit("p/down", NEVER, at(30))) == TickRecord()


def test_beyond_the_limit_of_ranges_the_oldest_stale_ticks_are_joined_and_stay_stale_p12() -> None:
    full = every_other(RANGES_MAX, TickState.STALE)
    record = TickRecord(stale=full, stale_by=(StaleBy("p/up", full),), inherited=full)
    record = edited(record, stale(1, 1, "p/other"))
    of_up, of_other = (entry.ticks for entry in record.stale_by)
    assert len(record.stale.ends) <= RANGES_MAX
    assert all(record.stale.covers(at_ms) and of_up.covers(at_ms) for at_ms in range(2, RANGES_MAX + 1, 2))
    assert (record.stale.covers(3), of_up.covers(3)) == (True, True)
    assert (of_other.covers(3), record.inherited.covers(2)) == (False, False)
    assert not any(map(record.stale.covers, (1, RANGES_MAX - 1)))


def doubt(driver: Hourly, *ticks: int, **fields: object) -> str:
    doubts = tuple(Doubt(at(hour), "orders", 0, 100) for hour in ticks)
    return driver.say(replace(c.PutDoubts(driver.now_ms, "p/up", doubts, driver.index), **fields)).code


def accept_counts(driver: Hourly, *ticks: int, why: str = "a holiday") -> str:
    named = tuple(("p/up", at(hour)) for hour in ticks)
    return driver.say(c.DismissDoubts(driver.now_ms, named, driver.index, why, By("ana", "a1"))).code


def doubted(driver: Hourly) -> dict[int, bool]:
    return {one.tick_ms: one.dismissed for one in driver.record("up").doubts}


def test_a_doubt_is_about_one_success_and_ends_with_the_next_result(driver: Hourly) -> None:
    first = driver.ran("up", 1)
    driver.ran("up", 2)
    driver.failed("up", 3)
    judged = driver.index
    driver.ran("up", 4)
    assert doubt(driver, 1, key="p/unknown") == "unknown_job"
    assert doubt(driver, 1, 2, 3, 4, seen_index=judged) == "ok"
    assert doubted(driver) == {at(1): False, at(2): False}
    assert driver.mark_run(first).ok
    assert doubted(driver) == {at(2): False}


def test_a_dismissed_doubt_is_audited_and_is_not_raised_again(driver: Hourly) -> None:
    driver.ran("up", 1)
    driver.ran("up", 2)
    doubt(driver, 1, 2)
    assert accept_counts(driver, 1, why="") == "invalid"
    assert accept_counts(driver, 2, 3) == "new_result"
    assert accept_counts(driver, 1) == "ok"
    assert mentions(driver.table.rows.changes[-1].what, "p/up", "a holiday")
    doubt(driver, 1, 2)
    assert doubted(driver) == {at(1): True, at(2): False}


def test_a_record_keeps_the_newest_doubts_p12(driver: Hourly, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("agent.runtable.handlers.tick_commands.DOUBTS_MAX", 2)
    for hour in (3, 2, 1):
        driver.ran("up", hour)
        doubt(driver, hour)
    assert list(doubted(driver)) == [at(2), at(3)]
