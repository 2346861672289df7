"""Which finished runs outlast the table's limits, and the rules that read them then."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from agent.days.repair.reuse.kept_work import repeats_task
from agent.runtable import commands as c
from agent.runtable.rows.gate_rows import TriggerRule
from agent.runtable.rows.model import Limits, Origin, Reason, RunState
from agent.runtable.rows.replay_rows import ReplayPlan
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.table import Table
from agent.runtable.ticks import spared_runs
from agent.runtable.views.statistics import used
from tests.runtable.builders import HOUR_MS, task
from tests.runtable.hourly import Hourly, at, on
from tests.runtable.repairing import Repairing, repaired

SCHEDULE = Origin.SCHEDULE


def cluster() -> Repairing:
    d = Repairing(awaits={"b": ["a"]})
    d.begin("a", "b")
    d.now_ms = at(19)
    return d


def spared(d: Hourly) -> list[str]:
    """The runs that are left when all are beyond the limit of age."""
    assert d.say(c.SetLimits(d.now_ms, Limits(finished_keep_ms=1))).ok
    d.pass_time(2)
    assert used(d.table)["finished_max"] == 0
    assert [*d.table.rows.spared] == [*d.table.rows.finished] == [*Table.load([d.table.dump()]).rows.spared]
    return [*d.table.rows.spared]


def test_only_the_ordinary_runs_of_ticks_and_other_runs_are_forgotten() -> None:
    d = cluster()
    d.say(c.SetLimits(d.now_ms, Limits(finished_max=1)))
    d.ran("a", 11, origin=SCHEDULE)
    d.ran("a", 11, reason=Reason.EXIT_CODE, origin=Origin.MANUAL)
    d.failed("without_schedule", 11)
    needed = [d.ran("a", 12, reason=Reason.EXIT_CODE, origin=SCHEDULE), d.ran("a", 11), d.failed("a", 13)]
    needed += [d.ran("a", 13, origin=SCHEDULE), d.report("a", 1, RunState.SUCCESS)]
    needed.append(d.ran("a", 14, origin=SCHEDULE))
    d.clear(needed[-1], "bq2bq")
    d.go("bq2bq", None, needed[-1])
    assert spared(d) == (needed)


@pytest.mark.parametrize("hour", [11, 12])
def test_a_first_success_is_spared_if_a_run_has_not_waited_for_it(hour: int) -> None:
    d = cluster()
    d.ran("a", 10)
    d.accept("b", 12, replace(on("a", 10, 12), rule=TriggerRule.ONE_SUCCESS))
    d.accept("b", 13, on("a", 11, 12))
    run_id = d.ran("a", hour, origin=SCHEDULE)
    assert (run_id in spared(d)) is (hour == 12)


def test_a_first_success_is_spared_if_a_later_tick_has_passed_over_it() -> None:
    d = cluster()
    d.accept("a", 12, depends_on_past=True)
    early, _late = (d.ran("a", hour, origin=SCHEDULE) for hour in (11, 13))
    assert spared(d) == [early]


@pytest.mark.parametrize("gated", [True, False])
def test_a_first_success_is_spared_while_a_replay_without_gates_runs_a_later_tick(*, gated: bool) -> None:
    d = cluster()
    plan = ReplayPlan((repaired("b", 12),), gated=gated)
    assert d.say(c.CreateReplay(d.now_ms, "r", plan, "me", "a1", "", "", HOUR_MS)).ok
    assert d.say(c.ReplayTicks(d.now_ms, "r", 0, 1, None, (at(12),), done=True)).ok
    early, _late = (d.ran("a", hour, origin=SCHEDULE) for hour in (12, 13))
    assert spared(d) == ([] if gated else [early])


def test_a_spared_run_that_changes_counts_as_new_and_the_oldest_go_first(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(spared_runs, "SPARED_MAX", 2)
    d = cluster()
    first, second = d.failed("a", 1), d.failed("a", 2)
    assert (spared(d), d.table.rows.forgotten_index) == ([first, second], 0)
    index = d.table.rows.finished[second].index
    assert d.mark_run(first, failed=False).ok
    third = d.failed("a", 3)
    assert (spared(d), d.table.rows.forgotten_index) == ([first, third], index)


@pytest.mark.parametrize("succeeded", [True, False])
def test_a_spared_failure_is_no_past_of_a_run_after_a_forgotten_success(*, succeeded: bool) -> None:
    d = cluster()
    failed = d.failed("a", 11)
    if succeeded:
        d.ran("a", 12, origin=SCHEDULE)
    assert spared(d) == [failed]
    between_ticks = d.accept("a", 12, scheduled_at_ms=at(12) + 60_000, previous_ms=None, depends_on_past=True)
    assert d.run(between_ticks).begun is succeeded


def test_a_resumed_repair_repeats_its_failed_run_however_old_that_is() -> None:
    d = cluster()
    d.failed("a", 0)
    d.repair(repaired("a", 0))
    assert d.work("a0") == ["a0"]
    spared(d)
    assert d.resume(failed=True).ok
    assert (d.work(), d.state("a", 0), d.replay().counts) == (["a0"], TickState.SUCCESS, {"success": 1})


@pytest.mark.parametrize("loaded", [True, False])
def test_a_repair_knows_of_loaded_items_without_the_history(*, loaded: bool) -> None:
    d = cluster()
    run_id = d.accept("a", 1, plans=(task(at_once=0),))
    d.go("bq2bq", None, run_id)
    for name in ("bq2bq.0", "bq2bq.1", "bq2bq.2"):
        d.go(name, None if loaded and name == "bq2bq.0" else Reason.EXIT_CODE, run_id)
    assert (spared(d), repeats_task(d.table, ("p", "a"), at(1), None, ())) == ([run_id], loaded)


def test_a_repair_passes_a_forgotten_success_whose_input_has_changed_before_it() -> None:
    d = cluster()
    d.ran("a", 11)
    run_id = d.ran("b", 11, origin=SCHEDULE)
    assert run_id not in spared(d)
    d.repair(repaired("b", 11), stale=True)
    assert (d.work(), d.replay().passed) == ([], 1)


@pytest.mark.parametrize("scheduled", ["never", "before", "after"])
def test_the_tick_of_a_follower_gets_one_scheduled_run_whatever_is_forgotten(
    scheduled: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(spared_runs, "SPARED_MAX", 0)
    d = Hourly().begin("a")
    d.put("f", timetable=replace(d.table.rows.schedules["p/a"].terms.timetable, interval=""), after="p/a")
    d.now_ms = at(19)
    d.table.put_schedule("p/f", replace(d.table.rows.schedules["p/f"], followed_ms=at(13)))
    if scheduled == "after":
        d.failed("f", 12)
    if scheduled != "never":
        d.ran("f", 12, origin=SCHEDULE)
    assert spared(d) == []
    d.failed("f", 12)
    d.ran("a", 12)
    assert d.table.rows.schedules["p/f"].pending == ((at(12),) if scheduled == "never" else ())
