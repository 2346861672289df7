"""Repairs in the run table: which ticks get a run and when, the takeover of waiting runs, cancel and resume."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from agent.runtable import codec
from agent.runtable import commands as c
from agent.runtable.rows.audit import By
from agent.runtable.rows.gate_rows import GateKind, GatePlan, OnFailure, WhenDisabled
from agent.runtable.rows.model import (
    Initiator,
    InstanceKind,
    InstanceState,
    Kept,
    Limits,
    OnAgentLost,
    Origin,
    Overlap,
    Reason,
    RetryPolicy,
    RunState,
)
from agent.runtable.rows.notification_rows import EventKind, NotificationRule
from agent.runtable.rows.replay_rows import REPAIR_STRETCHES_MAX, BackfillTerms, ReplayPlan, ReplayState
from agent.runtable.rows.schedule_rows import Timetable
from agent.runtable.rows.tick_rows import StaleEdit, TickState
from agent.runtable.rows.workspace_rows import Workspace
from agent.runtable.runs.replays import ACTIVE_MAX
from agent.runtable.table import Table
from agent.runtable.ticks.awaited_ticks import NoRun, awaited_tick_states, begins_ms
from agent.runtable.views.explain_replay import explain_replay
from tests.runtable.builders import HOUR_MS, hook, mentions, task
from tests.runtable.hourly import at, hours, on
from tests.runtable.repairing import Repairing, repaired
from tests.runtable.replaying import template

FAILURE = NotificationRule(EventKind.FAILURE, "pager", "0", resolves=True)
HTTP = GatePlan(GateKind.HTTP, name="file")


def cluster(**awaits: Any) -> Repairing:
    driver = Repairing(awaits=awaits)
    driver.begin("a", "b", "c")
    return driver


def late_report() -> tuple[Repairing, str, str]:
    """a has failed, b waits for it, and c for b."""
    driver = cluster(b=["a"], c=["b"])
    driver.failed("a", 0)
    return driver, driver.accept("b", 0, on("a", 0), wants=(FAILURE,)), driver.accept("c", 0, on("b", 0))


ALL = (repaired("a", 0), repaired("b", 0), repaired("c", 0))


def make_stale(driver: Repairing, *jobs: str, hour: int = 0) -> None:
    rows = driver.table.rows
    edits = tuple(StaleEdit(f"p/{job}", at(hour - 1), at(hour), "p/a", stale=True) for job in jobs)
    assert driver.say(c.FoundStale(driver.now_ms, rows.results_count - len(rows.results), rows.results_count, edits)).ok


# -- order -------------------------------------------------------------------------------------------------------------


def test_waiting_runs_are_replaced_in_order_without_an_alert_and_their_ticks_stay_unfinished() -> None:
    driver, b, c_run = late_report()
    driver.repair(*ALL)
    assert driver.lead() == ["a0"]
    driver.finish("a0")
    assert (driver.run(b).begun, driver.table.ready) == (False, {})
    assert mentions(driver.why(run_id=b), "r-1")
    assert (driver.lead(), driver.state("b", 0), driver.run(b).state) == (["b0"], TickState.RUNNING, RunState.CANCELLED)
    assert [(run.repeats, run.bundle) for run in driver.going()] == [(b, "fixed")]
    assert not driver.run(c_run).final
    assert driver.work() == ["b0", "c0"]
    assert [driver.state(job, 0) for job in "abc"] == [TickState.SUCCESS] * 3
    assert (driver.replay().state, driver.replay().counts, driver.table.rows.events) == ("success", {"success": 3}, {})


def test_ticks_below_one_that_fails_again_stay_as_they_are_until_a_resume() -> None:
    driver, b, c_run = late_report()
    driver.repair(*ALL)
    assert driver.work("a0") == ["a0"]
    assert (driver.replay().state, driver.replay().blocked) == (ReplayState.FAILED, 2)
    assert mentions(explain_replay(driver.table, driver.replay()).why, 1, 2)
    assert [(driver.run(one).final, driver.run(one).claimed) for one in (b, c_run)] == [(False, "")] * 2
    assert driver.resume().ok
    assert driver.work() == []
    assert driver.resume(failed=True).ok
    assert driver.work() == ["a0", "b0", "c0"]
    assert (driver.replay().state, driver.replay().passed, driver.replay().made) == (ReplayState.SUCCESS, 0, 3)
    assert driver.resume(failed=True).code == "nothing_to_resume"


def test_the_replays_of_one_repair_share_their_places_and_keep_the_order_of_dependencies() -> None:
    driver = cluster(c=["b"])
    for job in "abc":
        driver.failed(job, 0)
    assert driver.say(driver.command(ALL[:2], ALL[2:], parallel=1)).run_id == "r-1"
    first = driver.proposals()
    assert driver.lead() == ["a0"]
    assert driver.say(replace(first[0], job=1, earlier=c.Inheritance(*_last(driver, "b")))).code == "stale"
    assert mentions(explain_replay(driver.table, driver.replay("r-2")).why, driver.going()[0].id)
    assert driver.work() == ["a0", "b0", "c0"]


@pytest.mark.parametrize(
    ("key", "terms", "past"),
    [("needs_ticks", {"ordered": (1,)}, False), ("depends_on_past", {}, True), ("max_active_runs", {}, False)],
)
@pytest.mark.parametrize("parallel", [2, 10])
def test_a_repair_names_a_jobs_limit_if_that_holds_it_back(
    key: str, terms: dict[str, Any], parallel: int, *, past: bool
) -> None:
    driver = cluster(b=[])
    driver.failed("a", 0)
    for hour in range(3):
        driver.failed("b", hour)
    limited = repaired("b", 0, 1, 2, run=replace(template(job="b"), depends_on_past=past), at_once=1)
    driver.repair(repaired("a", 0), limited, parallel=parallel, **terms)
    assert driver.lead() == ["a0", "b0"]
    why = explain_replay(driver.table, driver.replay()).why
    assert (key in why, f"at most {parallel} " in why) == (parallel > 2, parallel == 2)


def _last(driver: Repairing, job: str) -> tuple[str, int]:
    return next((run_id, row.index) for run_id, row in driver.table.rows.finished.items() if row.job == job)


def test_a_job_that_depends_on_its_past_runs_tick_by_tick_and_stops_at_a_failure() -> None:
    driver = cluster(b=["a"])
    driver.failed("a", 0)
    waiting = [driver.accept("a", hour, depends_on_past=True) for hour in (1, 2)]
    driver.accept("b", 2, on("a", 2))
    driver.repair(repaired("a", 0, 1, 2, run=replace(template(job="a"), depends_on_past=True)), repaired("b", 2))
    assert driver.work("a1") == ["a0", "a1"]
    assert (driver.run(waiting[1]).behind, driver.replay().blocked) == (True, 2)


def test_a_tick_waits_for_running_work_above_it_and_leaves_that_alone() -> None:
    driver = cluster(b=["a"])
    running = driver.accept("a", 0)
    driver.failed("b", 0)
    driver.repair(*ALL[:2])
    assert driver.lead() == []
    assert explain_replay(driver.table, driver.replay()).since_ms is None
    driver.go("bq2bq", None, running)
    assert driver.work() == ["b0"]
    assert (driver.replay().state, driver.replay().passed) == (ReplayState.SUCCESS, 1)


def test_a_tick_waits_for_work_above_it_although_a_skipped_tick_has_decided_its_gate() -> None:
    driver = cluster(b=[on("a", 0, 1)])
    driver.report("a", 0, RunState.SKIPPED)
    driver.failed("a", 1)
    driver.ran("b", 1)
    driver.repair(repaired("a", 1), repaired("b", 1), stale=True)
    assert (driver.lead(), driver.replay().passed) == (["a1"], 0)
    driver.finish("a1")
    make_stale(driver, "b", hour=1)
    assert (driver.lead(), driver.state("b", 1)) == ([], TickState.INPUT_SKIPPED)


def test_a_tick_waits_for_a_waiting_run_above_it_although_its_gate_is_decided() -> None:
    driver = Repairing(awaits={"b": [on("a", 0, 1)]})
    driver.begin("a", "b")
    driver.report("a", 0, RunState.SKIPPED)
    driver.accept("a", 1, replace(HTTP, timeout_ms=HOUR_MS))
    driver.ran("b", 1)
    driver.repair(repaired("b", 1), stale=True)
    assert (driver.lead(), driver.replay().passed) == ([], 0)


@pytest.mark.parametrize("cancelled", [False, True])
def test_a_run_that_a_schedule_gives_a_claimed_tick_waits_for_the_repair(cancelled: bool) -> None:
    driver = cluster(b=["a"])
    driver.failed("a", 0)
    driver.repair(*ALL[:2])
    assert driver.lead() == ["a0"]
    if cancelled:
        driver.plan()
        assert (driver.stop().ok, driver.replay().final) == (True, False)
    run = replace(template(job="b", origin=Origin.SCHEDULE), run_id="s", scheduled_at_ms=at(0))
    rows = driver.table.rows
    seen = ("0" * 64, rows.schedules["p/b"].revision, rows.high_water["p/b"])
    assert driver.say(c.ScheduleTicks(driver.now_ms, "p", "b", *seen, at(0), (), run, gives=True)).ok
    assert driver.run("s").begun is cancelled
    if not cancelled:
        assert (driver.work(), driver.run("s").state) == (["a0", "b0"], RunState.CANCELLED)


def test_a_replay_that_is_no_repair_holds_up_no_scheduled_run() -> None:
    driver = cluster()
    assert driver.say(c.CreateReplay(driver.now_ms, "r-9", ReplayPlan((ALL[1],)), "me", "a1", "", "", HOUR_MS)).ok
    run = replace(template(job="b", origin=Origin.SCHEDULE), run_id="s", scheduled_at_ms=at(0))
    rows = driver.table.rows
    seen = ("0" * 64, rows.schedules["p/b"].revision, rows.high_water["p/b"])
    assert driver.say(c.ScheduleTicks(driver.now_ms, "p", "b", *seen, at(0), (), run, gives=True)).ok
    assert driver.run("s").begun


def test_a_later_repair_waits_for_the_ticks_of_an_earlier_one_also_through_waiting_runs() -> None:
    driver, b, _c_run = late_report()
    driver.repair(ALL[0], parallel=1)
    driver.now_ms += 1
    assert driver.say(driver.command(ALL[2:], name="r-x")).ok
    assert [command.replay_id for command in driver.proposals()] == ["r-1"]
    assert driver.work() == ["a0"]
    driver.go("bq2bq", None, b)
    assert driver.work() == ["c0"]


def test_each_of_two_repairs_claims_and_releases_only_its_own_waiting_runs() -> None:
    driver, b, c_run = late_report()
    driver.repair(*ALL[:2])
    assert driver.say(driver.command(ALL[2:], name="r-x")).ok
    assert [driver.run(one).claimed for one in (b, c_run)] == ["r-1", "r-x1"]
    assert driver.stop("r-x1").ok
    assert [driver.run(one).claimed for one in (b, c_run)] == ["r-1", ""]


def test_a_repair_waits_behind_a_scheduled_run_whose_input_is_at_work() -> None:
    driver = Repairing(awaits={"b": ["a"], "c": ["b"]})
    driver.begin("a", "b", "c")
    driver.accept("a", 5)
    driver.accept("b", 5, replace(on("a", 5), disabled=WhenDisabled.WAIT))
    driver.repair(repaired("c", 5))
    assert (driver.lead(), driver.replay().blocked, driver.replay().final) == ([], 0, False)


def catching_up(**timetable: Any) -> Repairing:
    """a has yet to catch up all its ticks, and f runs after it."""
    driver = Repairing(awaits={"b": ["a"], "c": ["f"]})
    driver.begin("b", "c")
    driver.put("a", timetable=Timetable("0 * * * *", catch_up=True, **timetable))
    driver.put("f", timetable=Timetable(""), after="p/a")
    driver.now_ms = at(13)
    return driver


def test_a_tick_that_depends_on_its_past_waits_for_the_catch_up_of_its_own_job() -> None:
    driver = catching_up()
    driver.put("a", timetable=Timetable("0 * * * *", catch_up=True), depends_on_past=True)
    driver.report("a", 12, RunState.SKIPPED)
    driver.failed("a", 13)
    last = driver.accept("a", 11, origin=Origin.SCHEDULE)
    driver.repair(repaired("a", 13, run=replace(template(job="a"), depends_on_past=True)))
    assert driver.lead() == []
    driver.go("bq2bq", None, last)
    assert driver.work() == ["a13"]


def test_a_withheld_tick_gets_no_run_from_the_success_of_the_tick_that_it_follows() -> None:
    driver = cluster(f=["a"])
    driver.put("f", timetable=Timetable(""), after="p/a")
    driver.now_ms = at(12)
    driver.failed("a", 11)
    driver.repair(repaired("a", 11), repaired("f", 11), withheld=((1, at(11)),))
    assert (driver.work(), driver.replay().state) == (["a11"], ReplayState.SUCCESS)
    assert (driver.state("f", 11), driver.table.rows.schedules["p/f"].pending) == (TickState.OUTAGE, ())


@pytest.mark.parametrize(
    ("backfill", "earlier", "initiator"),
    [
        (BackfillTerms("2024-01-01", "2024-01-01"), Initiator.OTHER, Initiator.BACKFILL),
        (None, Initiator.OTHER, Initiator.OTHER),
        (None, Initiator.BACKFILL, Initiator.BACKFILL),
    ],
)
def test_a_repair_passes_on_the_initiator_and_a_backfill_becomes_it(
    backfill: BackfillTerms | None, earlier: Initiator, initiator: Initiator
) -> None:
    driver = cluster()
    driver.failed("a", 0)
    driver.earlier = c.Inheritance(initiator=earlier)
    driver.repair(repaired("a", 0), backfill=backfill)
    driver.lead()
    assert [run.initiator for run in driver.going()] == [initiator]


def test_a_backfill_keeps_the_initiator_of_a_waiting_run_that_it_replaces() -> None:
    driver, b, _c = late_report()
    driver.repair(*ALL, backfill=BackfillTerms("2024-01-01", "2024-01-01"))
    driver.lead()
    driver.finish("a0")
    driver.lead()
    assert [(run.repeats, run.initiator) for run in driver.going()] == [(b, Initiator.OTHER)]


def test_a_tick_that_a_backfill_excludes_keeps_that_cause_until_it_runs() -> None:
    driver = cluster()
    for name in "fg":
        driver.put(name, timetable=Timetable(""), after="p/a")
    driver.now_ms = at(13)
    driver.repair(repaired("a", 11, 12), excluded=("p/f",))
    driver.work()
    assert [hours(driver.record(name).excluded) for name in "fg"] == [[11, 12], []]
    driver.ran("f", 11)
    assert hours(driver.record("f").excluded) == [12]


def test_a_tick_that_depends_on_its_past_passes_over_a_withheld_one() -> None:
    driver = Repairing(awaits={"f": ["a"]})
    driver.begin("a")
    driver.put("f", timetable=Timetable(""), after="p/a")
    driver.now_ms = at(13)
    driver.failed("a", 11)
    driver.failed("a", 12)
    follower = repaired("f", 11, 12, run=replace(template(job="f"), depends_on_past=True))
    driver.repair(repaired("a", 11, 12), follower, withheld=((1, at(11)),))
    assert driver.work() == ["a11", "a12", *["f12"]]


def test_a_tick_below_a_withheld_success_waits_for_the_work_above_that_one() -> None:
    driver = Repairing(awaits={"b": ["a"], "c": ["b"]})
    driver.begin("a", "b", "c")
    driver.failed("a", 0)
    driver.ran("b", 0)
    driver.failed("c", 0)
    driver.repair(*ALL, withheld=((1, at(0)),))
    assert driver.lead() == ["a0"]
    assert (driver.work(), driver.replay().state) == (["a0", "c0"], ReplayState.SUCCESS)


def test_a_tick_that_depends_on_its_past_waits_for_a_missed_one_of_an_earlier_repair() -> None:
    driver, run = Repairing(), replace(template(job="b"), depends_on_past=True)
    driver.begin("a", "b")
    driver.repair(repaired("a", 0), repaired("b", 0, run=run), parallel=1)
    assert driver.lead() == ["a0"]
    assert driver.say(driver.command([repaired("b", 1, run=run)], name="r-x")).ok
    assert driver.lead() == ["a0"]
    assert driver.work() == ["a0", "b0", "b1"]


def test_runs_that_wait_for_a_repair_at_work_do_not_time_out() -> None:
    def short(job: str, hour: int) -> GatePlan:
        return replace(on(job, hour), timeout_ms=60_000)

    driver = Repairing()
    driver.begin("a", "b", "c")
    driver.put("f", timetable=Timetable(""), after="p/b")
    driver.now_ms = at(13)
    driver.failed("a", 0)
    driver.failed("a", 1)
    driver.failed("c", 0)
    driver.repair(repaired("a", 0, 1), parallel=1)
    assert driver.lead() == ["a0"]
    below = [
        driver.accept("b", 0, short("a", 0)),  # for a run of the repair
        driver.accept("b", 12, short("a", 1)),  # for a claimed tick
        driver.accept("a", 2, depends_on_past=True, queue_timeout_ms=60_000),
    ]
    others = [driver.accept("c", 1, short("c", 0)), driver.accept("b", 1, on("a", 1), replace(HTTP, timeout_ms=60_000))]
    driver.pass_time(120_000)
    assert {driver.run(run_id).state for run_id in others} == {RunState.UPSTREAM_FAILED}
    assert {driver.run(run_id).state for run_id in below} == {RunState.QUEUED}
    assert driver.work("a0", "a1") == ["a0", "a1"]
    driver.pass_time(120_000)
    assert {driver.run(run_id).state for run_id in below} == {RunState.UPSTREAM_FAILED}


def test_a_claimed_run_outlasts_its_queue_time_out() -> None:
    driver = Repairing(awaits={"b": ["a"]})
    driver.begin("a", "b")
    driver.failed("a", 0)
    one_at_a_time = {"max_active": 1, "overlap": Overlap.QUEUE, "queue_timeout_ms": 60_000}
    driver.accept("b", 1, **one_at_a_time)  # type: ignore[arg-type]
    assert driver.run(driver.accept("b", 0, on("a", 0), **one_at_a_time)).held  # type: ignore[arg-type]
    driver.repair(*ALL[:2])
    driver.pass_time(120_000)
    assert driver.work() == ["a0", *["b0"]]


def followed_failure(**awaits: Any) -> Repairing:
    """f runs after a, and both have failed."""
    driver = Repairing(awaits={"f": ["a"], **awaits})
    driver.begin("a", "b")
    driver.put("f", timetable=Timetable(""), after="p/a")
    driver.now_ms = at(13)
    driver.failed("f", 11)
    driver.failed("a", 12)
    return driver


def test_a_follower_that_a_repair_has_passed_is_missed_while_the_repair_goes_on() -> None:
    driver = followed_failure()
    driver.repair(repaired("a", 12), repaired("f", 12), repaired("b", 0, 1, at_once=1))
    assert driver.lead() == ["a12", "b0"]
    driver.finish("a12", Reason.EXIT_CODE)
    assert driver.lead() == ["b0"]
    driver.ran("a", 12, origin=Origin.SCHEDULE)
    assert driver.state("f", 12) is (TickState.OUTAGE)


def test_the_end_of_a_repair_leaves_a_follower_to_the_replay_that_has_it() -> None:
    driver = followed_failure()
    plan = ReplayPlan((repaired("f", 12),))
    assert driver.say(c.CreateReplay(driver.now_ms, "r-p", plan, "me", "a1", "", "", HOUR_MS)).ok
    driver.ran("a", 12, origin=Origin.SCHEDULE)
    driver.ran("a", 11)
    driver.repair(repaired("f", 11, 13))
    assert driver.stop().ok
    assert driver.state("f", 12) is (TickState.FOLLOWING)
    assert driver.stop("r-p").ok
    assert driver.state("f", 12) is TickState.OUTAGE


def test_a_follower_whose_past_has_failed_is_withheld_while_the_followed_run_waits() -> None:
    driver = followed_failure(a=[HTTP])
    follower = repaired("f", 12, run=replace(template(job="f"), depends_on_past=True))
    driver.repair(repaired("a", 12), follower, withheld=((1, at(12)),))
    assert (driver.lead(), driver.replay().progress[1].exhausted) == (["a12"], False)


def test_a_repair_starts_no_follower_that_a_replay_has_run() -> None:
    driver = followed_failure()
    driver.ran("f", 12)
    driver.repair(repaired("a", 12))
    assert (driver.work(), driver.table.rows.schedules["p/f"].pending) == (["a12"], ())


def test_a_follower_has_the_ticks_of_a_catch_up_from_before_its_apply() -> None:
    driver = Repairing()
    driver.begin()
    driver.now_ms = at(13)
    driver.put("a", timetable=Timetable("0 * * * *", start_date="2020-01-01", catch_up=True))
    driver.put("f", timetable=Timetable(""), after="p/a")
    driver.failed("a", 11)
    gates = (GatePlan(GateKind.TICKS, "p", "f", ticks_ms=(at(hour),), disabled=WhenDisabled.MET) for hour in (11, 12))
    states = [awaited_tick_states(driver.table, gate) for gate in gates]
    assert states == ([[RunState.UPSTREAM_FAILED], [NoRun.MISSING]])


def test_a_skipped_tick_of_a_follower_stays_skipped_when_its_schedule_disables_itself() -> None:
    driver = Repairing()
    driver.begin("a", "b")
    driver.put("f", timetable=Timetable(""), after="p/a", disable_after=1)
    driver.now_ms = at(13)
    driver.failed("b", 11)
    driver.accept("a", 11, replace(on("b", 11), on_failure=OnFailure.SKIP), origin=Origin.SCHEDULE)
    driver.ran("f", 12, reason=Reason.EXIT_CODE, origin=Origin.SCHEDULE)
    assert driver.table.rows.schedules["p/f"].off is not None
    assert awaited_tick_states(driver.table, replace(on("f", 11), disabled=WhenDisabled.MET)) == [RunState.SKIPPED]


@pytest.mark.parametrize(
    ("stop", "state"), [(None, TickState.OUTAGE), ("disabled", TickState.DISABLED), ("external", TickState.NONE)]
)
def test_a_job_that_stops_following_has_missed_the_ticks_that_the_other_has_not_reached(
    stop: str | None, state: TickState
) -> None:
    driver = Repairing()
    driver.begin("a")
    before_ms = driver.now_ms
    driver.put("f", timetable=Timetable(""), after="p/a")
    driver.put("g", timetable=Timetable(""), after="p/f")
    driver.now_ms = at(13)
    driver.failed("a", 11)
    if stop:
        assert driver.say(c.DisableSchedules(driver.now_ms, "p", ("a",), "", external=stop == "external")).ok
    driver.put("f", timetable=Timetable("30 * * * *"))
    for name in "fg":
        states = [driver.record(name).states.at(at_ms) for at_ms in (before_ms, at(11), at(12), at(14))]
        assert states == [TickState.NONE, TickState.FOLLOWED_FAILED, state, TickState.NONE]


def test_jobs_that_follow_each_other_have_no_catch_up() -> None:
    driver = Repairing()
    driver.begin()
    driver.put("a", timetable=Timetable("", catch_up=True), after="p/f")
    driver.put("f", timetable=Timetable("", catch_up=True), after="p/a")
    assert begins_ms(driver.table, "p/f") == driver.now_ms


def test_a_follower_that_was_handed_back_for_a_time_is_not_scheduled_again() -> None:
    driver = followed_failure()
    row, record = driver.table.rows.schedules["p/f"], driver.table.rows.records["p/f"]
    driver.table.put_schedule("p/f", replace(row, followed_ms=at(12)))
    driver.ran("f", 12)
    driver.table.put_record("p/f", replace(driver.table.rows.records["p/f"], unfollowed=record.unfollowed))
    assert driver.say(c.DisableSchedules(driver.now_ms, "p", ("f",), "back to Airflow", external=True)).ok
    assert driver.say(c.EnableSchedules(driver.now_ms, "p", {"f": row.terms})).ok
    driver.ran("a", 12, origin=Origin.SCHEDULE)
    assert driver.table.rows.schedules["p/f"].pending == ()


def test_a_run_that_cancels_previous_ones_waits_for_that_of_a_repair() -> None:
    driver = Repairing()
    driver.begin("a")
    driver.failed("a", 0)
    driver.repair(repaired("a", 0, run=template(job="a", timeout_ms=24 * HOUR_MS)))
    assert driver.lead() == ["a0"]
    cancels = {"origin": Origin.SCHEDULE, "max_active": 1, "overlap": Overlap.CANCEL_PREVIOUS}
    driver.now_ms = at(12)
    driver.accept("a", 11, **cancels)  # type: ignore[arg-type]
    newest = driver.accept("a", 12, **cancels)  # type: ignore[arg-type]
    assert (driver.state("a", 11), driver.table.rows.runs[newest].held) == (TickState.OVERLAP_CANCELLED, True)
    assert driver.work() == ["a0"]
    assert (driver.state("a", 0) is TickState.SUCCESS, driver.table.rows.runs[newest].held) == (True, False)


def test_a_run_that_cancels_previous_ones_spares_a_claimed_one() -> None:
    driver = cluster(b=["a"])
    driver.failed("a", 0)
    waiting = driver.accept("b", 0, on("a", 0))
    driver.repair(*ALL[:2])
    driver.accept("b", 9, origin=Origin.SCHEDULE, max_active=1, overlap=Overlap.CANCEL_PREVIOUS)
    assert not driver.table.rows.runs[waiting].ending
    assert driver.work() == ["a0", "b0"]


def test_overlap_does_not_skip_the_scheduled_run_of_a_claimed_tick() -> None:
    driver = Repairing()
    driver.begin("a")
    driver.repair(repaired("a", 0, 1, at_once=1))
    assert driver.lead() == ["a0"]
    run = replace(template(job="a", origin=Origin.SCHEDULE), run_id="s", scheduled_at_ms=at(1))
    run, rows = replace(run, max_active=1, overlap=Overlap.SKIP), driver.table.rows
    seen = ("0" * 64, rows.schedules["p/a"].revision, rows.high_water["p/a"])
    assert driver.say(c.ScheduleTicks(driver.now_ms, "p", "a", *seen, at(1), (), run, gives=True)).ok
    assert driver.work() == ["a0", *["a1"]]


def test_overlap_skips_for_a_repair_only_the_ticks_that_are_due_after_its_start() -> None:
    driver = cluster()
    driver.repair(repaired("a", 0))
    assert driver.lead() == ["a0"]
    driver.now_ms = at(11)
    for hour in (10, 11):
        driver.accept("a", hour, origin=Origin.SCHEDULE, max_active=1, overlap=Overlap.SKIP)
    assert [driver.state("a", hour) for hour in (10, 11)] == [TickState.RUNNING, TickState.OVERLAP_SKIPPED]


def test_a_tick_below_an_overtaken_one_waits_for_the_work_above_that_one() -> None:
    driver = Repairing(awaits={"b": ["a"], "c": ["b"]})
    driver.begin("a", "b", "c")
    driver.failed("a", 0)
    driver.ran("b", 0)
    driver.failed("c", 0)
    driver.repair(*ALL, stale=True, ordered=(1,), latest=(1,))
    driver.ran("b", 1)
    assert driver.lead() == ["a0"]
    assert (driver.work(), driver.replay().state) == (["a0", "c0"], ReplayState.SUCCESS)


def test_a_repair_overtakes_no_tick_of_an_earlier_one_that_keeps_their_order() -> None:
    driver = cluster()
    driver.repair(repaired("a", 0), repaired("b", 0), parallel=1, ordered=(1,))
    assert driver.lead() == ["a0"]
    assert driver.say(driver.command([repaired("b", 1)], name="r-x")).ok
    assert (driver.lead(), driver.work(), driver.replay().blocked) == (["a0"], ["a0", "b0", "b1"], 0)


def test_a_tick_waits_for_work_whose_success_stands_for_an_earlier_failure() -> None:
    driver = Repairing(awaits={"b": [on("a", 0, 1)]})
    driver.begin("b")
    driver.put("a", supersedes=True)
    driver.failed("a", 0)
    driver.repair(repaired("a", 1), repaired("b", 1))
    assert driver.work() == ["a1", *["b1"]]


def failed_input() -> Repairing:
    """b0 awaits a0, which has failed. A later success of a would stand for it."""
    driver = Repairing(awaits={"b": ["a"]})
    driver.begin("b")
    driver.put("a", supersedes=True)
    driver.failed("a", 0)
    return driver


@pytest.mark.parametrize(("failing", "ran"), [("", ["b0"]), ("a1", [])])
def test_a_tick_waits_while_the_success_that_stands_for_its_input_runs_again(failing: str, ran: list[str]) -> None:
    driver = failed_input()
    driver.ran("a", 1)
    make_stale(driver, "a", hour=1)
    driver.repair(repaired("a", 1), repaired("b", 0), stale=True, parallel=2)
    assert driver.say(driver.proposals()[0]).ok
    assert driver.lead() == ["a1"]
    assert (driver.work(failing), driver.replay().blocked) == (["a1", *ran], 1 - len(ran))


def test_a_tick_waits_for_a_first_run_that_may_stand_for_its_input() -> None:
    driver = failed_input()
    driver.now_ms = at(12)
    driver.repair(repaired("b", 0))
    driver.now_ms = at(14)
    later = driver.accept("a", 11, origin=Origin.SCHEDULE)
    assert (driver.lead(), driver.replay().blocked) == ([], 0)
    driver.go("bq2bq", None, later)
    assert driver.work() == ["b0"]


def test_new_ticks_that_keep_failing_do_not_hold_up_a_repair() -> None:
    driver = failed_input()
    driver.now_ms = at(12)
    driver.repair(repaired("b", 0))
    driver.now_ms = at(15)
    driver.failed("a", 13)
    assert driver.run(driver.accept("a", 14, origin=Origin.SCHEDULE)).begun
    assert (driver.lead(), driver.replay().blocked, driver.replay().final) == ([], 1, True)


def test_a_repair_does_not_wait_for_a_rerun_that_waits_for_it() -> None:
    driver, chained = Repairing(), replace(template(job="a"), depends_on_past=True)
    driver.begin("a")
    driver.put("a", depends_on_past=True)
    for hour in 0, 1:
        driver.ran("a", hour)
        make_stale(driver, "a", hour=hour)
    driver.failed("a", 2)
    driver.repair(repaired("a", 1, 2, run=chained), stale=True)
    later = driver.accept("a", 3, depends_on_past=True)
    assert driver.cancel(later).ok
    driver.clear(later, "bq2bq")
    assert (driver.run(later).behind, driver.work(), driver.replay().final) == (True, [], True)


@pytest.mark.parametrize(("failing", "begins"), [("", True), ("a1", False)])
def test_a_scheduled_run_does_not_fail_while_the_success_that_stands_for_its_input_runs_again(
    failing: str, *, begins: bool
) -> None:
    driver = failed_input()
    driver.ran("a", 1)
    make_stale(driver, "a", hour=1)
    driver.repair(repaired("a", 1), stale=True)
    assert driver.lead() == ["a1"]
    gate = replace(on("a", 0), on_failure=OnFailure.FAIL, disabled=WhenDisabled.MET)
    run = driver.accept("b", 0, gate, origin=Origin.SCHEDULE)
    assert driver.work(failing) == ["a1"]
    assert driver.run(run).state is (RunState.QUEUED if begins else RunState.UPSTREAM_FAILED)
    assert driver.run(run).final or driver.run(run).begun


@pytest.mark.parametrize("end", ["runs", "blocked", "cancelled"])
def test_on_failure_ends_no_scheduled_run_before_a_repair_has_come_to_its_input(end: str) -> None:
    driver = Repairing(awaits={"b": ["a"]})
    driver.begin("a", "b", "c", "d")
    driver.failed("a", 0)
    driver.failed("b", 0)
    driver.repair(*ALL[:2], repaired("d", 0))
    gate = replace(on("b", 0), on_failure=OnFailure.SKIP, disabled=WhenDisabled.MET)
    run, waits = driver.accept("c", 0, gate, origin=Origin.SCHEDULE), True
    assert driver.run(run).final is not waits
    if end == "cancelled":
        assert driver.stop().ok
    else:
        assert driver.lead() == ["a0", "d0"]
        driver.finish("a0", Reason.EXIT_CODE if end == "blocked" else None)
        if driver.lead() == ["b0", "d0"]:
            driver.finish("b0")
    assert driver.run(run).state is (RunState.QUEUED if waits and end == "runs" else RunState.SKIPPED)
    assert driver.run(run).final or driver.run(run).begun


@pytest.mark.parametrize("cancelled", [False, True])
def test_on_failure_ends_a_run_once_a_repair_has_none_of_its_inputs_left(*, cancelled: bool) -> None:
    driver = Repairing()
    driver.begin("a", "b", "c")
    driver.failed("a", 0)
    driver.failed("c", 0)
    driver.repair(repaired("c", 0), repaired("a", 1), parallel=1)
    assert driver.lead() == ["c0"]
    (at_work,) = driver.going()
    driver.plan()
    assert driver.start("bq2bq", at_work.id).ok
    gate = replace(on("a", 0, 1), on_failure=OnFailure.SKIP, disabled=WhenDisabled.MET)
    run = driver.accept("b", 1, gate, origin=Origin.SCHEDULE)
    assert not driver.run(run).final
    if cancelled:
        assert driver.stop().ok
    else:
        driver.end("bq2bq", None, at_work.id)
        assert driver.lead() == ["a1"]
    assert driver.run(run).final


@pytest.mark.parametrize("cancelled", [False, True])
def test_the_run_of_a_replay_does_not_fail_with_a_past_that_a_repair_has(*, cancelled: bool) -> None:
    driver, run = Repairing(), replace(template(job="a"), depends_on_past=True)
    driver.begin("a")
    plan = ReplayPlan((repaired("a", 0, 1, run=run),))
    assert driver.say(c.CreateReplay(driver.now_ms, "r-p", plan, "me", "a1", "", "", HOUR_MS)).ok
    assert driver.say(c.ReplayTicks(driver.now_ms, "r-p", 0, 1, None, (at(0),), done=False)).ok
    driver.finish("a0", Reason.EXIT_CODE)
    driver.repair(repaired("a", 0, run=run))
    assert driver.say(c.ReplayTicks(driver.now_ms, "r-p", 0, 1, at(0), (at(1),), done=True)).ok
    assert driver.stop().ok if cancelled else driver.work()
    succeeds = not cancelled
    assert driver.state("a", 1) is (TickState.SUCCESS if succeeds else TickState.UPSTREAM_FAILED)


# -- no tick runs twice ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("reason", [None, Reason.EXIT_CODE])
def test_a_tick_that_has_run_since_the_plan_gets_no_second_run(reason: Reason | None) -> None:
    driver = cluster()
    driver.failed("a", 0)
    command = driver.command(ALL[:1])
    driver.ran("a", 0, reason=reason, origin=Origin.SCHEDULE)
    assert driver.say(command).ok
    assert (driver.work(), driver.replay().passed) == ([], 1)


def test_two_repairs_cannot_have_one_tick_until_its_jobs_part_has_ended() -> None:
    driver = cluster()
    driver.repair(repaired("a", 0, 1), repaired("b", 0), parallel=1)
    second = driver.say(driver.command([repaired("a", 1, 2)], name="r-x"))
    assert (second.code, second.run_id) == ("replay_overlap", "r-1")
    driver.lead()
    driver.finish("a0", Reason.EXIT_CODE)
    assert driver.say(driver.command([repaired("a", 0)], name="r-x")).code == "replay_overlap"
    assert driver.lead() == ["a1"]
    assert driver.say(driver.command([repaired("a", 0)], name="r-x")).ok
    assert driver.work() == ["a0", "a1", "b0"]
    assert driver.resume(failed=True).ok
    assert driver.work() == []


def test_a_repair_leaves_a_plain_replay_the_ticks_that_it_has_ahead() -> None:
    driver = cluster()
    plan = ReplayPlan((replace(repaired("a", 0), stretches=((at(0), at(3)),)),), reverse=True)
    assert driver.say(c.CreateReplay(driver.now_ms, "r-p", plan, "me", "a1", "", "", HOUR_MS)).ok
    assert driver.say(c.ReplayTicks(driver.now_ms, "r-p", 0, 1, None, (at(3),), done=False)).ok
    assert driver.say(driver.command([repaired("a", 2)])).code == "replay_overlap"
    assert driver.say(driver.command([repaired("a", 3)])).ok


def test_a_repeated_request_and_a_repeated_proposal_change_nothing() -> None:
    driver = cluster()
    command = replace(driver.command([repaired("a", 0, 1)]), request="key")
    assert driver.say(command).ok
    again = driver.say(replace(command, plans=()))
    assert (again.code, again.run_id) == ("duplicate", "r-1")
    proposal, late = driver.proposals()
    assert [driver.say(proposal).code for _ in range(2)] == ["ok", "stale"]
    assert [driver.say(c.EndRepairPart(driver.now_ms, "r-1", 0, 1)).code for _ in range(2)] == ["ok", "stale"]
    assert driver.say(late).code == "stale"
    assert driver.work() == ["a0"]


def test_a_tick_that_was_dismissed_since_runs_only_if_it_was_named() -> None:
    driver = cluster()
    for hour in (0, 1):
        driver.failed("a", hour)
    driver.repair(repaired("a", 0, 1), dismissed=((0, at(1)),))
    ticks = (c.SeenTicks("p/a", at(-1), at(1), TickState.FAILED),)
    assert driver.say(c.DismissTicks(driver.now_ms, ticks, driver.table.rows.index, "no", By())).ok
    assert driver.work() == ["a1"]


# -- data --------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("latest", "state"), [((0,), ReplayState.SUCCESS), ((), ReplayState.FAILED)])
def test_no_tick_of_an_ordered_job_runs_after_a_later_one(latest: tuple[int, ...], state: ReplayState) -> None:
    driver = cluster()
    driver.failed("a", 0)
    waiting = driver.accept("a", 1, HTTP)
    driver.repair(repaired("a", 0, 1), ordered=(0,), latest=latest)
    driver.ran("a", 2)
    assert (driver.work(), driver.replay().state, driver.run(waiting).state) == ([], state, RunState.CANCELLED)


def test_a_later_tick_counts_once_its_run_has_begun() -> None:
    driver = cluster()
    driver.accept("a", 2, HTTP)
    driver.repair(repaired("a", 0, 1, at_once=1), ordered=(0,))
    assert driver.lead() == ["a0"]
    driver.accept("a", 3)
    assert driver.work() == ["a0"]


@pytest.mark.parametrize("latest", [(), (0,)])
@pytest.mark.parametrize("tried", [False, True])
def test_a_run_that_waits_for_its_attempt_ends_when_a_later_tick_replaces_its_data(
    tried: bool, latest: tuple[int, ...]
) -> None:
    driver = cluster()
    first_try = task(retry=RetryPolicy(count=1)) if tried else replace(task(), constraints=(("gpu", "yes"),))
    driver.repair(repaired("a", 0, run=template(first_try, job="a")), ordered=(0,), latest=latest)
    driver.lead()
    (run,) = driver.going()
    driver.plan()
    driver.accept("a", 1)
    driver.plan()
    assert driver.run(run.id).final is not tried
    if tried:
        driver.finish("a0", Reason.EXIT_CODE)
    assert (driver.run(run.id).state, driver.instance("bq2bq", run.id).number) == (RunState.CANCELLED, int(tried))


@pytest.mark.parametrize(("values", "state"), [(('"de"',), RunState.RUNNING), (('"de"', '"fr"'), RunState.CANCELLED)])
def test_a_later_tick_cancels_the_run_of_a_repair_only_if_an_item_has_yet_to_start(
    values: tuple[str, ...], state: RunState
) -> None:
    driver = Repairing()
    driver.begin("a")
    driver.values = values
    plans = task(at_once=1), hook("publish", InstanceKind.POST, after=("bq2bq",))
    driver.repair(repaired("a", 0, run=template(*plans, job="a")), ordered=(0,))
    driver.lead()
    (run,) = driver.going()
    driver.go("bq2bq", None, run.id)
    driver.plan()
    driver.start("bq2bq.0", run.id)
    driver.ran("a", 1)
    driver.end("bq2bq.0", None, run.id)
    assert driver.run(run.id).state is state


def test_a_later_run_without_an_attempt_cancels_no_run_of_a_repair() -> None:
    driver = Repairing()
    driver.begin("a")
    driver.repair(repaired("a", 0, run=template(task(retry=RetryPolicy(count=1)), job="a")), ordered=(0,), latest=(0,))
    driver.lead()
    (run,) = driver.going()
    driver.accept("a", 1, plans=(replace(task(), constraints=(("gpu", "yes"),)),))
    driver.finish("a0", Reason.EXIT_CODE)
    assert not driver.run(run.id).final


@pytest.mark.parametrize(("ordered", "hours"), [((0,), [0, 1, 2, 3]), ((), [0, 2, 3, 1])])
def test_the_run_of_an_ordered_job_goes_before_the_held_runs_of_later_ticks(
    ordered: tuple[int, ...], hours: list[int]
) -> None:
    driver, limit = Repairing(), {"max_active": 1, "overlap": Overlap.QUEUE}
    driver.begin("a")
    driver.accept("a", 9, origin=Origin.MANUAL, **limit)
    for hour in (0, 2, 3):
        driver.accept("a", hour, **limit)
    driver.repair(repaired("a", 1, run=replace(template(job="a"), **limit)), ordered=ordered)
    driver.lead()
    for table in (driver.table, Table(driver.table.rows)):
        held = table.concurrency.held(("p", "a"))
        assert [table.rows.runs[run_id].scheduled_at_ms for run_id in held] == list(map(at, hours))


def test_a_restore_releases_the_waiting_runs_of_a_repair_that_it_cancels() -> None:
    driver, b, _c_run = late_report()
    driver.repair(ALL[0], repaired("b", 0, run=template(task(on_agent_lost=OnAgentLost.FAIL), job="b")))
    driver.lead()
    assert driver.say(c.NextGeneration(driver.now_ms)).ok
    assert (driver.replay().goes_on, driver.run(b).claimed) == (False, "")


@pytest.mark.parametrize(("stale", "ran"), [(False, []), (True, ["a0"])])
def test_a_successful_task_runs_again_only_if_the_repair_may_do_that(stale: bool, ran: list[str]) -> None:
    driver = cluster()
    driver.earlier = c.Inheritance(task_again=True)
    driver.failed("a", 0)
    driver.repair(ALL[0], stale=stale)
    assert (driver.work(), driver.replay().blocked) == (ran, int(not stale))


def test_a_success_runs_again_only_if_it_is_stale() -> None:
    driver = cluster(b=["a"], c=["b"])
    for job in "abc":
        driver.ran(job, 0)
    make_stale(driver, "c")
    driver.repair(*ALL, stale=True)
    assert (driver.work(), driver.replay().passed, driver.replay().blocked) == (["c0"], 2, 0)


def test_a_success_below_a_tick_that_stays_stale_does_not_run_again() -> None:
    driver = cluster(c=["b"])
    for job in "bc":
        driver.ran(job, 0)
    make_stale(driver, "b", "c")
    driver.repair(ALL[2], stale=True)
    assert (driver.work(), driver.replay().blocked) == ([], 1)


def test_a_waiting_run_that_must_not_start_ends_without_an_alert_and_its_tick_stays_open() -> None:
    driver, b, _c_run = late_report()
    running = driver.accept("a", 1)
    assert driver.say(replace(driver.command(ALL[:1]), ends=(b, running, "gone"))).ok
    assert (driver.run(b).state, driver.table.rows.events) == (RunState.UPSTREAM_FAILED, {})
    assert not driver.run(running).final


def test_a_run_keeps_the_results_and_items_of_the_earlier_one_until_they_are_cleared() -> None:
    driver = cluster()
    plans = (hook("get", InstanceKind.PRE), task(after=("get",), at_once=0))
    item = c.KeptInstance("bq2bq.0", InstanceState.SUCCESS, Kept("old"), "bq2bq", '"de"', read_index=3)
    driver.earlier = c.Inheritance(
        kept=(
            c.KeptInstance("get", InstanceState.SUCCESS, Kept("old", "outputs")),
            item,
            c.KeptInstance("bq2bq.1", InstanceState.PENDING, None, "bq2bq", '"fr"'),
        )
    )
    driver.values = ('"de"', '"fr"')
    driver.repair(repaired("a", 0, run=template(*plans, job="a")))
    driver.lead()
    (run,) = driver.going()
    assert driver.instance("get", run.id).outputs == "outputs"
    for name in ("bq2bq", "bq2bq.1"):
        driver.go(name, None, run.id)
    assert (driver.run(run.id).state, driver.instance("bq2bq.0", run.id).attempts) == (RunState.SUCCESS, [])
    driver.clear(run.id, "get")
    assert driver.instance("get", run.id).outputs is None


@pytest.mark.parametrize("alone", [True, False])
def test_p13_a_run_continues_unfinished_work_unless_another_run_can_come_first(alone: bool) -> None:
    driver = cluster()
    plans = (hook("get", InstanceKind.PRE), task(after=("get",)))
    unfinished = c.KeptInstance("bq2bq", InstanceState.PENDING, Kept("old", "left"), read_index=3)
    driver.earlier = c.Inheritance(kept=(c.KeptInstance("get", InstanceState.SUCCESS, Kept("old")), unfinished))
    other = "" if alone else driver.accept("a", 1)
    driver.repair(repaired("a", 0, run=template(*plans, job="a")))
    driver.lead()
    (run,) = (one for one in driver.going() if one.id != other)
    assert (run.instances[1].left, run.instances[1].outputs) == ("left" if alone else None, None)
    driver.go("bq2bq", None, run.id)
    ended = driver.instance("bq2bq", run.id)
    assert (ended.kept, ended.outputs, ended.read_index == 3) == (None, None, alone)


def test_the_new_run_watches_the_deadline_of_the_waiting_one_and_resolves_its_incidents() -> None:
    driver = cluster()
    deadline = NotificationRule(EventKind.SLA_MISS, "chat", "1", deadline="12h")
    driver.accept("a", 0, HTTP, wants=(replace(deadline, due_ms=at(12)),))
    driver.earlier = c.Inheritance(alarms=("first",))
    driver.repair(repaired("a", 0, run=replace(template(job="a"), wants=(FAILURE, deadline))))
    driver.lead()
    assert [rule.due_ms for rule in driver.going()[0].wants] == [None, at(12)]
    driver.work()
    assert [(event.kind, event.run_id) for event in driver.table.rows.events.values()] == [("resolved", "first")]


def test_a_run_that_waits_for_its_place_does_not_start_with_its_old_spec() -> None:
    driver = cluster(b=["a"])
    limit = {"max_active": 1, "overlap": Overlap.QUEUE}
    driver.failed("a", 0)
    driver.ran("a", 1)
    old = [driver.accept("b", hour, on("a", hour), plans=(), **limit) for hour in (0, 1)]
    driver.repair(ALL[0], repaired("b", 0, 1, run=replace(template(job="b"), **limit), at_once=1))
    assert driver.work() == ["a0", "b0", "b1"]
    assert [driver.instance("bq2bq", run_id).attempts for run_id in old] == [[], []]


# -- operators ---------------------------------------------------------------------------------------------------------


def test_a_cancel_ends_all_replays_of_a_repair_and_leaves_the_waiting_runs_for_a_resume() -> None:
    driver, b, c_run = late_report()
    assert driver.say(driver.command(ALL[:1], ALL[1:])).ok
    driver.lead()
    driver.plan()
    driver.start("bq2bq", driver.going()[0].id)
    assert driver.stop("r-2").ok
    assert mentions(explain_replay(driver.table, driver.replay()).why, "me")
    assert driver.resume("r-2").code == "replay_not_final"
    driver.end("bq2bq", Reason.CANCELLED, driver.going()[0].id)
    assert [driver.replay(part).state for part in ("r-1", "r-2")] == [ReplayState.CANCELLED] * 2
    assert mentions(explain_replay(driver.table, driver.replay("r-2")).why, "r-1")
    assert [(driver.run(one).final, driver.run(one).claimed) for one in (b, c_run)] == [(False, "")] * 2
    assert driver.resume("r-2").ok
    assert driver.work() == ["a0", "b0", "c0"]


def test_a_retry_and_the_repair_below_it_are_accepted_together_or_not_at_all() -> None:
    driver, b, _c_run = late_report()
    run_id, index = _last(driver, "a")
    new = replace(template(job="a"), run_id="new", scheduled_at_ms=at(0), previous_ms=at(-1))
    repeat = c.RepeatRun(driver.now_ms, new, run_id, index)
    cleared = c.ClearRuns(driver.now_ms, (), "me", "a1", "retry")
    assert driver.say(replace(driver.command(ALL[1:]), first=cleared)).code == "invalid"
    assert not driver.table.rows.replays
    assert driver.say(replace(driver.command(ALL[1:]), first=repeat)).run_id == "new"
    driver.go("bq2bq", None, "new")
    assert (driver.work(), driver.instance("bq2bq", b).attempts) == (["b0", "c0"], [])


def test_manual_runs_of_the_same_time_are_not_claimed() -> None:
    driver = cluster()
    manual = driver.accept("a", 0, HTTP, origin=Origin.MANUAL)
    driver.repair(ALL[0])
    assert (driver.work(), driver.run(manual).claimed) == (["a0"], "")


# -- refusals ----------------------------------------------------------------------------------------------------------


def test_a_repair_that_does_not_fit_is_refused() -> None:
    driver = cluster()
    good = driver.command(ALL[:1])
    (plan,) = good.plans
    many = replace(ALL[0], stretches=tuple((at_ms, at_ms) for at_ms in range(REPAIR_STRETCHES_MAX + 1)))
    for plans in ((), (replace(plan, reverse=True),), (plan, plan), (replace(plan, jobs=(many,)),)):
        assert driver.say(replace(good, plans=plans)).code == "invalid"
    assert driver.say(c.CreateReplay(driver.now_ms, "r-1", plan, "me", "a1", "", "", HOUR_MS)).code == "invalid"
    assert driver.say(driver.command([repaired("x", 0)])).code == "unknown_job"
    assert driver.say(good).ok
    assert driver.say(good).code == "exists"
    names = [f"j{number}" for number in range(ACTIVE_MAX)]
    for name in names:
        driver.put(name)
    assert driver.say(driver.command(*([repaired(name, 0)] for name in names), name="r-x")).code == "too_many_replays"


def test_a_proposal_that_does_not_fit_changes_nothing() -> None:
    driver = cluster()
    driver.repair(ALL[0])
    (good,) = driver.proposals()
    unknown = c.Inheritance(kept=(c.KeptInstance("other", InstanceState.SUCCESS),))
    task = codec.run_of(driver.replay().plan.jobs[0]).instances[0].name
    failed = c.Inheritance(kept=(c.KeptInstance(task, InstanceState.FAILED),))
    wrong: list[tuple[dict[str, Any], str]] = [
        ({"replay_id": "r-0"}, "unknown_replay"),
        ({"job": 1}, "invalid"),
        ({"tick_ms": at(1)}, "invalid"),
        ({"earlier": unknown}, "invalid"),
        ({"earlier": failed}, "invalid"),
        ({"earlier": c.Inheritance(task_again=True)}, "invalid"),
        ({"round": 2}, "stale"),
        ({"earlier": c.Inheritance("other")}, "stale"),
    ]
    assert [driver.say(replace(good, **fields)).code for fields, _code in wrong] == [code for _fields, code in wrong]
    assert driver.say(c.ReplayTicks(driver.now_ms, "r-1", 0, 1, None, (at(0),), done=True)).code == "invalid"
    assert driver.say(c.SetLimits(driver.now_ms, Limits(runs_max=0))).ok
    assert driver.say(good).code == "table_full"
    assert mentions(explain_replay(driver.table, driver.replay()).why, "full")
    assert driver.say(c.SetLimits(driver.now_ms, Limits())).ok
    assert driver.work() == ["a0"]


def test_a_tick_whose_run_may_be_forgotten_gets_no_second_one_p2() -> None:
    driver = cluster()
    driver.failed("a", 0)
    driver.repair(ALL[0])
    (start,) = driver.proposals()
    driver.table.forget_finished(start.earlier.run_id)
    driver.table.rows.forgotten_index = driver.table.rows.index
    assert driver.say(replace(start, earlier=c.Inheritance())).code == "stale"
    assert (driver.work(), driver.replay().blocked) == ([], 1)


def test_a_run_gets_the_workspace_that_has_the_files_of_the_instances_that_it_keeps() -> None:
    driver = cluster()
    driver.up()
    kept = (c.KeptInstance("get", InstanceState.SUCCESS, Kept("old")),)
    driver.earlier = c.Inheritance(kept=kept, workspace=Workspace(("docker",), (), "a1", "old-1-7", used=True))
    run = replace(template(hook("get", InstanceKind.PRE), task(after=("get",)), job="a"), workspace=True)
    driver.repair(repaired("a", 0, run=run))
    driver.lead()
    assert [run.workspace for run in driver.going()] == [Workspace(("mock",), (), "a1", "old-1-7", used=True)]


def test_a_tick_waits_for_the_repair_of_a_gap_in_its_past() -> None:
    driver, run = Repairing(), replace(template(job="a"), depends_on_past=True)
    driver.begin("b")
    driver.put("a", depends_on_past=True)
    driver.ran("a", 0)
    driver.repair(repaired("b", 0), repaired("a", 1, 5, run=run), parallel=1)
    assert driver.lead() == ["b0"]
    driver.now_ms += 1
    assert driver.say(driver.command([repaired("a", 3, run=run)], name="later-")).ok
    assert driver.lead() == ["b0"]


def test_a_tick_waits_for_the_waiting_run_of_its_past_behind_a_skipped_tick() -> None:
    driver, run = Repairing(), replace(template(job="a"), depends_on_past=True)
    driver.begin("b")
    driver.put("a", depends_on_past=True)
    driver.accept("a", 0, HTTP)
    driver.report("a", 1, RunState.SKIPPED)
    driver.repair(repaired("a", 2, run=run))
    assert driver.lead() == []


def test_a_tick_waits_for_a_planned_success_that_will_stand_for_its_input() -> None:
    driver = failed_input()
    driver.awaits["a"] = ["c"]
    driver.put("c")
    driver.failed("c", 1)
    driver.failed("a", 1)
    driver.repair(repaired("c", 1), repaired("a", 1), repaired("b", 0), parallel=2)
    assert driver.work() == ["c1", "a1", *["b0"]]
