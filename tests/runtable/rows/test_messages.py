"""A code gives a stored message its display text, and text without one is never altered."""

from __future__ import annotations

from string import Formatter

import pytest
from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.rows.messages import (
    AnyMessage,
    Message,
    MessageCode,
    about,
    code_of,
    display_text,
    joined,
    message_in,
)
from agent.runtable.rows.model import Attempt, OnAgentLost, Reason
from agent.runtable.rows.notification_rows import EventKind, NotificationRule
from agent.runtable.views.explain import explain
from tests.runtable.builders import Driver, task

EXPIRED = Message.APPROVAL_EXPIRED.coded()


def row(message: AnyMessage) -> Attempt:
    return Attempt(1, "a1", 1, 0, message=str(message), message_code=code_of(message))


def placeholders(template: str) -> set[str]:
    return {name for _text, name, _format, _conversion in Formatter().parse(template) if name}


@pytest.mark.parametrize("message", Message)
def test_both_wordings_of_a_message_state_the_same_facts(message: Message) -> None:
    assert placeholders(message.text) == placeholders(message.value)


@pytest.mark.parametrize("message", Message)
def test_text_without_a_code_is_shown_as_written(message: Message) -> None:
    assert display_text(row(message.value)) == message.value


def test_a_combined_message_rewords_only_its_coded_parts() -> None:
    own = "its list has no values {0}"
    combined = row(about("input load", joined(own, Message.NO_ITEMS.coded())))
    assert combined.message == f"input load: {own}; its list has no values"
    assert display_text(combined) == f"input load: {own}; {Message.NO_ITEMS.text}"
    assert (joined("a", "b"), joined("", EXPIRED), about(EXPIRED, "")) == ("a; b", EXPIRED, EXPIRED)


def test_a_code_is_dropped_if_its_message_was_masked() -> None:
    leak = Message.CANNOT_ASK.coded(error="hunter2")
    assert code_of(leak, "its question cannot be asked: ***") is None


@pytest.mark.parametrize("code", [MessageCode("OF_A_LATER_RELEASE", {}), MessageCode("CANNOT_ASK", {}), EXPIRED])
def test_a_code_that_does_not_fit_leaves_the_stored_text(code: MessageCode) -> None:
    assert display_text(replace(row("stored"), message_code=code)) == "stored"


def test_an_exception_carries_its_code() -> None:
    assert (message_in(ValueError(EXPIRED)), str(ValueError(EXPIRED))) == (EXPIRED, Message.APPROVAL_EXPIRED.value)
    assert (message_in(ValueError("plain")), message_in(ValueError())) == ("plain", "")


def test_a_reported_code_reaches_the_instance_and_its_notification() -> None:
    driver = Driver().found()
    driver.submit(task(), wants=(NotificationRule(EventKind.FAILURE, "hook", "hook"),))
    driver.plan()
    driver.start("bq2bq")
    now_ms = driver.now_ms
    ended = c.InstanceEnded(now_ms, "r1", "bq2bq", 1, "a1", 1, 99, Reason.TIMEOUT, None, "", now_ms, now_ms, None, {})
    assert driver.say(replace(ended, message=str(EXPIRED), message_code=EXPIRED)).ok
    (event,) = driver.table.rows.events.values()
    for stored in (driver.instance("bq2bq"), event):
        assert stored.message.endswith(Message.APPROVAL_EXPIRED.value)
        assert display_text(stored).endswith(Message.APPROVAL_EXPIRED.text)


def test_the_explanation_of_a_lost_task_has_both_wordings() -> None:
    driver = Driver().found()
    driver.submit(task(on_agent_lost=OnAgentLost.WAIT))
    driver.plan()
    driver.start("bq2bq")
    driver.lose()
    (explained,) = explain(driver.table, driver.table.rows.runs["r1"])
    lost = Message.LOST_MAYBE_RUNNING.fill(agent="a1")
    assert explained.why.startswith(lost.text)
    assert explained.why_as_stored.startswith(lost.key)
