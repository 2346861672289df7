"""Runs of a repair that share one execution (P1, P2, P13). A batch is named after its lead, its newest tick."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.rows.model import InstanceKind, InstanceState, OnAgentLost, Overlap, Reason, RunState
from agent.runtable.rows.notification_rows import EventKind, NotificationRule
from agent.runtable.rows.tick_rows import Doubt, TickState
from agent.runtable.table import Table
from tests.runtable.builders import HOUR_MS, hook, task
from tests.runtable.hourly import at, on
from tests.runtable.repairing import Repairing, repaired
from tests.runtable.replaying import template

SKIPS = task(skip_exit_codes=(99,))


def batched(job, *hours, size=3, plans=(), **fields):
    return replace(repaired(job, *hours, run=replace(template(*plans, job=job), **fields)), batch_size=size)


def cluster():
    return Repairing(awaits={"b": ["a"]}).begin("a", "b")


def batches(driver):
    return sorted(
        [(tick_ms - at(0)) // HOUR_MS for tick_ms in run.batch_ticks or [run.scheduled_at_ms]] for run in driver.going()
    )


def started(*plans, **fields):
    """A cluster with one batch of three ticks, and the IDs of its oldest run and its lead."""
    driver = cluster()
    driver.repair(batched("a", 0, 1, 2, plans=plans, **fields))
    driver.lead()
    (lead,) = driver.going()
    return driver, driver.table.replaying.passengers(lead)[0].id, lead.id


def states(driver, job="a"):
    return [driver.state(job, hour) for hour in range(3)]


def test_a_learned_threshold_is_multiplied_by_the_ticks_of_the_batch():
    fixed = NotificationRule(EventKind.SLA_MISS, "hook", "hook", within_ms=HOUR_MS)
    driver, _oldest, lead = started(wants=(fixed, replace(fixed, per_tick=True)))
    assert [rule.within_ms for rule in driver.table.rows.runs[lead].wants] == [HOUR_MS, 3 * HOUR_MS]


def test_limits_and_progress_count_a_batch_once():
    driver = cluster()
    driver.repair(batched("a", 0, 1, 2, 3, 5, 6, max_active=2, overlap=Overlap.QUEUE), parallel=2)
    driver.lead()
    assert batches(driver) == [[0, 1, 2], [3]]
    assert not any(run.held for run in driver.going())
    assert driver.work("a6") == ["a2", "a3", "a6"]
    assert (driver.replay().counts, driver.replay().executions) == ({"success": 4, "failed": 2}, 3)


def test_all_runs_finish_in_one_command_with_the_read_time_of_their_lead_even_after_a_restart():
    driver, _oldest, lead = started(task(at_once=1))
    driver.go("bq2bq", run_id=lead)
    driver.table = Table.load([driver.table.dump()])
    began_ms = driver.now_ms
    for item in range(3):
        driver.go(f"bq2bq.{item}", run_id=lead)
        driver.now_ms += 1000
    results = driver.table.rows.results.values()
    read_index = driver.instance("bq2bq.0", lead).read_index
    assert [(one.read_index, one.read_ms, one.changed) for one in results] == [(read_index, began_ms, True)] * 3
    assert {(row.index, row.batch) for row in driver.table.rows.finished.values()} == {(driver.index, lead)}
    assert [one.run.bundle for one in driver.finished] == ["fixed", "fixed", "combined"]


def test_a_batch_waits_for_all_its_inputs_and_splits_at_a_failed_or_skipped_one():
    driver = cluster()
    driver.repair(repaired("a", *range(7), run=template(SKIPS, job="a")), batched("b", *range(7), size=7))
    for hour in range(6):
        assert all(name.startswith("a") for name in driver.lead())
        driver.finish(f"a{hour}", Reason.EXIT_CODE if hour == 2 else None)
    driver.go("bq2bq", Reason.EXIT_CODE, driver.going()[0].id, exit_code=99)
    driver.lead()
    assert batches(driver) == [[0, 1], [3, 4, 5]]
    assert driver.state("b", 6) is TickState.SKIPPED


def test_a_batch_replaces_the_waiting_runs_of_its_ticks():
    driver = cluster()
    waiting = driver.accept("b", 0, on("a", 0))
    driver.repair(batched("a", 0, 1), batched("b", 0, 1))
    assert driver.work() == ["a1", "b1"]
    assert driver.run(waiting).state is RunState.CANCELLED
    assert states(driver, "b")[:2] == [TickState.SUCCESS] * 2


def test_a_held_batch_waits_again_if_the_input_of_any_tick_reruns():
    driver = cluster()
    inputs = [driver.ran("a", hour) for hour in range(3)]
    other = driver.accept("b", 9)
    driver.repair(batched("b", 0, 1, 2, max_active=1, overlap=Overlap.QUEUE))
    driver.lead()
    driver.clear(inputs[0], "bq2bq")
    driver.go("bq2bq", run_id=other)
    assert driver.work() == []
    driver.go("bq2bq", run_id=inputs[0])
    assert driver.work() == ["b2"]


def test_a_doubtful_tick_runs_alone():
    driver = cluster()
    driver.ran("a", 2)
    driver.say(c.PutDoubts(driver.now_ms, "p/a", (Doubt(at(2), "t", 0, 100),), driver.index))
    driver.repair(batched("a", *range(5), size=5), stale=True, again=((0, at(2)),))
    driver.lead()
    assert batches(driver) == [[0, 1], [2], [3, 4]]


def test_a_batch_starts_whole_or_not_at_all_and_only_once():
    driver = cluster()
    driver.repair(batched("a", 0, 1, 2))
    (command,) = driver.proposals()
    first, *others = command.ticks
    assert driver.say(replace(command, ticks=(first, first))).code == "invalid"
    assert driver.say(replace(command, round=2)).code == "stale"
    assert driver.say(replace(command, ticks=(replace(first, gates=(on("b", 0),)), *others))).code == "stale"
    limits = driver.table.rows.limits
    driver.table.rows.limits = replace(limits, bytes_max=1)
    assert driver.say(command).code == "table_full"
    driver.table.rows.limits = replace(limits, runs_max=2)
    assert driver.say(command).code == "stale"
    assert len(driver.proposals()[0].ticks) == 2
    driver.table.rows.limits = limits
    assert not driver.table.rows.runs
    assert [driver.say(command).code for _ in range(2)] == ["ok", "stale"]


def test_a_repair_holds_at_most_a_thousand_unfinished_runs():
    driver = cluster()
    driver.now_ms = at(1200)
    driver.repair(batched("a", *range(1200), size=400))
    assert [driver.say(command, checked=False).ok for command in driver.proposals()] == [True, True]
    assert (len(driver.table.rows.runs), driver.proposals()) == (800, [])


def test_a_batch_shrinks_to_ten_thousand_awaited_ticks():
    driver = cluster()
    driver.ran("a", 0)
    driver.awaits["b"] = [on("a", *[0] * 4000)]
    driver.repair(batched("b", 0, 1, 2))
    driver.lead()
    assert batches(driver) == [[0, 1], [2]]


@pytest.mark.parametrize(
    "plans",
    [
        [SKIPS],
        [replace(SKIPS, allow_failure=True, decides=False)],
        [hook("bq2bq", InstanceKind.PRE, skip_exit_codes=(99,)), task("load", ("bq2bq",))],
    ],
)
def test_a_skip_fails_the_batch(plans):
    driver, _oldest, lead = started(*plans)
    driver.go("bq2bq", Reason.EXIT_CODE, lead, exit_code=99)
    assert states(driver) == [TickState.FAILED] * 3


def test_one_skipped_item_fails_the_batch():
    driver, _oldest, lead = started(replace(SKIPS, at_once=0, allow_failure=True))
    for name in ("bq2bq", "bq2bq.0", "bq2bq.1"):
        driver.go(name, run_id=lead)
    driver.go("bq2bq.2", Reason.EXIT_CODE, lead, exit_code=99)
    assert states(driver) == [TickState.FAILED] * 3


def test_all_ticks_are_lost_with_the_agent_and_one_notification_is_sent():
    wants = (NotificationRule(EventKind.FAILURE, "hook", "0"),)
    driver, _oldest, _lead = started(task(on_agent_lost=OnAgentLost.FAIL), wants=wants)
    driver.plan()
    driver.lose()
    assert states(driver) == [TickState.LOST] * 3
    assert len(driver.table.rows.events) == 1


def test_any_run_cancels_the_batch_and_a_mark_changes_one_finished_tick():
    driver, oldest, lead = started()
    assert driver.mark("", InstanceState.SUCCESS, oldest).code == "in_batch"
    assert driver.cancel(oldest).ok
    assert (
        driver.say(c.ClearRun(driver.now_ms, lead, ("bq2bq",), *driver._ended(lead), "me", "a1", "clear")).code
        == "in_batch"
    )
    assert driver.mark_run(oldest, failed=False).ok
    assert states(driver) == [TickState.SUCCESS, TickState.CANCELLED, TickState.CANCELLED]
    assert driver.resume().ok
    assert driver.work() == ["a2"]
    assert driver.replay().counts == {"success": 3}
