"""Repairs of ended runs: repeated with the job as it is applied now, or marked successful by hand."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.apply import Applied
from agent.runtable.rows.gate_rows import GateKind, GatePlan, OnFailure, TriggerRule
from agent.runtable.rows.model import (
    InstanceKind,
    InstancePlan,
    InstanceState,
    Kept,
    Limits,
    OnAgentLost,
    Origin,
    Overlap,
    Past,
    Reason,
    Run,
    RunState,
)
from agent.runtable.rows.notification_rows import EventKind, NotificationRule
from agent.runtable.rows.replay_rows import ReplayState
from agent.runtable.table import Table
from tests.runtable.builders import HOUR_MS, START_MS, Driver, hook, job_with_hooks, task
from tests.runtable.replaying import Replaying, plan_of
from tests.runtable.scheduling import Scheduling

FAILED = Reason.EXIT_CODE
PAGER = (NotificationRule(EventKind.FAILURE, "pager", "f", resolves=True),)


@pytest.fixture
def driver() -> Scheduling:
    return Scheduling().found()


def ended_at(driver: Driver, run_id: str) -> int:
    row = driver.table.rows.finished.get(run_id)
    return 0 if row is None else row.index


def mark(driver: Driver, run_id: str, why: str = "loaded by hand", **more: object) -> str:
    record = next((one.record for one in reversed(driver.finished) if one.run.id == run_id), b"")
    command = c.MarkRun(driver.now_ms, run_id, record, ended_at(driver, run_id), why, "me", "a1")
    return driver.say(replace(command, **more)).code


def submission(driver: Driver, run: Run, new: str, **more: object) -> c.SubmitRun:
    made = c.SubmitRun(
        driver.now_ms, new, run.project, "n", run.job, run.scheduled_at_ms, run.origin, "me", "a1", "", "", HOUR_MS,
        "newer", 72 * HOUR_MS, 24 * HOUR_MS, (task(),), replay=run.replay,
    )  # fmt: skip
    return replace(made, **more)


def repeat(driver: Driver, old: str, new: str, *, assume_stopped: bool = False, **more: object) -> Applied:
    run = driver.run(old)
    alarms = (*run.alarms, old) if run.alarmed else run.alarms
    made = submission(driver, run, new, **more)
    return driver.say(c.RepeatRun(driver.now_ms, made, old, ended_at(driver, old), alarms, assume_stopped))


def waiting(hour: int) -> tuple[GatePlan, ...]:
    return (GatePlan(GateKind.TICKS, "p", "j", ticks_ms=(START_MS + hour * HOUR_MS,), timeout_ms=HOUR_MS),)


def test_a_marked_run_has_succeeded_and_what_waits_for_it_goes_on(driver: Scheduling) -> None:
    driver.give(1, *job_with_hooks(), past=True)
    driver.go("check", run_id="s1")
    driver.go("bq2bq", FAILED, "s1")
    driver.go("rescue", run_id="s1")
    driver.give(2, past=True)
    driver.submit(run_id="down", job="k", gates=(GatePlan(GateKind.RUN, run_id="s1", rule=TriggerRule.ALL_SUCCESS),))
    assert driver.run("down").state is RunState.UPSTREAM_FAILED
    driver.submit(run_id="tick", job="k", gates=(replace(waiting(1)[0], on_failure=OnFailure.WAIT),))
    assert (driver.run("s2").begun, driver.run("tick").begun) == (False, False)
    took = driver.run("s1").finished_at_ms
    driver.now_ms += HOUR_MS // 2
    assert mark(driver, "s1") == "ok"
    run = driver.run("s1")
    assert (run.state, run.reason, run.finished_at_ms) == (RunState.SUCCESS, Reason.MARKED, took)
    assert [attempt.exit_code for attempt in driver.instance("bq2bq", "s1").attempts] == [1]
    assert set(driver.states("s1").values()) == {InstanceState.SUCCESS}
    assert (run.audit[-1].who, run.audit[-1].what) == ("me", "mark success: loaded by hand")
    assert "me: mark success: loaded by hand" in driver.why("bq2bq", "s1")
    assert (driver.run("s2").begun, driver.run("tick").begun) == (True, True)
    assert mark(driver, "s1") == "run_final"


def test_a_marked_run_can_be_cleared_and_its_later_attempts_count(driver: Scheduling) -> None:
    driver.give(1)
    driver.go("bq2bq", FAILED, "s1")
    assert mark(driver, "s1") == "ok"
    assert driver.retry("s1").ok
    driver.go("bq2bq", FAILED, "s1")
    assert (driver.run("s1").state, driver.run("s1").reason) == (RunState.FAILED, FAILED)


def test_runs_that_never_started_can_be_marked_and_count_for_later_ticks(driver: Scheduling) -> None:
    """A run that waited for its past in vain, one that was displaced, and one that a gate has skipped."""
    driver.give(1)
    driver.go("bq2bq", FAILED, "s1")
    driver.give(2, past=True, queue_timeout_ms=HOUR_MS)
    driver.pass_time(HOUR_MS)
    assert driver.table.rows.finished["s2"].past is Past.WAITED
    driver.give(5, max_active=1, overlap=Overlap.SKIP)
    driver.give(6, max_active=1, overlap=Overlap.SKIP)
    assert driver.table.rows.finished["s6"].past is Past.IGNORED
    for run_id in ("s2", "s6"):
        assert mark(driver, run_id) == "ok"
        assert driver.table.rows.finished[run_id].past is Past.BY_STATE
        assert driver.states(run_id) == {"bq2bq": InstanceState.SUCCESS}
    driver.cancel("s5")
    assert mark(driver, "s5") == "ok"
    assert (driver.run("s5").state, driver.run("s5").cancelled_by) == (RunState.SUCCESS, None)


def test_a_mark_is_refused_unless_the_run_has_ended_and_its_work_too(driver: Scheduling) -> None:
    driver.give(1, task(on_agent_lost=OnAgentLost.WAIT))
    assert (mark(driver, "s1"), mark(driver, "x")) == ("stale", "unknown_run")
    driver.plan()
    driver.start("bq2bq", "s1")
    driver.lose()
    driver.pass_time(72 * HOUR_MS)
    assert driver.run("s1").state is RunState.FAILED
    assert mark(driver, "s1") == "not_proven_stopped"
    assert mark(driver, "s1", why="") == "invalid"
    assert mark(driver, "s1", ended_index=1) == "stale"
    assert mark(driver, "s1", record=b"") == "stale"
    assert mark(driver, "s1", assume_stopped=True) == "ok"
    assert driver.run("s1").audit[-1].what.endswith("assumed stopped")
    driver.report(9, RunState.FAILED)
    assert mark(driver, driver.finished[-1].run.id) == "invalid"


def test_a_mark_says_why_also_where_the_run_goes_on(driver: Scheduling) -> None:
    driver.give(1)
    command = c.MarkInstance(driver.now_ms, "s1", "", InstanceState.SUCCESS, "me", "a1", why="done by hand")
    assert driver.say(command).ok
    assert driver.run("s1").audit[-1].what == "mark all unfinished success: done by hand"


def test_a_mark_resolves_the_incident_and_says_who_it_was(driver: Scheduling) -> None:
    rules = (*PAGER, NotificationRule(EventKind.SUCCESS, "hook", "s"))
    driver.give(1, wants=rules)
    driver.go("bq2bq", FAILED, "s1")
    mark(driver, "s1")
    events = {event.kind: event for event in driver.table.rows.events.values()}
    for kind in (EventKind.SUCCESS, EventKind.RESOLVED):
        assert (events[kind].run_id, events[kind].state, events[kind].reason) == ("s1", "success", "marked")
        assert events[kind].message == "marked by me: loaded by hand"


def test_a_repeated_run_stands_for_the_tick_of_the_failed_one(driver: Scheduling) -> None:
    driver.give(1)
    driver.go("bq2bq", FAILED, "s1")
    driver.give(2, past=True)
    driver.submit(run_id="tick", job="k", gates=(replace(waiting(1)[0], on_failure=OnFailure.WAIT),))
    assert repeat(driver, "s1", "again").ok
    run = driver.run("again")
    assert (run.repeats, run.bundle, run.scheduled_at_ms) == ("s1", "newer", START_MS + HOUR_MS)
    driver.table = Table.load([driver.table.dump()])
    assert (driver.run("s2").begun, driver.run("tick").begun) == (False, False)
    driver.go("bq2bq", run_id="again")
    assert (driver.run("s2").begun, driver.run("tick").begun) == (True, True)
    assert driver.run("s1").state is RunState.FAILED


def test_only_one_run_can_take_the_place_and_the_earlier_one_stays_as_it_was(driver: Scheduling) -> None:
    driver.give(1)
    assert repeat(driver, "s1", "again").code == "stale"
    driver.go("bq2bq", FAILED, "s1")
    assert repeat(driver, "s1", "again", request="k").ok
    repeated = repeat(driver, "s1", "more", request="k")
    assert (repeated.code, repeated.run_id) == ("duplicate", "again")
    assert repeat(driver, "s1", "more").code == "run_replaced"
    assert (driver.retry("s1").code, mark(driver, "s1")) == ("run_replaced", "run_replaced")
    driver.go("bq2bq", FAILED, "again")
    assert driver.retry("again").ok
    driver.go("bq2bq", FAILED, "again")
    assert repeat(driver, "again", "third", assume_stopped=True).ok
    assert driver.run("third").audit[0].what.endswith("assumed stopped")


def test_a_manual_run_is_repeated_only_once(driver: Scheduling) -> None:
    driver.submit()
    driver.go("bq2bq", FAILED)
    assert repeat(driver, "r1", "r2").ok
    assert repeat(driver, "r1", "r3").code == "run_replaced"
    driver.go("bq2bq", FAILED, "r2")
    assert repeat(driver, "r1", "r3").code == "run_replaced"
    assert repeat(driver, "r2", "r3").ok


def test_a_repetition_must_be_of_the_same_job_and_time(driver: Scheduling) -> None:
    driver.submit()
    driver.go("bq2bq", FAILED)
    for wrong in ({"job": "k"}, {"scheduled_at_ms": 1}, {"origin": Origin.PIPELINE}, {"timeout_ms": 0}):
        assert repeat(driver, "r1", "r2", **wrong).code == "invalid"
    driver.say(c.SetLimits(driver.now_ms, Limits(held_max=0)))
    driver.submit(run_id="busy", max_active=1, overlap=Overlap.QUEUE)
    assert repeat(driver, "r1", "r2", max_active=1, overlap=Overlap.QUEUE).code == "line_full"


def test_runs_that_have_not_begun_wait_for_the_repetition_of_a_successful_one(driver: Scheduling) -> None:
    driver.give(1)
    driver.go("bq2bq", run_id="s1")
    gates = (*waiting(1), replace(waiting(9)[0], timeout_ms=9 * HOUR_MS))
    driver.submit(run_id="down", job="k", gates=gates)
    assert [gate.waits for gate in driver.run("down").gates] == [False, True]
    assert repeat(driver, "s1", "again").ok
    assert [gate.waits for gate in driver.run("down").gates] == [True, True]


def test_the_success_of_the_last_run_resolves_the_incidents_of_all(driver: Scheduling) -> None:
    driver.give(1, wants=PAGER)
    driver.go("bq2bq", FAILED, "s1")
    repeat(driver, "s1", "two", wants=PAGER)
    driver.go("bq2bq", FAILED, "two")
    repeat(driver, "two", "three", wants=PAGER)
    driver.go("bq2bq", run_id="three")
    resolved = [event.run_id for event in driver.table.rows.events.values() if event.kind is EventKind.RESOLVED]
    assert resolved == ["s1", "two"]
    assert driver.run("three").alarms == ()


def test_a_hook_alone_does_not_keep_a_run_from_being_marked(driver: Scheduling) -> None:
    driver.give(1, task(), hook("notify", InstanceKind.POST, ("bq2bq",)))
    driver.go("bq2bq", run_id="s1")
    driver.go("notify", FAILED, "s1")
    assert mark(driver, "s1") == "ok"
    assert driver.instance("bq2bq", "s1").reason is None
    assert driver.instance("notify", "s1").reason is Reason.MARKED


def test_a_replay_counts_the_run_that_took_the_place_of_its_own() -> None:
    driver = Replaying()
    driver.found()
    driver.create(plan_of(2))
    driver.work(0)
    assert driver.replay().counts == {RunState.FAILED: 1, RunState.SUCCESS: 1}
    old = driver.run_id(0)
    assert repeat(driver, old, "again").ok
    assert driver.replay().counts == {RunState.SUCCESS: 1}
    driver.go("bq2bq", run_id="again")
    assert (driver.replay().counts, driver.replay().state) == ({RunState.SUCCESS: 2}, ReplayState.FAILED)
    assert repeat(driver, old, "more").code == "run_replaced"
    assert driver.resume(failed=True).code == "nothing_to_resume"


def test_runs_that_the_table_has_forgotten_can_be_repeated() -> None:
    driver = Replaying()
    driver.found()
    driver.create(plan_of(1))
    driver.work(0)
    old = driver.run_id(0)
    driver.submit(run_id="r1")
    driver.say(c.SetLimits(driver.now_ms, Limits(finished_max=1)))
    driver.go("bq2bq", FAILED)
    assert list(driver.table.rows.finished) == ["r1"]
    assert repeat(driver, old, "again").ok
    driver.go("bq2bq", run_id="again")
    assert driver.replay().counts == {RunState.FAILED: 1}


def test_a_manual_run_stays_replaced_after_the_run_in_its_place_has_ended(driver: Scheduling) -> None:
    driver.submit()
    driver.go("bq2bq", FAILED)
    assert repeat(driver, "r1", "r2").ok
    driver.go("bq2bq", run_id="r2")
    assert driver.retry("r1").code == "run_replaced"
    assert repeat(driver, "r1", "r3").code == "run_replaced"


def test_a_replay_counts_a_forgotten_run_once_however_often_its_tick_is_repeated() -> None:
    driver = Replaying()
    driver.found()
    driver.create(plan_of(1))
    driver.work(0)
    old = driver.run_id(0)
    driver.submit(run_id="r1")
    driver.say(c.SetLimits(driver.now_ms, Limits(finished_max=1)))
    driver.go("bq2bq", FAILED)
    for new in ("second", "third"):
        assert repeat(driver, old, new).ok
        driver.go("bq2bq", FAILED, new)
        old = new
    assert driver.replay().counts == {RunState.FAILED: 1}


def test_a_loaded_table_has_the_same_past_if_a_run_outlasts_the_one_in_its_place(driver: Scheduling) -> None:
    driver.give(1)
    driver.go("bq2bq", FAILED, "s1")
    record = driver.finished[-1].record
    assert repeat(driver, "s1", "again").ok
    driver.go("bq2bq", run_id="again")
    assert driver.say(c.NoteRun(driver.now_ms, "s1", record, ended_at(driver, "s1"), "seen", "me", "a1")).ok
    driver.table.forget_finished("again")
    assert "s1" in driver.table.rows.finished
    assert Table(driver.table.rows).past.ticks == driver.table.past.ticks == {}


def test_the_run_of_a_clear_keeps_results_that_fit_it(driver: Scheduling) -> None:
    driver.give(1)
    driver.go("bq2bq", run_id="s1")
    old, index = driver.run("s1"), ended_at(driver, "s1")
    new = submission(
        driver, old, "new", instances=(task(), InstancePlan("tell", InstanceKind.POST, "tell", ("bq2bq",), "mock"))
    )
    for name, code in (("gone", "invalid"), ("bq2bq", "ok")):
        kept = (c.KeptInstance(name, InstanceState.SUCCESS, Kept("s1")),)
        assert driver.say(c.RepeatRun(driver.now_ms, new, "s1", index, kept=kept)).code == code
    assert driver.states("new") == {"bq2bq": InstanceState.SUCCESS, "tell": InstanceState.SCHEDULED}
    driver.go("tell", run_id="new")
    assert driver.run("new").changed_index == old.changed_index > 0, "the data of its tick is that of the old run"
