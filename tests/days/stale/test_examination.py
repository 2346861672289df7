"""Which ticks become stale and fresh again, by the run table alone. Most tests examine at once, and only at the end."""

from __future__ import annotations

import random

import pytest

from agent.days.reconciler.watermarks import MovingWork
from agent.runtable import commands as c
from agent.runtable.rows.audit import By
from agent.runtable.rows.catalog_rows import JobResources
from agent.runtable.rows.model import InstanceState, Limits, Origin, Reason, RunState
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.ticks import spared_runs
from tests.days.stale.jobs import WITH_HOOK, Jobs
from tests.runtable.builders import task
from tests.runtable.hourly import HOURLY, at, on


@pytest.fixture(params=[True, False], ids=["prompt", "late"])
def d(request: pytest.FixtureRequest) -> Jobs:
    """load -> facts -> week, which reads three hours."""
    d = Jobs(prompt=request.param)
    d.begin()
    d.add("load")
    d.add("facts", "load")
    d.add("week", "facts", size=3)
    return d


def test_ticks_that_succeed_in_order_concern_nothing(d: Jobs) -> None:
    for hour in (11, 12, 13):
        d.now_ms = at(hour)
        for name in d.sizes:
            d.ran(name, hour, origin=Origin.SCHEDULE)
        assert (d.examine().has_touched_stale_ticks, d.stale()) == (False, {})
    assert d.reads == 2 * 2, "only readers with earlier ticks are read, which may have run before their data"


def test_ticks_that_build_on_their_past_read_no_job_in_order_and_become_stale_as_one_range(d: Jobs) -> None:
    d.add("cum", past=True)
    for hour in range(1, 7):
        d.ran("cum", hour)
    assert (d.examine().has_touched_stale_ticks, d.reads) == (False, 0)
    d.prompt = False
    d.ran("cum", 2)
    assert len(d.examine().edits) == 1
    assert d.roots("cum") == {"cum": [3, 4, 5, 6]}


def test_staleness_passes_over_a_tick_of_the_past_that_has_no_run(d: Jobs) -> None:
    d.add("cum", past=True)
    for hour in (1, 2, 4, 1, 4, 5):
        d.ran("cum", hour)
    assert d.stale() == {"cum": [2, 4, 5]}
    for hour in (2, 4, 5):
        d.ran("cum", hour)
    assert d.stale() == {}


def test_a_reload_makes_the_ticks_below_it_stale_and_a_repair_in_order_leaves_none(d: Jobs) -> None:
    d.run_all(1, 2, 3, 4, 5)
    d.ran("load", 2)
    assert d.stale() == {"facts": [2], "week": [2, 3, 4]}
    d.ran("facts", 2)
    assert (d.roots("facts"), d.roots("week")) == ({}, {"load": [2, 3, 4]})
    for hour in (2, 3, 4):
        d.ran("week", hour)
    assert d.stale() == {}


def test_a_run_that_reads_a_stale_tick_is_stale_whether_it_is_new_or_repeated(d: Jobs) -> None:
    d.run_all(1, 2)
    assert d.mark_run(d.ran("load", 2)).ok
    d.ran("week", 2)
    d.run_all(3, 4, 5)
    assert d.roots("week") == {"load": [2, 3, 4]}


def test_a_tick_that_changes_while_a_task_works_makes_it_stale_and_while_it_waits_does_not(d: Jobs) -> None:
    d.ran("load", 1)
    working = d.accept("facts", 1)
    d.plan()
    d.ran("load", 1)
    d.go("bq2bq", None, working)
    d.ran("week", 1)
    assert d.stale() == {"facts": [1], "week": [1]}
    d.clear(working, "bq2bq")
    d.report("load", 1, RunState.FAILED)
    d.go("bq2bq", None, working)
    assert d.stale() == {"week": [1]}


def test_a_repeated_hook_changes_no_data_and_makes_none_fresh(d: Jobs) -> None:
    runs = {"load": d.accept("load", 1, plans=WITH_HOOK)}
    d.go("bq2bq", None, runs["load"])
    d.go("publish", Reason.EXIT_CODE, runs["load"])
    runs["facts"] = d.accept("facts", 1, plans=WITH_HOOK)
    d.go("bq2bq", None, runs["facts"])
    d.go("publish", None, runs["facts"])
    d.clear(runs["load"], "publish")
    d.go("publish", None, runs["load"])
    assert d.stale() == {}
    d.clear(runs["facts"], "publish")
    d.ran("load", 1)
    d.go("publish", None, runs["facts"])
    assert d.stale() == {"facts": [1]}


def test_a_mark_makes_no_tick_fresh_and_a_skip_does(d: Jobs) -> None:
    d.run_all(1)
    d.ran("load", 1)
    assert d.mark_run(d.failed("facts", 1), failed=False).ok
    assert d.mark("bq2bq", InstanceState.SUCCESS, d.accept("week", 1)).ok
    assert d.stale() == {"facts": [1], "week": [1]}
    d.go("bq2bq", Reason.EXIT_CODE, d.accept("week", 1, plans=(task(skip_exit_codes=(99,)),)), exit_code=99)
    assert d.stale() == {"facts": [1]}


def test_items_that_were_kept_from_before_a_change_keep_their_tick_stale(d: Jobs) -> None:
    d.ran("load", 1)
    run_id = d.accept("facts", 1, plans=(task(at_once=0),))
    for name in ("bq2bq", "bq2bq.0", "bq2bq.1"):
        d.go(name, None, run_id)
    d.go("bq2bq.2", Reason.EXIT_CODE, run_id)
    d.ran("load", 1)
    assert (d.state("facts", 1), d.stale()) == (TickState.FAILED, {"facts": [1]})
    for names, stale in ((("bq2bq.2",), {"facts": [1]}), (("bq2bq.0", "bq2bq.1"), {})):
        d.clear(run_id, "bq2bq", *names)
        for name in names:
            d.go(name, None, run_id)
        assert (d.state("facts", 1), d.stale()) == (TickState.SUCCESS, stale)


def test_work_from_before_the_forgotten_run_of_an_awaited_tick_counts_as_stale(
    d: Jobs, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(spared_runs, "SPARED_MAX", 0)
    d.ran("load", 1)
    run_id = d.accept("facts", 1, plans=(task(at_once=0),))
    for name in ("bq2bq", "bq2bq.0", "bq2bq.1"):
        d.go(name, None, run_id)
    d.go("bq2bq.2", Reason.EXIT_CODE, run_id)
    record = d.finished[-1].record
    d.ran("load", 1)
    d.pass_time(d.table.rows.limits.finished_keep_ms + 1)
    assert not d.table.rows.finished
    assert d.say(c.ClearRun(d.now_ms, run_id, ("bq2bq", "bq2bq.2"), record, 0, "me", "a1", "retry")).ok
    d.go("bq2bq.2", None, run_id)
    assert (d.state("facts", 1), d.stale()) == (TickState.SUCCESS, {"facts": [1]})
    d.clear(run_id, "bq2bq", "bq2bq.0", "bq2bq.1", "bq2bq.2")
    for name in ("bq2bq.0", "bq2bq.1", "bq2bq.2"):
        d.go(name, None, run_id)
    assert d.stale() == {}


@pytest.mark.parametrize("early", [False, True])
def test_a_retry_of_items_is_stale_only_if_they_are_older_than_a_forgotten_first_success(
    d: Jobs, *, early: bool
) -> None:
    d.now_ms = at(12)
    if not early:
        d.ran("load", 11, origin=Origin.SCHEDULE)
    run_id = d.accept("facts", 11, plans=(task(at_once=0),))
    for name in ("bq2bq", "bq2bq.0", "bq2bq.1", "bq2bq.2"):
        d.go(name, Reason.EXIT_CODE if name == "bq2bq.2" else None, run_id)
    if early:
        d.ran("load", 11, origin=Origin.SCHEDULE)
    d.examine()
    d.pass_time(d.table.rows.limits.finished_keep_ms + 1)
    assert [*d.table.rows.finished] == [run_id]
    d.clear(run_id, "bq2bq", "bq2bq.2")
    d.go("bq2bq.2", None, run_id)
    assert d.stale() == ({"facts": [11]} if early else {})


@pytest.mark.parametrize(("hour", "stale"), [(1, {"facts": [1]}), (2, {})])
def test_a_run_is_stale_if_its_input_has_changed_meanwhile_and_is_forgotten(d: Jobs, hour: int, stale: object) -> None:
    d.ran("load", 1)
    run_id = d.accept("facts", 1, on("load", 1))
    d.plan()
    d.start("bq2bq", run_id)
    d.ran("load", hour)
    d.say(c.SetLimits(d.now_ms, Limits(finished_max=1)))
    d.ran("load", 3)
    d.end("bq2bq", None, run_id)
    assert d.stale() == stale


def test_of_a_job_that_needs_the_latest_only_the_newest_success_is_stale_and_older_ones_pass_it_on(d: Jobs) -> None:
    d.add("facts", "load", size=0)
    d.run_all(1, 2, 3, 4)
    d.ran("load", 1)
    assert d.stale() == {"facts": [4], "week": [1, 2, 3, 4]}
    d.run_all(5)
    assert "facts" not in d.stale()


def test_imports_outdate_runs_of_this_cluster_once_and_never_each_other(d: Jobs) -> None:
    d.add("theirs", "load", external=True)
    d.report("facts", 1, RunState.SUCCESS)
    d.report("load", 1, RunState.SUCCESS)
    d.report("theirs", 2, RunState.SUCCESS)
    d.ran("load", 2)
    d.ran("facts", 2)
    d.report("load", 2, RunState.SUCCESS)
    assert d.stale() == {}
    d.report("load", 2, RunState.FAILED)
    assert d.stale() == {"facts": [2]}


def test_failed_work_of_this_cluster_is_outdated_while_another_scheduler_has_its_job(d: Jobs) -> None:
    d.run_all(1)
    d.ran("load", 2)
    run_id = d.accept("facts", 2, plans=WITH_HOOK)
    d.go("bq2bq", None, run_id)
    d.go("publish", Reason.EXIT_CODE, run_id)
    d.examine()
    assert d.say(c.DisableSchedules(d.now_ms, "p", ("facts", "week"), "back to Airflow", external=True)).ok
    d.ran("load", 1)
    d.ran("load", 2)
    assert d.stale() == {"facts": [2]}


def test_a_dismissed_tick_outdates_no_later_run_and_is_stale_again_after_the_next_change(d: Jobs) -> None:
    d.run_all(1)
    d.ran("load", 1)
    d.examine()
    spans = tuple(c.SeenTicks(key, at(0), at(1), TickState.SUCCESS) for key in ("p/facts", "p/week"))
    assert d.say(c.DismissTicks(d.now_ms, spans, d.index, "same rows", By(), "p/load")).ok
    d.run_all(2)
    assert d.stale() == {}
    d.ran("load", 1)
    assert d.stale() == {"facts": [1], "week": [1, 2]}


def test_a_result_follows_its_job_through_a_rename(d: Jobs) -> None:
    d.run_all(1)
    d.ran("load", 1)
    d.now_ms += 1
    row, d.sizes["ingest"] = d.table.rows.jobs["p"]["load"], 1
    assert d.say(c.RenameJob(d.now_ms, "p", "load", "ingest", row, JobResources(), HOURLY, By())).ok
    if not d.prompt:  # a repair waits for the examination
        assert MovingWork(d.table, examined=0).earliest_ms(("p", "ingest")) == at(1)
    assert d.stale() == {"facts": [1], "week": [1]}


@pytest.mark.parametrize("seed", range(4))
def test_in_any_order_of_runs_exactly_the_ticks_that_have_not_read_their_newest_inputs_are_stale(seed: int) -> None:
    d, chance = Jobs(), random.Random(seed)
    d.begin()
    above = {"load": (), "facts": ("load",), "week": ("facts", "load"), "mail": ("week",)}
    for name, upstreams in above.items():
        d.add(name, *upstreams, size=2 if name == "week" else 1)
    ran: dict[tuple[str, int], int] = {}

    def is_stale(name: str, hour: int) -> bool:
        awaited = ((up, hour - back) for up in above[name] for back in range(d.sizes[name]))
        return any(ran[tick] > ran[name, hour] or is_stale(*tick) for tick in awaited if tick in ran)

    for step in range(40):
        tick = chance.choice(list(above)), chance.randint(1, 3)
        d.ran(*tick)
        ran[tick] = step
        if chance.random() < 0.3:
            found = {(name, hour) for name, ticks in d.stale().items() for hour in ticks}
            assert found == {tick for tick in ran if is_stale(*tick)}
