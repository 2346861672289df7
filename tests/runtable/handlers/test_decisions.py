"""Questions, their decisions, and the steps that never start without one."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.rows.audit import By
from agent.runtable.rows.gate_rows import GateKind, GatePlan
from agent.runtable.rows.model import InstanceState, OnAgentLost, Origin, Reason, TriggerRule
from agent.runtable.rows.question_rows import RUN_BYTES_MAX, Question
from agent.runtable.runs.approvals import before
from agent.runtable.table import Table
from agent.runtable.views.run_progress import Progress, asking_ticks, progress_of
from agent.runtable.views.steps import last_steps
from tests.runtable.builders import Driver, mentions, task

ASKS, QUESTION = "approve-publish", Question("Publish?", 60_000, ("ann",))
TICK_MS = 86_400_000


def ask(driver: Driver, name: str = ASKS, question: Question = QUESTION) -> None:
    driver.plan()
    driver.end(name, Reason.APPROVAL, question=question)


def decide(driver: Driver, number: int = 1, name: str = ASKS, params: bytes = b"{}") -> str:
    return driver.say(c.Decide(driver.now_ms, "r1", name, number, ("Approve",), params, By("ann"), "checked")).code


def clear(driver: Driver, *names: str) -> str:
    return driver.say(c.ClearRun(driver.now_ms, "r1", names, b"", 0, "me", "a1", "clear")).code


@pytest.fixture
def driver() -> Driver:
    """A run that is waiting for approval. Its step `other` keeps it unfinished."""
    driver = Driver().found()
    step = replace(task("publish", ("build",)), trigger_rule=TriggerRule.ALL_DONE)
    driver.submit(*before([task("other"), replace(task("build"), decides=False), step], {"publish"}))
    driver.go("build", Reason.EXIT_CODE)
    ask(driver)
    return driver


def test_p10_the_wait_is_a_row_that_the_first_decision_wakes(driver: Driver) -> None:
    driver.table = Table.load(driver.table.image())
    assert (driver.plan(), driver.table.busy("a1"), [*driver.table.asking["r1"]]) == ([], 1, [ASKS])
    assert mentions(driver.why(ASKS), "waiting for approval", "ann")
    refused = decide(driver, 2), decide(driver, name="none"), decide(driver, params=b" " * RUN_BYTES_MAX)
    assert refused == ("not_asking", "unknown_instance", "questions_too_large")
    assert (decide(driver), decide(driver), driver.table.asking) == ("ok", "not_asking", {})
    assert mentions(driver.run().audit[-1].what, "Approve", "checked")
    assert mentions(driver.table.rows.overrides[-1].what, "r1", "Approve")
    driver.plan()
    driver.lose()
    driver.up("a2")
    driver.plan()
    assert driver.instance(ASKS).question.answer.by == "ann"
    driver.end(ASKS, outputs="by ann")
    assert (driver.states()["publish"], last_steps(driver.run())) == ("scheduled", {"other", "publish"})


def test_the_progress_names_the_wait_and_a_manual_run_stands_for_no_tick(driver: Driver) -> None:
    run = driver.run()
    assert (progress_of(run, 0), asking_ticks(driver.table, run.project, run.job)) == (Progress.APPROVAL, [])
    decide(driver)
    assert progress_of(driver.run(), 0) is Progress.RUNNING


def test_p1_the_deadline_closes_the_question(driver: Driver) -> None:
    driver.pass_time(QUESTION.within_ms)
    assert decide(driver) == "not_asking"
    driver.go(ASKS, Reason.TIMEOUT)
    assert (driver.states()[ASKS], driver.states()["publish"]) == ("failed", "upstream_failed")


@pytest.mark.parametrize("name", ["", ASKS, "publish"])
def test_p13_a_mark_can_only_fail_it(driver: Driver, name: str) -> None:
    assert driver.mark(name, InstanceState.SUCCESS).code == "needs_approval"
    assert driver.mark(name, InstanceState.FAILED).ok
    assert (decide(driver), driver.instance("publish").final) == ("not_asking", True)


def test_an_approval_without_outputs_starts_nothing(driver: Driver) -> None:
    decide(driver)
    driver.go(ASKS)
    assert driver.states()["publish"] == "upstream_failed"


def test_nobody_is_asked_for_a_step_that_has_its_result(driver: Driver) -> None:
    driver.mark("publish", InstanceState.FAILED)
    assert (clear(driver, ASKS), driver.states()[ASKS]) == ("ok", "skipped")


def test_a_clear_withdraws_the_question_and_a_late_decision_does_not_answer_the_next(driver: Driver) -> None:
    assert (clear(driver, "build", ASKS), decide(driver)) == ("ok", "not_asking")
    driver.go("build")
    ask(driver)
    assert (decide(driver), decide(driver, 2)) == ("not_asking", "ok")


def test_p12_tasks_that_ask_leave_their_places_and_share_a_limit() -> None:
    driver, large = Driver().found(), replace(QUESTION, text="x" * (RUN_BYTES_MAX // 3))
    driver.submit(*(replace(task(name), active_max=1) for name in "abc"))
    for name in "abc":
        ask(driver, name, large)
    assert (driver.states()["c"], driver.mark("a", InstanceState.SUCCESS).code) == ("failed", "needs_approval")
    assert (decide(driver, name="a"), [*driver.table.asking["r1"]]) == ("ok", ["b"])


def test_nobody_is_asked_while_any_earlier_step_runs_again() -> None:
    driver = Driver().found()
    driver.submit(*before([task("pull"), task("build", ("pull",)), task("publish", ("build",))], {"publish"}))
    driver.go("pull")
    driver.go("build")
    ask(driver)
    assert (clear(driver, "pull", ASKS), driver.states()[ASKS]) == ("ok", "pending")
    assert mentions(driver.why(ASKS), "pull")
    driver.go("pull")
    assert driver.states()[ASKS] == "scheduled"


@pytest.mark.parametrize(("at_ms", "state"), [(TICK_MS, "upstream_failed"), (TICK_MS + 1, "scheduled")])
def test_p13_a_decision_holds_only_for_the_data_of_its_question(at_ms: int, state: str) -> None:
    driver = Driver().found()
    driver.submit(run_id="u1", job="up", origin=Origin.SCHEDULE, scheduled_at_ms=TICK_MS)
    driver.go("bq2bq", run_id="u1")
    gate = GatePlan(GateKind.TICKS, "p", "up", ticks_ms=(TICK_MS,))
    driver.submit(*before([task("other"), task("publish")], {"publish"}), gates=(gate,))
    ask(driver)
    driver.submit(run_id="u2", job="up", origin=Origin.REPLAY, scheduled_at_ms=at_ms)
    driver.go("bq2bq", run_id="u2")
    decide(driver)
    driver.plan()
    driver.end(ASKS, outputs="by ann")
    assert driver.states()["publish"] == state


@pytest.mark.parametrize("choice", [*OnAgentLost])
def test_a_restore_keeps_a_question_only_if_its_step_can_still_start(choice: OnAgentLost) -> None:
    driver = Driver().found()
    driver.submit(*before([task("publish", on_agent_lost=choice)], {"publish"}))
    ask(driver)
    driver.say(c.NextGeneration(driver.now_ms))
    assert (decide(driver) == "ok") is (choice is OnAgentLost.RERUN)
