"""Runs that depend on their past: what each waits for, how long, and what it does not take meanwhile."""

from __future__ import annotations

import msgspec
import pytest

from agent.runtable import commands as c
from agent.runtable.rows.gate_rows import GateKind, GatePlan
from agent.runtable.rows.model import InstanceKind, InstanceState, Limits, Overlap, Past, Reason, RunState
from agent.runtable.table import Table
from agent.runtable.ticks import spared_runs
from agent.runtable.views.explain_gates import explain_gates
from agent.util.timestamps import timestamp
from tests.runtable.builders import HOUR_MS, START_MS, hook, mentions, task
from tests.runtable.replaying import Replaying, plan_of, template
from tests.runtable.scheduling import Scheduling


@pytest.fixture
def driver() -> Scheduling:
    return Scheduling().found()


def end(driver: Scheduling, run_id: str, reason: Reason | None = None) -> None:
    driver.go("bq2bq", reason, run_id)


def begun(driver: Scheduling, *run_ids: str) -> list[bool]:
    return [driver.run(run_id).begun for run_id in run_ids]


def test_a_tick_waits_until_the_one_before_has_succeeded(driver: Scheduling) -> None:
    for hour in (1, 2, 3):
        driver.give(hour, past=True)
    assert begun(driver, "s1", "s2", "s3") == [True, False, False]
    end(driver, "s1")
    assert begun(driver, "s2", "s3") == [True, False]
    driver.table = Table.load([driver.table.dump()])
    end(driver, "s2")
    end(driver, "s3")
    assert driver.run("s3").state is RunState.SUCCESS


def test_a_failed_tick_finds_its_place_again_while_the_next_waits_for_it(driver: Scheduling) -> None:
    """With `max_active_runs: 1`, a run that waited in the place would lock out what it waits for."""
    limit = {"max_active": 1, "overlap": Overlap.QUEUE, "past": True}
    driver.give(1, **limit)  # type: ignore[arg-type]
    end(driver, "s1", Reason.EXIT_CODE)
    driver.give(2, **limit)  # type: ignore[arg-type]
    assert driver.run("s2").behind
    assert driver.retry("s1").ok
    assert begun(driver, "s1", "s2") == [True, False]
    end(driver, "s1")
    end(driver, "s2")
    assert driver.run("s2").state is RunState.SUCCESS


def test_the_wait_ends_after_the_queue_time_out_and_that_of_later_ticks_too(driver: Scheduling) -> None:
    driver.give(1, past=True)
    end(driver, "s1", Reason.EXIT_CODE)
    driver.give(2, past=True, queue_timeout_ms=5 * HOUR_MS)
    driver.give(3, past=True, queue_timeout_ms=5 * HOUR_MS)
    driver.pass_time(4 * HOUR_MS)
    for run_id in ("s2", "s3"):
        ended = driver.run(run_id)
        assert (ended.state, ended.reason) == (RunState.UPSTREAM_FAILED, Reason.TIMEOUT)
        assert driver.table.rows.finished[run_id].past is Past.WAITED
        driver.pass_time(HOUR_MS)
    assert driver.retry("s1", "s2", "s3").ok
    assert begun(driver, "s1", "s2", "s3") == [True, False, False]
    end(driver, "s1")
    assert begun(driver, "s2", "s3") == [True, False]


def test_the_newest_earlier_tick_with_a_run_that_counts_decides(driver: Scheduling) -> None:
    driver.give(1)
    driver.give(2)
    end(driver, "s2")
    end(driver, "s1", Reason.EXIT_CODE)
    driver.give(3, past=True)
    assert begun(driver, "s3") == [True], "its past is s2, whatever became of s1"
    driver.submit(run_id="r1", scheduled_at_ms=driver.now_ms + 1)
    end(driver, "r1", Reason.EXIT_CODE)
    end(driver, "s3")
    driver.give(4, past=True)
    assert begun(driver, "s4") == [True], "a manual run is nobody's past"


def test_runs_that_came_too_late_or_gave_way_to_others_do_not_count(driver: Scheduling) -> None:
    driver.give(1)
    driver.give(2, max_active=1, overlap=Overlap.SKIP)
    driver.drain(on=True)
    driver.give(3, start_within_ms=60_000)
    driver.pass_time(60_000)
    driver.give(4)
    driver.give(5, max_active=2, overlap=Overlap.CANCEL_PREVIOUS)
    driver.give(6, max_active=1, overlap=Overlap.CANCEL_PREVIOUS, past=True)
    finished = driver.table.rows.finished
    assert {run_id: row.past for run_id, row in finished.items()} == dict.fromkeys(("s1", "s2", "s3"), Past.IGNORED)
    assert driver.table.past.ticks == {("p", "j"): driver.table.past.ticks["p", "j"]}
    assert driver.run("s6").behind, "s5 counts as long as it has not ended"
    assert not driver.run("s5").cancelled_by, "a run that waits for its past does not cancel it"


def test_a_run_whose_task_has_succeeded_is_good_enough(driver: Scheduling) -> None:
    plans = task(), hook("after", InstanceKind.POST, ("bq2bq",))
    driver.give(1, *plans)
    driver.give(2, past=True)
    end(driver, "s1")
    assert driver.run("s2").behind, "a hook of it may still work"
    driver.go("after", Reason.EXIT_CODE, "s1")
    assert (driver.run("s1").state, driver.table.rows.finished["s1"].past) == (RunState.FAILED, Past.DONE)
    assert begun(driver, "s2") == [True]


def test_another_scheduler_can_report_the_past(driver: Scheduling) -> None:
    driver.report(9, RunState.SUCCESS)
    driver.report(0, RunState.FAILED)
    driver.give(1, past=True)
    assert driver.run("s1").behind
    driver.report(0, RunState.SUCCESS)
    assert begun(driver, "s1") == [True]


def test_a_run_takes_its_place_by_its_overlap_once_its_past_allows_it(driver: Scheduling) -> None:
    driver.give(1)
    for hour, overlap in ((2, Overlap.SKIP), (3, Overlap.QUEUE), (4, Overlap.CANCEL_PREVIOUS)):
        driver.give(hour, past=True, max_active=1, overlap=overlap)
    driver.submit(run_id="r1")
    end(driver, "s1")
    assert (driver.run("s2").state, driver.run("s3").held) == (RunState.SKIPPED, True)
    assert driver.run("s4").behind
    end(driver, "r1")
    assert begun(driver, "s3") == [True]
    driver.submit(run_id="r2")
    end(driver, "s3")
    assert driver.run("r2").cancelled_by == "run s4"
    driver.end("bq2bq", Reason.CANCELLED, "r2")
    assert begun(driver, "s4") == [True]


def test_other_gates_wait_until_the_past_allows_the_run(driver: Scheduling) -> None:
    up = GatePlan(GateKind.TICKS, "p", "up", ticks_ms=(START_MS,), timeout_ms=2 * HOUR_MS)
    url = GatePlan(GateKind.HTTP, name="ready")
    driver.give(1)
    driver.give(2, past=True, gates=(up, url))
    driver.report(0, RunState.FAILED, job="up")
    driver.pass_time(3 * HOUR_MS)
    assert [gate.waits for gate in driver.run("s2").gates] == [True, True, True]
    assert driver.table.awaiting.next_poll_ms() is None
    end(driver, "s1")
    assert [gate.waits for gate in driver.run("s2").gates] == [False, True, True]
    assert driver.table.awaiting.next_poll_ms() == driver.now_ms
    driver.pass_time(2 * HOUR_MS)
    assert (driver.run("s2").state, driver.run("s2").reason) == (RunState.UPSTREAM_FAILED, Reason.TIMEOUT)
    assert driver.table.rows.finished["s2"].past is Past.BY_STATE


def test_a_run_that_has_not_begun_makes_way_for_its_past_if_that_is_brought_back(driver: Scheduling) -> None:
    url = GatePlan(GateKind.HTTP, name="ready")
    for hour in (1, 2):
        driver.give(hour, past=True, max_active=1, overlap=Overlap.QUEUE, gates=(url,) if hour == 2 else ())
    end(driver, "s1")
    assert driver.table.concurrency.active(("p", "j")) == {"s2": None}
    driver.submit(run_id="r1", max_active=1, overlap=Overlap.QUEUE)
    assert driver.retry("s1").ok
    assert (driver.run("s2").behind, driver.run("r1").begun, driver.run("s1").held) == (True, True, True)
    end(driver, "r1")
    end(driver, "s1")
    assert driver.table.concurrency.active(("p", "j")) == {"s2": None}
    driver.say(c.GateAnswered(driver.now_ms, "s2", 1, 0, True, "200"))
    assert begun(driver, "s2") == [True]
    driver.retry("s1")
    assert begun(driver, "s2") == [True], "what has begun goes on"


def test_a_past_that_the_table_has_forgotten_is_not_waited_for(
    driver: Scheduling, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(spared_runs, "SPARED_MAX", 0)
    driver.give(1)
    end(driver, "s1", Reason.EXIT_CODE)
    driver.give(2, past=True, queue_timeout_ms=1000 * 24 * HOUR_MS)
    driver.pass_time(366 * 24 * HOUR_MS)
    assert begun(driver, "s2") == [True]
    end(driver, "s2", Reason.EXIT_CODE)
    driver.give(3, past=True)
    driver.say(c.SetLimits(driver.now_ms, Limits(finished_max=1)))
    driver.submit(run_id="r1")
    end(driver, "r1")
    assert begun(driver, "s3") == [True]


def test_no_more_runs_wait_for_their_past_than_may_wait_for_a_place_p12(driver: Scheduling) -> None:
    driver.say(c.SetLimits(driver.now_ms, Limits(held_max=1)))
    assert [driver.give(hour, past=True).code for hour in (1, 2, 3)] == ["ok", "ok", "line_full"]
    end(driver, "s1")
    assert driver.give(3, past=True).ok


def test_an_operator_can_end_a_run_that_waits_and_so_let_the_next_go_on(driver: Scheduling) -> None:
    driver.give(1)
    end(driver, "s1", Reason.EXIT_CODE)
    driver.give(2, past=True)
    driver.give(3, past=True)
    driver.give(4, past=True)
    assert driver.mark("", InstanceState.SUCCESS, "s2").ok
    assert begun(driver, "s3") == [True]
    driver.cancel("s4")
    assert driver.run("s4").state is RunState.CANCELLED


def test_a_run_that_waits_names_the_run_that_decides_and_the_command_that_helps_p11(driver: Scheduling) -> None:
    driver.give(1)
    for hour in (2, 3, 4):
        driver.give(hour, past=True, gates=(GatePlan(GateKind.HTTP, name="ready"),))
    assert mentions(driver.why(run_id="s2"), "s1", "queued")
    end(driver, "s1", Reason.EXIT_CODE)
    for run_id in ("s2", "s3", "s4"):
        assert mentions(driver.why(run_id=run_id), "run s1 of", "prime repair", "failed")
        past, other = explain_gates(driver.table, driver.run(run_id))
        assert (past.why, past.until_ms) == (driver.why(run_id=run_id), driver.run(run_id).gates[0].due_ms)
        assert (other.state, other.until_ms) == ("waiting", None)
    assert [one.run_id for one in explain_gates(driver.table, driver.run("s4"))[0].awaited] == ["s3"]
    driver.pass_time(22 * HOUR_MS)
    assert "timed out" in driver.why(run_id="s2")
    driver.pass_time(HOUR_MS)
    assert [driver.run(run_id).final for run_id in ("s2", "s3", "s4")] == [True, True, False]
    for run_id in ("s2", "s4"):
        assert mentions(explain_gates(driver.table, driver.run(run_id))[0].why, "run s1 of", "prime repair")
    at = timestamp(driver.run("s3").scheduled_at_ms)
    assert mentions(driver.why(run_id="s4"), f"--at {at}"), "the run that keeps it from starting is s3"
    driver.retry("s1")
    assert mentions(driver.why(run_id="s4"), "run s2 of", "prime repair"), "s1 works again"
    end(driver, "s1")
    assert mentions(driver.why(run_id="s4"), "run s2 of", "prime repair")


def test_a_run_whose_past_allowed_it_says_which_run_that_was(driver: Scheduling) -> None:
    driver.give(1, past=True)
    driver.give(2, past=True)
    end(driver, "s1")
    (first,), (second,) = (explain_gates(driver.table, driver.run(run_id)) for run_id in ("s1", "s2"))
    assert (first.state, first.awaited) == ("open", ())
    assert mentions(second.why, "s1")


@pytest.mark.parametrize("state", [InstanceState.SUCCESS, InstanceState.FAILED])
def test_a_run_that_was_partly_marked_while_it_waited_is_queued_and_not_skipped_p4(
    driver: Scheduling, state: InstanceState
) -> None:
    driver.give(1)
    plans = (task(), hook("tidy", InstanceKind.TEARDOWN))
    driver.give(2, *plans, past=True, max_active=1, overlap=Overlap.SKIP)
    driver.submit(run_id="r1")
    assert driver.mark("bq2bq", state, "s2").ok
    end(driver, "s1")
    assert (driver.run("s2").held, driver.instance("bq2bq", "s2").state) == (True, state)
    end(driver, "r1")
    assert begun(driver, "s2") == [True]


def test_only_the_table_makes_such_gates(driver: Scheduling) -> None:
    gate = GatePlan(GateKind.PAST, "p", "j")
    assert driver.submit(gates=(gate,)).code == "invalid"


# -- replays -----------------------------------------------------------------------------------------------------------


def test_in_a_replay_nothing_waits_for_a_failure_that_nobody_may_repeat() -> None:
    driver = Replaying()
    driver.found()
    run = msgspec.structs.replace(template(), depends_on_past=True)
    driver.create(plan_of(4, run=run))
    driver.lead()
    driver.end_tick(0)
    driver.lead()
    driver.end_tick(1, Reason.EXIT_CODE)
    driver.lead()
    assert driver.replay().counts == {"success": 1, "failed": 1, "upstream_failed": 2}
    assert driver.resume(failed=True).ok
    assert driver.work() == [1, 2, 3]
    assert driver.replay().counts == {"success": 4}


def test_a_replay_that_goes_on_repeats_what_waited_for_a_cancelled_run() -> None:
    driver = Replaying()
    driver.found()
    driver.create(plan_of(3, run=msgspec.structs.replace(template(), depends_on_past=True)))
    driver.lead()
    driver.cancel(driver.run_id(0))
    driver.lead()
    assert driver.replay().counts == {"cancelled": 1, "upstream_failed": 2}
    assert driver.resume().ok
    assert driver.work() == [0, 1, 2]


@pytest.mark.parametrize("max_active", [0, 1, 2])
def test_ticks_that_are_cleared_together_run_one_after_the_other_again(max_active: int) -> None:
    driver = Scheduling().found()
    for hour in (1, 2, 3):
        driver.give(hour, past=True, max_active=max_active, overlap=Overlap.QUEUE)
        driver.go("bq2bq", run_id=f"s{hour}")
    assert driver.retry("s3", "s1", "s2").ok
    for hour in (1, 2, 3):
        assert [one.run_id for one in driver.plan() if isinstance(one, c.Assign)] == [f"s{hour}"]
        driver.start("bq2bq", f"s{hour}")
        driver.end("bq2bq", run_id=f"s{hour}")
    assert not driver.table.rows.runs
