"""What becomes of events: each its next try and its end, an endpoint that fails left alone, all of it bounded."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from agent.runtable import codec
from agent.runtable import commands as c
from agent.runtable.notify import notification_delivery, notifications
from agent.runtable.rows.audit import Audit
from agent.runtable.rows.notification_rows import Event, EventKind, EventState, NotificationRule
from agent.runtable.table import Table
from tests.runtable import invariants
from tests.runtable.builders import HOUR_MS, Driver, mentions

MINUTE_MS = 60_000
DAY_MS = 24 * HOUR_MS


@pytest.fixture
def driver() -> Driver:
    return Driver().found()


def tell(driver: Driver, count: int = 1, endpoint: str = "e", kind: EventKind = EventKind.REPLAY) -> list[str]:
    """Let so many things happen that an endpoint wants to know. Returns the events' ids."""
    before = set(driver.table.rows.events)
    for number in range(count):
        subject = notifications.Subject(id=f"{endpoint}{number}", project="p", namespace="n", job="j", bundle="b")
        notifications.notify(driver.table, subject, (NotificationRule(kind, endpoint, "p"),), kind)
    return [one for one in driver.table.rows.events if one not in before]


def fail(driver: Driver, event_id: str, error: str = "no", wait_ms: int = 0, *, final: bool = False) -> Event | None:
    """A try fails. Returns the event, if it waits still."""
    tries = driver.table.rows.events[event_id].tries
    assert driver.say(c.NotDelivered(driver.now_ms, event_id, tries, error, wait_ms, final)).ok
    return driver.table.rows.events.get(event_id)


def retry(driver: Driver, event_id: str) -> str:
    return driver.say(c.RetryEvent(driver.now_ms, event_id, "me", "a1", "10.0.0.1")).code


def due(driver: Driver, *busy: str) -> list[str]:
    return [event.id for event in notification_delivery.due(driver.table, driver.now_ms, busy.__contains__)]


def next_ms(driver: Driver, *busy: str) -> int | None:
    found = notification_delivery.next_check_ms(driver.table, driver.now_ms, busy.__contains__)
    return None if found is None else found - driver.now_ms


# -- tries -------------------------------------------------------------------------------------------------------------


def test_a_delivered_event_waits_no_more_stays_to_be_seen_and_is_not_delivered_twice(driver: Driver) -> None:
    (event_id,) = tell(driver)
    assert driver.table.rows.events[event_id].outcome is EventState.WAITING
    assert fail(driver, event_id)
    driver.pass_time(5000)
    assert driver.say(c.Delivered(driver.now_ms, event_id)).ok
    assert (driver.table.rows.events, driver.table.outbox, driver.table.rows.endpoints) == ({}, {}, {})
    kept = notification_delivery.as_seen(driver.table, driver.table.rows.delivered[event_id])
    assert (kept.outcome, kept.ended_ms, kept.tries, kept.error) == (EventState.DELIVERED, driver.now_ms, 1, "")
    assert driver.say(c.Delivered(driver.now_ms, event_id)).code == "unknown_event"
    assert driver.say(c.NotDelivered(driver.now_ms, event_id, 0, "late")).code == "unknown_event"


def test_tries_are_further_apart_each_time_up_to_a_cap(driver: Driver) -> None:
    (event_id,) = tell(driver)
    waits = []
    for tries in range(13):
        event = fail(driver, event_id)
        assert event is not None
        waits.append((event.next_due_ms - driver.now_ms) // 1000)
        assert (event.tries, event.error) == (tries + 1, "no")
    assert waits == [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 900, 900, 900]
    assert driver.say(c.NotDelivered(driver.now_ms, event_id, 3, "no")).code == "stale"


def test_an_endpoint_may_ask_to_be_left_alone_for_an_hour_at_most(driver: Driver) -> None:
    (event_id,) = tell(driver)
    for asked_ms, wait_ms in ((30_000, 30_000), (99 * HOUR_MS, HOUR_MS)):
        event = fail(driver, event_id, "busy", asked_ms)
        assert event is not None
        assert event == notification_delivery.as_seen(driver.table, event)
        assert event.next_due_ms == driver.now_ms + wait_ms


def test_an_event_ends_after_a_day_with_its_reason(driver: Driver) -> None:
    (event_id,) = tell(driver)
    fail(driver, event_id, "it answered 500")
    driver.pass_time(notification_delivery.GIVE_UP_MS)
    assert driver.table.rows.events == {}
    lost = driver.table.rows.given_up[event_id]
    assert (lost.outcome, lost.tries, lost.ended_ms) == (EventState.GIVEN_UP, 1, driver.now_ms)
    assert mentions(lost.error, "it answered 500")
    assert driver.table.rows.events_given_up == 1


def test_an_event_that_was_never_tried_ends_as_well_p1(driver: Driver) -> None:
    (event_id,) = tell(driver)
    driver.pass_time(notification_delivery.GIVE_UP_MS)
    assert driver.table.rows.given_up[event_id].error


def test_what_has_no_sense_to_try_again_is_given_up_at_once_and_says_why_p11(driver: Driver) -> None:
    first, second = tell(driver, 2)
    assert fail(driver, first, "there is no secret", final=True) is None
    assert fail(driver, second, "", final=True) is None
    lost = driver.table.rows.given_up
    assert [event.tries for event in lost.values()] == [1, 1]
    assert lost[first].error == "there is no secret"
    assert lost[second].error


# -- endpoints ---------------------------------------------------------------------------------------------------------


def test_an_endpoint_that_has_failed_is_left_alone_with_all_that_waits_for_it_and_says_why_p11(driver: Driver) -> None:
    first, second = tell(driver, 2)
    (other,) = tell(driver, 1, "other")
    assert due(driver) == [first, other]
    assert due(driver, "e") == [other]
    for failures, wait_ms in ((1, 1000), (2, 2000)):
        fail(driver, first, f"no {failures}")
        waits = notification_delivery.as_seen(driver.table, driver.table.rows.events[second])
        assert (waits.tries, waits.error, waits.next_due_ms) == (0, f"no {failures}", driver.now_ms + wait_ms)
        assert (due(driver), next_ms(driver, "other")) == ([other], wait_ms)
        driver.pass_time(wait_ms)
        assert due(driver) == [other, second], "the one that has failed comes last, and sends what was tried least"
    driver.table = Table.load([driver.table.dump()])  # so a new leader leaves it alone as well
    assert driver.table.rows.endpoints["e"].failures == 2
    driver.say(c.Delivered(driver.now_ms, second))
    assert driver.table.rows.endpoints == {}


def test_what_is_not_taken_holds_up_none_behind_it(driver: Driver) -> None:
    first, second, third = tell(driver, 3)
    fail(driver, first, "it answered 500")
    driver.pass_time(1000)
    for event_id in (second, third):
        assert due(driver) == [event_id]
        driver.say(c.Delivered(driver.now_ms, event_id))
    assert due(driver) == [first]
    fail(driver, first)
    assert (due(driver), next_ms(driver), next_ms(driver, "e")) == ([], 1000, None)


def told_of_run(driver: Driver, kind: EventKind, endpoint: str = "e") -> str:
    """Let a run end in some way, of which an endpoint is told. Returns the event's id."""
    driver.now_ms += 1
    driver.say(c.AdvanceTime(driver.now_ms))
    subject = notifications.Subject(id="r1", project="p", namespace="n", job="j", bundle="b")
    notifications.notify(driver.table, subject, (NotificationRule(kind, endpoint, kind),), kind)
    return next(reversed(driver.table.outbox[endpoint]))


def test_what_is_told_of_the_end_of_a_run_stays_in_order_through_retries_and_a_change_of_the_leader(
    driver: Driver,
) -> None:
    failed, resolved = (told_of_run(driver, kind) for kind in (EventKind.FAILURE, EventKind.RESOLVED))
    (other,) = tell(driver)
    fail(driver, failed, "it answered 429", 2000)
    assert next_ms(driver) == 2000
    driver.pass_time(1000)
    fail(driver, other)
    driver.pass_time(2000)
    driver.table = Table.load([driver.table.dump()])
    assert due(driver) == [failed], "both were tried once, and the resolution waits for the failure"
    assert retry(driver, failed) == "ok", (
        "an operator's retry makes it the newest of the outbox, not the last to be sent"
    )
    for event_id in (failed, resolved):
        assert event_id in due(driver)
        driver.say(c.Delivered(driver.now_ms, event_id))
        driver.say(c.Delivered(driver.now_ms, other))


@pytest.mark.parametrize("final", [True, False])
def test_the_end_of_a_run_is_told_once_an_earlier_event_of_it_was_given_up(driver: Driver, final: bool) -> None:
    failed = told_of_run(driver, EventKind.FAILURE)
    driver.pass_time(HOUR_MS)
    resolved = told_of_run(driver, EventKind.RESOLVED)
    assert due(driver) == [failed]
    fail(driver, failed, final=final)
    driver.pass_time(DAY_MS - HOUR_MS)
    assert due(driver) == [resolved]


def test_an_event_that_waits_alone_is_looked_at_when_it_is_due_and_its_endpoint_is_free(driver: Driver) -> None:
    first, second = tell(driver, 2)
    for _ in range(3):
        fail(driver, first)
    driver.say(c.Delivered(driver.now_ms, second))
    assert (due(driver), next_ms(driver)) == ([], 4000)


def test_an_endpoint_that_has_taken_one_may_want_no_more_for_a_while(driver: Driver) -> None:
    first, second = tell(driver, 2)
    driver.say(c.Delivered(driver.now_ms, first, 1000))
    assert (due(driver), next_ms(driver)) == ([], 1000)
    assert driver.table.rows.endpoints["e"].failures == 0
    driver.pass_time(1000)
    assert due(driver) == [second]
    driver.say(c.Delivered(driver.now_ms, second, 1000))
    assert driver.table.rows.endpoints == {}


@pytest.mark.system
@pytest.mark.no_cover  # measured, it takes three times as long
def test_an_endpoint_that_is_dead_for_days_costs_little_delays_no_other_and_gets_what_waits_once_it_is_back_p12(
    driver: Driver,
) -> None:
    """An event a minute for it and for another one, of which it takes none for three days."""
    sent = {"dead": 0, "good": 0}
    delays_ms = []
    for minute in range(3 * 24 * 60):
        driver.now_ms += MINUTE_MS
        driver.say(c.AdvanceTime(driver.now_ms), checked=False)
        tell(driver, 1, "dead")
        tell(driver, 1, "good")
        for event_id in due(driver):
            event = driver.table.rows.events[event_id]
            sent[event.endpoint] += 1
            word: codec.AnyCommand = c.Delivered(driver.now_ms, event_id)
            if event.endpoint == "dead":
                word = c.NotDelivered(driver.now_ms, event_id, event.tries, "no answer within 10 s")
            else:
                delays_ms.append(driver.now_ms - event.at_ms)
            driver.say(word, checked=False)
        if minute % 500 == 0:
            invariants.check(driver.table)
    assert (sent["good"], set(delays_ms)) == (3 * 24 * 60, {0})
    assert sent["dead"] < 3 * 24 * 4 + 15
    rows = driver.table.rows
    assert len(driver.table.outbox["dead"]) == notification_delivery.ENDPOINT_EVENTS_MAX
    assert len(rows.given_up) == notification_delivery.GIVEN_UP_MAX
    assert all(mentions(event.error, notification_delivery.ENDPOINT_EVENTS_MAX) for event in rows.given_up.values())
    driver.pass_time(notification_delivery.BACKOFF_MAX_MS)
    took = 0
    while found := due(driver):
        took += len(found)
        for event_id in found:
            driver.say(c.Delivered(driver.now_ms, event_id), checked=False)
    assert took == notification_delivery.ENDPOINT_EVENTS_MAX
    assert driver.table.rows.events == {}


# -- another try -------------------------------------------------------------------------------------------------------


def test_what_was_given_up_is_delivered_after_all_under_its_key_for_another_day_and_says_who_wanted_that(
    driver: Driver,
) -> None:
    (event_id,) = tell(driver)
    fail(driver, event_id, "it answered 404", final=True)
    driver.pass_time(HOUR_MS)
    assert retry(driver, event_id) == "ok"
    event = driver.table.rows.events[event_id]
    assert driver.table.rows.given_up == {}
    assert (event.tries, event.error, event.next_due_ms) == (0, "it answered 404", driver.now_ms)
    assert event.audit == (Audit(driver.now_ms, "me", "a1", "retry", "10.0.0.1"),)
    driver.pass_time(DAY_MS - 1)  # the end that it had at first goes by
    assert event_id in driver.table.rows.events
    driver.pass_time(1)
    assert event_id in driver.table.rows.given_up
    assert retry(driver, event_id) == "ok"
    driver.say(c.Delivered(driver.now_ms, event_id))
    assert len(driver.table.rows.delivered[event_id].audit) == 2


def test_what_waits_for_a_mended_endpoint_is_sent_at_once_where_an_operator_says_so(driver: Driver) -> None:
    first, second = tell(driver, 2)
    for _ in range(9):
        fail(driver, first)
    assert due(driver) == []
    assert retry(driver, second) == "ok"
    assert due(driver) == [second]
    driver.say(c.Delivered(driver.now_ms, second))
    assert (retry(driver, second), retry(driver, "nobody")) == ("event_delivered", "unknown_event")


def test_another_try_takes_no_place_from_one_that_waits_p12(driver: Driver, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(notification_delivery, "ENDPOINT_EVENTS_MAX", 2)
    monkeypatch.setattr(notification_delivery, "EVENTS_MAX", 3)
    waits, last = tell(driver, 3)
    (lost,) = driver.table.rows.given_up
    assert (retry(driver, lost), retry(driver, waits)) == ("too_many_events", "ok")
    driver.say(c.Delivered(driver.now_ms, waits))
    tell(driver, 2, "other")
    assert retry(driver, lost) == "too_many_events"
    driver.say(c.Delivered(driver.now_ms, last))
    assert retry(driver, lost) == "ok"


def test_what_came_although_it_was_given_up_meanwhile_is_known_to_have_come(driver: Driver) -> None:
    (event_id,) = tell(driver)
    driver.pass_time(DAY_MS)
    assert driver.say(c.Delivered(driver.now_ms, event_id)).ok
    assert driver.table.rows.delivered[event_id].outcome is EventState.DELIVERED
    assert driver.table.rows.given_up == {}


# -- bounds (P12) ------------------------------------------------------------------------------------------------------


def runs_of(events: Iterator[Event]) -> list[str]:
    return [event.run_id for event in events]


def test_the_oldest_event_of_an_endpoint_makes_room_and_is_shown_p12(
    driver: Driver, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(notification_delivery, "ENDPOINT_EVENTS_MAX", 3)
    tell(driver, 2, "other")
    tell(driver, 5)
    assert runs_of(iter(driver.table.rows.events.values())) == ["other0", "other1", "e2", "e3", "e4"]
    lost = driver.table.rows.given_up.values()
    assert [(event.run_id, mentions(event.error, 3)) for event in lost] == [("e0", True), ("e1", True)]


@pytest.mark.parametrize("limit", ["ENDPOINT_EVENTS_MAX", "EVENTS_MAX"])
def test_a_flood_of_failures_never_evicts_an_alert_p12(
    driver: Driver, monkeypatch: pytest.MonkeyPatch, limit: str
) -> None:
    def waiting() -> list[str]:
        return [event.kind for event in driver.table.rows.events.values()]

    monkeypatch.setattr(notification_delivery, limit, 3)
    tell(driver, kind=EventKind.PROBLEM)
    tell(driver, kind=EventKind.APPROVAL)
    tell(driver, 5, kind=EventKind.FAILURE)
    assert waiting() == ["problem", "approval", "failure"]
    tell(driver, kind=EventKind.STALE)
    tell(driver, kind=EventKind.DOUBTFUL)
    tell(driver, kind=EventKind.SUCCESS)
    assert waiting() == ["problem", "stale", "doubtful"]
    tell(driver, 2, kind=EventKind.STALE)  # the first is a duplicate
    assert waiting() == ["stale", "doubtful", "stale"]
    assert driver.table.rows.events_given_up == 8


def test_the_oldest_of_all_makes_room_and_what_is_shown_is_bounded_too_p12(
    driver: Driver, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(notification_delivery, "EVENTS_MAX", 4)
    monkeypatch.setattr(notification_delivery, "GIVEN_UP_MAX", 2)
    monkeypatch.setattr(notification_delivery, "DELIVERED_MAX", 2)
    before = driver.table.bytes_used
    tell(driver, 3, "a")
    tell(driver, 4, "b")
    assert runs_of(iter(driver.table.rows.events.values())) == ["b0", "b1", "b2", "b3"]
    assert runs_of(iter(driver.table.rows.given_up.values())) == ["a1", "a2"]
    assert driver.table.rows.events_given_up == 3
    assert driver.table.bytes_used > before
    for event_id in list(driver.table.rows.events):
        driver.say(c.Delivered(driver.now_ms, event_id))  # the invariants hold
    assert runs_of(iter(driver.table.rows.delivered.values())) == ["b2", "b3"]
