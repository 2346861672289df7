"""Families, their members' history and fan-in gates in the run table."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from agent.backup.snapshot import named_by_rows
from agent.runtable import commands as c
from agent.runtable.indexes import families
from agent.runtable.rows.catalog_rows import JobResources, TableRead
from agent.runtable.rows.code_rows import CodeChange, Codes
from agent.runtable.rows.gate_rows import TriggerRule
from agent.runtable.rows.model import Origin, RunState
from agent.runtable.rows.partition_rows import KeyDates, Member, PartitionChanges
from agent.runtable.rows.schedule_rows import OnStale, ScheduleTerms, TickLimits, Timetable
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.rows.window_rows import WindowTerms
from agent.runtable.runs import gates
from agent.runtable.table import Table
from agent.runtable.ticks.replay_ticks import decide_tick
from tests.runtable.hourly import HOURLY, at, hours, on
from tests.runtable.keying import ACTIVE, Keyed, scheduled, until
from tests.runtable.repairing import repaired

UNSCHEDULED = ScheduleTerms(Timetable(""))
AFTER_LOAD = replace(UNSCHEDULED, after="p/load")
CATCHING_UP = ScheduleTerms(Timetable("0 * * * *", start_date="2020-01-01", catch_up=True))


@pytest.fixture
def shop():
    """The family `load` with the keys a and b, and its fan-in, at the tick of hour 10."""
    driver = Keyed().begin()
    driver.define("load")
    driver.define("total", None, needs=["load"])
    return driver


def test_a_new_key_misses_what_other_keys_ran_are_backfilling_or_are_about_to_run(shop):
    shop.define("report", terms=AFTER_LOAD)
    shop.ran("load.a", 1)
    shop.failed("load.b", 3)
    shop.repair(repaired("load.a", 5))
    shop.now_ms = at(11)
    shop.change(c=ACTIVE, d=Member(KeyDates("2026-03-01"), TickLimits(at(2))))
    assert (shop.unloaded("load.c"), shop.unloaded("load.d")) == ([1, 3, 5, 11], [3, 5, 11])
    assert (shop.unloaded("report.c"), shop.unloaded("load.b")) == ([1, 3, 11], [])
    assert shop.table.rows.changes[-1].who == "me"


def test_history_that_catches_up_is_not_missing_and_delays_no_fan_in(shop):
    shop.define("load", terms=CATCHING_UP)
    shop.ran("load.a", 1)
    shop.change(c=ACTIVE)
    assert (shop.unloaded("load.c"), hours(shop.record("load.c").key_history)) == ([], [1])
    assert shop.run(shop.total(1, "ac")).begun


def test_followers_get_neither_withheld_history_nor_ticks_after_their_last_day(shop):
    shop.define("mail", terms=replace(UNSCHEDULED, after="p/total", on_stale=OnStale.IGNORE))
    shop.change(b=until(11))
    shop.now_ms = at(12)
    for hour in (1, 11, 12):
        shop.ran("total", hour)
    assert (hours(shop.record("mail.a").states), hours(shop.record("mail.b").states)) == ([11, 12], [11])
    shop.change(b=ACTIVE)
    assert shop.run(shop.accept("load.b", 12, scheduled("mail.b", 12))).begun


def test_a_member_that_needs_unloaded_history_joins_it(shop):
    shop.define("report", needs=["load", "total"])
    assert shop.upstreams("report.a") == ["load.a", "total"]
    shop.ran("load.a", 1)
    shop.change(c=ACTIVE)
    shop.accept("report.c", 1, scheduled("load.c", 1))
    assert shop.unloaded("report.c") == [1]
    assert shop.finished[-1].run.partition == "c"


def test_a_new_keys_older_reports_do_not_run_before_its_first_rebuild(shop):
    shop.define("load", terms=replace(HOURLY, supersedes=True))
    shop.define("report", needs=["load"])
    shop.ran("load.a", 5)
    shop.change(c=ACTIVE)
    shop.accept("report.c", 1, scheduled("load.c", 1, on_build=True))
    assert shop.unloaded("report.c") == [1]
    assert shop.run(shop.total(1, "ac", on_build=True)).begun
    shop.ran("load.c", 6)
    assert shop.run(shop.accept("report.c", 2, scheduled("load.c", 2, on_build=True))).begun


@pytest.mark.parametrize(
    ("loaded", "hour", "origin", "is_skipped"),
    [
        ([("load.a", 8)], 11, Origin.SCHEDULE, True),
        ([("load.a", 9)], 11, Origin.SCHEDULE, False),
        ([("rates.a", 9)], 11, Origin.SCHEDULE, False),
        ([], 11, Origin.REPLAY, False),
        ([], 9, Origin.SCHEDULE, False),  # it catches up
    ],
)
def test_a_scheduled_run_is_skipped_if_all_its_inputs_predate_its_key(shop, loaded, hour, origin, is_skipped):
    shop.define("rates")
    shop.define("report", terms=CATCHING_UP, needs=["load", "rates"])
    for tick in loaded:
        shop.ran(*tick)
    shop.now_ms = at(11)
    shop.accept("report.a", hour, scheduled("load.a", 9), scheduled("rates.a", 9), origin=origin)
    assert shop.state("report.a", hour) is (TickState.SKIPPED if is_skipped else TickState.RUNNING)
    assert any(result.had_no_key for result in shop.table.rows.results.values()) is is_skipped


def test_a_first_keys_rebuild_runs_once_any_day_is_loaded(shop):
    shop.define("build", terms=replace(HOURLY, supersedes=True), needs=["load"])
    shop.ran("load.a", 1)
    shop.now_ms = at(11)
    for key in "ab":
        shop.accept(f"build.{key}", 11, scheduled(f"load.{key}", 9), origin=Origin.SCHEDULE)
    assert [shop.state(f"build.{key}", 11) for key in "ab"] == [TickState.RUNNING, TickState.SKIPPED]


def test_removal_cancels_later_runs_and_releases_the_fan_in_until_the_key_returns(shop):
    shop.ran("load.a", 3)
    earlier, later = shop.accept("load.b", 2), shop.accept("load.b", 3)
    waiting = shop.total(3)
    assert shop.change(a=until(2)) == "stale"
    shop.change(b=until(2))
    assert shop.table.rows.finished[later].state is RunState.CANCELLED
    assert (shop.run(earlier).ending, shop.run(waiting).begun) == (False, True)
    assert hours(shop.record("load.b").states) == [2]
    shop.now_ms = at(12)
    shop.change(b=ACTIVE)
    assert shop.unloaded("load.b") == [3, 11, 12]


@pytest.mark.parametrize("member", [None, until(2)])
def test_removal_cancels_a_run_that_was_requested_for_later(shop, member):
    later = shop.accept("load.b", 50, origin=Origin.MANUAL, start_at_ms=at(50))
    assert shop.change(b=member) == "ok"
    assert shop.table.rows.finished[later].state is RunState.CANCELLED
    ended = shop.finished[-1].record, shop.table.rows.finished[later].index
    assert shop.say(c.ClearRun(shop.now_ms, later, ("bq2bq",), *ended, "me", "a1", "retry")).code == "run_withdrawn"


def test_a_repair_runs_no_tick_that_its_key_has_lost(shop):
    shop.repair(repaired("load.b", 1, 2))
    assert shop.change(b=None) == "job_in_replay"
    shop.change(b=until(1))
    assert not decide_tick(shop.table, shop.replay(), 0, at(2), ()).run
    shop.work()
    assert [one.run.scheduled_at_ms for one in shop.finished] == [at(1)]


def test_a_fan_in_evaluates_only_the_gates_of_members_that_changed(shop, monkeypatch):
    shop.now_ms = at(11)
    waiting = shop.total(11)
    evaluated = set()
    verdict = gates.verdict
    monkeypatch.setattr(gates, "verdict", lambda table, gate: evaluated.add(gate.plan.job) or verdict(table, gate))
    shop.say(c.DisableSchedules(shop.now_ms, "p", ("load.a",), "unpaid"), checked=False)
    assert evaluated == {"load.a"}
    shop.ran("load.b", 11)
    assert shop.run(waiting).begun


def test_a_fan_in_that_omits_every_key_is_skipped(shop):
    shop.failed("load.a", 1)
    shop.change(c=ACTIVE)
    shop.total(1, "ac", rule=TriggerRule.ALL_DONE)
    assert (shop.state("total", 1), shop.record("total").lacked_keys) == (TickState.SKIPPED, True)
    assert shop.table.rows.results[shop.table.rows.results_count].had_no_key


def test_a_planner_can_tell_which_gate_would_skip_a_run(shop):
    plain, first, second = on("rates", 1), *(on(f"load.{key}", 1) for key in "ab")
    keyed = [replace(plan, fan_in=True, rule=TriggerRule.ALL_DONE) for plan in (first, second)]

    def skipping(*states):
        plans = [plain, *keyed]
        return gates.skipping_gate(plans, lambda plan: [states[plans.index(plan)]])

    assert skipping(RunState.SKIPPED, RunState.SUCCESS, RunState.SUCCESS) is plain
    assert skipping(RunState.SUCCESS, RunState.FAILED, RunState.FAILED) is keyed[0]
    assert skipping(RunState.SUCCESS, RunState.FAILED, RunState.SUCCESS) is None


def test_a_member_that_returns_to_a_recreated_family_gets_the_code_that_it_missed(shop):
    shop.ran("load.a", 1)
    assert shop.say(c.DeleteJob(shop.now_ms, "p", "n", "load")).ok
    shop.define("load", "", codes={"load": CodeChange("", b"old", b"new")})
    shop.change(a=ACTIVE)
    codes = Codes.unpacked(shop.record("load.a").codes)
    assert (codes.at(at(1)), codes.present) == (1, 2)

    assert shop.say(c.DeleteJob(shop.now_ms, "p", "n", "load")).ok
    shop.define("load", "a")
    assert Codes.unpacked(shop.record("load.a").codes) == codes


def test_a_forgotten_key_leaves_nothing_but_outdated_fan_ins(shop):
    loaded = shop.ran("load.b", 1)
    running = shop.total(1)
    outdated = (("p/total", at(0), at(1)),)
    assert shop.change(outdated, b=None) == "partition_in_use"
    shop.go("bq2bq", None, running)
    assert shop.change(outdated, b=None) == "ok"
    rows = shop.table.rows
    assert "p/load.b" not in rows.records
    assert rows.results[rows.results_count].lost_input
    assert shop.upstreams("total") == ["load.a"]
    shop.change(b=ACTIVE)
    assert loaded not in rows.finished
    shop.accept("load.b", 2)
    assert shop.change(b=None) == "partition_in_use"


def test_a_later_rebuild_gives_a_fan_in_its_key(shop):
    shop.define("load", terms=replace(HOURLY, supersedes=True))
    shop.ran("load.a", 5)
    assert shop.run(shop.total(1)).begun


def test_a_command_that_has_not_seen_the_current_families_changes_nothing(shop):
    assert shop.define("other", None, partitions=None) == "stale"
    assert shop.define("other", None, partitions=PartitionChanges(0)) == "stale"
    assert shop.define("load", needs=["total"]) == "dependency_circle"
    assert shop.names() == ["load.a", "load.b", "total"]


def test_a_job_without_runs_can_gain_change_and_lose_its_partitions(shop):
    shop.define("load", "x", UNSCHEDULED, set_name="")
    assert shop.upstreams("total") == ["load.x"]
    shop.define("load", None)
    assert shop.upstreams("total") == ["load"]
    shop.define("load")
    assert shop.names() == ["load.a", "load.b", "total"]


def test_old_and_new_members_keep_the_former_window(shop):
    shop.define("load", windows={"load": WindowTerms(3, "1d")}, codes={"load": None})
    shop.change(c=ACTIVE)
    assert [shop.record(f"load.{key}").windows[0].terms.size for key in "ac"] == ["1d", "1d"]


def test_dependencies_follow_a_renamed_family_until_another_takes_its_name(shop):
    shop.define("report", terms=AFTER_LOAD, needs=["load"])
    shop.ran("load.a", 1)
    assert shop.rename("load.a", "other") == shop.rename("total", "load.x.y") == "partition_member"
    assert shop.rename("load", "fetch") == "ok"
    assert (shop.state("fetch.a", 1), shop.upstreams("report.a")) == (TickState.SUCCESS, ["fetch.a"])
    shop.define("load", "a")
    assert shop.upstreams("total") == ["load.a"]


def test_a_family_is_deleted_only_as_a_whole(shop):
    shop.failed("load.a", 1)
    waiting = shop.total(1)
    assert shop.say(c.DeleteJob(shop.now_ms, "p", "n", "load.a")).code == "partition_member"
    assert shop.say(c.DeleteJob(shop.now_ms, "p", "n", "load")).ok
    assert (shop.names(), shop.upstreams("total")) == (["total"], ["load"])
    assert shop.table.rows.finished[waiting].state is RunState.SKIPPED


@pytest.mark.parametrize("read", [JobResources(sources=("orders",)), JobResources(reads=(TableRead("orders"),))])
def test_a_shared_table_links_families_key_by_key_only_if_their_keys_match(shop, read):
    shop.define("load", tables=JobResources("orders"))
    shop.define("export", "xy", tables=JobResources("orders"), set_name="")
    shop.define("report", "az", tables=read)
    shop.define("region", "x", tables=read, set_name="")
    assert shop.upstreams("report.a") == ["export.x", "export.y", "load.a"]
    assert shop.upstreams("region.x") == ["export.x", "load.a", "load.b"]
    shop.define("region", "xz", tables=read, set_name="")
    assert shop.upstreams("region.x") == ["export.x", "export.y", "load.a", "load.b"]
    assert shop.table.graph.is_member(("p", "load.a"))


def test_lookups_show_a_family_once(shop):
    shop.define("export", "xy", UNSCHEDULED, set_name="")
    shop.define("export", "y", UNSCHEDULED, set_name="")
    shop.change(a=until(1))
    rows = shop.table.rows
    assert sorted(families.definitions(rows, "p")) == ["export", "load", "total"]
    assert [families.sample(rows, "p", name) for name in ("load", "total")] == ["load.b", "total"]
    assert rows.families["p/export"].unlisted == ["x"]
    shop.define("export", None, UNSCHEDULED)
    assert "export.x" not in shop.names()


def test_a_backup_keeps_the_spec_of_a_family_without_keys():
    shop = Keyed().begin()
    shop.define("load", "")
    assert list(named_by_rows(Table.load([shop.table.dump()]).rows)) == [("job", "0" * 64)]


def test_a_test_project_takes_its_families_and_sets_with_it(shop):
    shop.say(c.PutTestProject(shop.now_ms, "t", at(20)))
    shop.define("load", project="t")
    shop.change(project="t", c=ACTIVE)
    assert sorted(shop.table.rows.jobs["t"]) == ["load.a", "load.b", "load.c"]
    shop.say(c.DeleteTestProject(shop.now_ms, "t"))
    assert (list(shop.table.rows.families), shop.table.rows.partition_sets) == (["p/load"], {})
