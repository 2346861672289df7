"""Texts that `apply` writes into rows. They are part of the replicated state, so these tests hold them word by word.

Agents of two releases apply the same log. If they wrote other words, their tables would differ, and the consistency
check would stop agents. Change a text only while the newest feature level is unreleased: the archives in
`agent/migrations/released` keep the words of the earlier levels.
"""

from __future__ import annotations

from collections.abc import Callable

import pytest

from agent.runtable import commands as c
from agent.runtable.notify import notification_delivery
from agent.runtable.rows.model import InstanceKind, InstanceState, OnAgentLost, Overlap, Reason, Run
from agent.runtable.rows.notification_rows import EventKind, NotificationRule
from tests.runtable.builders import HOUR_MS, Driver, hook, task

WAIT = OnAgentLost.WAIT


@pytest.fixture
def driver() -> Driver:
    return Driver().found()


def texts(run: Run) -> list[str]:
    """The messages of a run's instances and attempts, then its audit."""
    messages = [
        text for instance in run.instances for text in (instance.message, *(a.message for a in instance.attempts))
    ]
    return [text for text in (*dict.fromkeys(messages), *(entry.what for entry in run.audit)) if text]


def started(driver: Driver, on_agent_lost: OnAgentLost = OnAgentLost.RERUN, executor: str = "mock") -> None:
    driver.submit(task(on_agent_lost=on_agent_lost, executor=executor), timeout_ms=HOUR_MS)
    driver.plan()
    driver.start("bq2bq")


def lose_and_fail(driver: Driver) -> None:
    started(driver, OnAgentLost.FAIL)
    driver.lose()


def lose_and_wait(driver: Driver) -> None:
    started(driver, WAIT)
    driver.lose()


def lose_unfenceable(driver: Driver) -> None:
    driver.up(executors=("own",), unfenceable=("own",))
    started(driver, executor="own")
    driver.lose()


def lose_adoptable(driver: Driver) -> None:
    driver.up(executors=("pods",), unfenceable=("pods",), adoptable={"pods": "cluster"})
    started(driver, executor="pods")
    driver.lose()


def lose_until_the_time_out(driver: Driver) -> None:
    lose_and_wait(driver)
    driver.pass_time(HOUR_MS)


def lose_and_cancel(driver: Driver) -> None:
    lose_and_wait(driver)
    driver.cancel(assume_stopped=True, teardown=True)


def skip_by_exit_code(driver: Driver) -> None:
    driver.submit(task(skip_exit_codes=(99,)))
    driver.go("bq2bq", Reason.EXIT_CODE, exit_code=99)


def block_until_the_time_out(driver: Driver) -> None:
    driver.submit(timeout_ms=1000)
    driver.plan()
    attempt = driver.attempt()
    ended = (attempt.number, "a1", 1, 1, Reason.BLOCKED, None, "no secret S", None, driver.now_ms, None, {})
    driver.say(c.InstanceEnded(driver.now_ms, "r1", "bq2bq", *ended))
    driver.pass_time(1000)


def mark_all(driver: Driver) -> None:
    driver.submit(task(), hook("notify", InstanceKind.POST))
    driver.mark("", InstanceState.SUCCESS)


def restore(driver: Driver) -> None:
    driver.submit(task(on_agent_lost=WAIT))
    driver.say(c.NextGeneration(driver.now_ms))


def beside(overlap: Overlap, others: int = 1) -> Callable[[Driver], None]:
    def act(driver: Driver) -> None:
        for number in range(others):
            driver.submit(run_id=f"o{number}", max_active=others)
        driver.submit(max_active=others, overlap=overlap, queue_timeout_ms=1000)
        driver.submit(run_id="r2", max_active=others, overlap=Overlap.QUEUE, queue_timeout_ms=999)
        driver.pass_time(1000)

    return act


LOST = "the agent a1 was lost"
MAY_GO_ON = "the agent a1 is lost, and the work may go on there"


@pytest.mark.parametrize(
    ("act", "expected"),
    [
        (lose_and_fail, [LOST]),
        (lose_and_wait, [MAY_GO_ON]),
        (lose_unfenceable, [f"{MAY_GO_ON}: the executor own cannot be fenced"]),
        (lose_adoptable, ["the agent a1 is lost, and the work goes on without it"]),
        (lose_until_the_time_out, [f"{LOST}, and the work may go on there"]),
        (lose_and_cancel, [LOST, "cancel, with its teardown, assumed stopped"]),
        (skip_by_exit_code, ["exit code 99 means that there was nothing to do"]),
        (block_until_the_time_out, ["it was still blocked: no secret S", "no secret S"]),
        (mark_all, ["mark all unfinished success"]),
        (
            restore,
            [
                "the cluster was restored or recovered, and this may have run since what is known here; `run retry` "
                "runs it again"
            ],
        ),
        (
            beside(Overlap.SKIP),
            ["the job j may have 1 run at a time, and run o0 is active (overlap: skip)"],
        ),
        (
            beside(Overlap.QUEUE, 5),
            [
                "it waited too long for its concurrency limit: the job j may have 5 runs at a time, and runs o0, o1, "
                "o2 and 2 more are active"
            ],
        ),
    ],
)
def test_the_texts_of_a_run_are_fixed(driver: Driver, act: Callable[[Driver], None], expected: list[str]) -> None:
    act(driver)
    assert texts(driver.run()) == expected


def test_the_text_of_a_run_that_waits_behind_another_is_fixed(driver: Driver) -> None:
    beside(Overlap.QUEUE)(driver)
    assert texts(driver.run("r2")) == [
        "it waited too long for its concurrency limit: the job j may have 1 run at a time, and run o0 is active; "
        "before it 1 waits as well"
    ]


def test_the_text_of_a_run_that_a_newer_one_cancels_is_fixed(driver: Driver) -> None:
    beside(Overlap.CANCEL_PREVIOUS)(driver)
    assert texts(driver.run("o0")) == ["cancel, as run r1 of the job was accepted (overlap: cancel_previous)"]


def test_the_texts_of_notifications_are_fixed(driver: Driver, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(notification_delivery, "ENDPOINT_EVENTS_MAX", 3)
    slas = tuple(NotificationRule(EventKind.SLA_MISS, "hook", name, name, 1000) for name in ("", "bq2bq"))
    driver.submit(wants=(*slas, NotificationRule(EventKind.FAILURE, "hook", "f")))
    driver.plan()
    driver.start("bq2bq")
    driver.pass_time(1000)
    driver.end("bq2bq", Reason.EXIT_CODE)
    rows = driver.table.rows
    assert [event.message for event in rows.events.values()] == [
        "the run takes longer than 1 s",
        "the instance bq2bq takes longer than 1 s",
        "bq2bq failed (exit_code)",
    ]
    driver.submit(run_id="r2", wants=(NotificationRule(EventKind.SUCCESS, "hook", "s"),))
    driver.go("bq2bq", run_id="r2")
    first, second, third = [*rows.events][:3]
    driver.say(c.NotDelivered(driver.now_ms, first, 0, "", final=True))
    driver.say(c.NotDelivered(driver.now_ms, second, 0, "HTTP 500"))
    driver.pass_time(notification_delivery.GIVE_UP_MS)
    assert [event.error for event in rows.given_up.values()] == [
        "more than 3 events wait for its endpoint",
        "no reason was given",
        "not delivered in time; HTTP 500",
        "not delivered in time; it was never tried",
    ]
    assert third in rows.given_up
