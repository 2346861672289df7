"""Time that no run has covered: how it is found, loaded and dismissed (docs/design/gaps.md)."""

import pytest

from agent.days.repair.selection import gap_ticks
from tests.days.data import source_times
from tests.days.row_project import DAILY, WEEKDAYS, WEEKLY, RowProject, day, story
from tests.days.warehouse.api import Refused
from tests.days.warehouse.specs import PROJECT

pytestmark = pytest.mark.system


TODAY = {"size": "1d", "shift_by": "1d"}
NEW_YORK = "America/New_York"
EVERY_NOON, MONDAY_NOON = "0 14 * * *", "0 14 * * MON"


async def weekly_becomes_daily(p, **behavior):
    """Leave Monday 16 to Wednesday 18 March without a tick. A job `copy`, if there is one, changes too."""
    p.job("load", WEEKLY, "1w", **behavior)
    await p.apply()
    await p.until(day(19, 12))
    p.job("load", DAILY, "1d", **behavior)
    if "copy" in p.specs:
        p.specs["copy"]["task"]["window"]["size"] = "1d"
    await p.apply()


def days(name, *numbers):
    return [(name, day(number), day(number + 1)) for number in numbers]


# -- a tick keeps its period -------------------------------------------------------------------------------------------


@story
async def test_a_failed_day_is_repaired_as_a_whole_day_after_the_job_became_hourly(p):
    await p.job("load", DAILY, "1d").apply()
    p.broken.add("load")
    await p.until(day(10, 2.5))
    p.broken.clear()
    await p.job("load", "0 * * * *", "1h").apply()
    await p.repair()
    assert days("load", 9) == p.windows[-1:]
    assert any("1d" in note and "1h" in note for note in p.plan["notes"])


@story
async def test_a_backfill_loads_the_days_that_a_correction_has_skipped_before_the_first_tick(p):
    dates = {"start_date": "2026-03-10"}
    await p.job("load", DAILY, {"size": "1d", "shift_by": "-3d"}, dates=dates).apply()
    await p.until(day(11, 12))
    await p.job("load", DAILY, "1d", dates=dates).apply()
    await p.load("load", 9, 10, again=True)
    assert p.windows == days("load", 7, 10)
    assert await p.gaps() == {}  # the job now begins with the 10th
    await p.job("load", DAILY, "3d", dates=dates).apply()
    await p.until(day(12, 12))
    assert await p.gaps() == {("load", "changed"): [(day(8), day(9))]}
    await p.follow_advice()
    assert await p.gaps() == {}
    assert not p.lacking("load", day(7), day(12))


@story
async def test_corrected_ticks_that_are_no_longer_judged_leave_no_gap(p):
    await p.job("load", DAILY, {"size": "1d", "shift_by": "-1d"}).apply()
    await p.until(day(11, 12))
    await p.job("load", DAILY, "1d").apply()
    await p.load("load", 8, 10, again=True)
    await p.until(day(15, 12))
    await p.job("load", DAILY, {}).apply()
    await p.until(day(15, 14))
    await p.job("load", DAILY, "1d").apply()
    await p.until(day(17, 12))
    assert await p.gaps() == {}


@story
async def test_a_corrected_window_serves_new_runs_and_the_record_keeps_it(p):
    await p.job("load", DAILY, {"size": "1d", "shift_by": "-1d"}).apply()
    await p.until(day(12, 12))
    await p.job("load", DAILY, "1d").apply()
    await p.until(day(13, 12))
    assert await p.gaps() == {("load", "changed"): [(day(11), day(12))]}
    assert await p.load("load", 9, 11, again=True) == days("load", 9, 10, 11)
    await p.check_complete(day(8), day(13))


@story
async def test_a_changed_preset_leaves_past_ticks_their_window(p):
    await p.api("putProject", {"presets": {"daily": {"size": "1d", "shift_by": "-1d"}}})
    await p.job("load", DAILY, {"preset": "daily"}).apply()
    await p.until(day(12, 12))
    await p.api("putProject", {"presets": {"daily": {"size": "1d"}}})
    await p.until(day(13, 12))
    assert await p.gaps() == {("load", "changed"): [(day(11), day(12))]}
    assert await p.load("load", 11) == days("load", 11)
    await p.check_complete(day(8), day(13))


@story
async def test_after_a_new_zone_only_a_requested_repeat_or_a_first_run_gets_the_new_days(p):
    await p.job("load", "0 12 * * *", "1d").apply()
    await p.until(day(11, 13))
    p.broken.add("load")
    await p.until(day(12, 17))
    p.broken.clear()
    await p.job("load", "0 12 * * *", "1d", zone=NEW_YORK).apply()
    await p.repair()
    assert p.windows[-1:] == days("load", 11)
    assert await p.load("load", 4) == [("load", day(4, 5), day(5, 5))]
    assert await p.load("load", 9, again=True) == [("load", day(9, 4), day(10, 4))]
    await p.job("load", "0 12 * * *", "1d", zone=NEW_YORK, revision=2).apply()
    await p.repair(stale=True)
    assert ("load", day(11, 4), day(12, 4)) in p.windows


@story
async def test_the_hours_between_two_zones_are_loaded_with_a_warning_of_doubled_rows(p):
    await p.job("load", DAILY, "1d").job("copy", "", "1d", reads="load").apply()
    await p.until(day(11, 12))
    await p.job("load", DAILY, "1d", zone=NEW_YORK).job("copy", "", "1d", reads="load", zone=NEW_YORK).apply()
    await p.until(day(13, 12))
    assert await p.gaps() == {("load", "changed"): [(day(11), day(11, 4))]}
    assert await p.load("load", 10) == [(name, day(10, 4), day(11, 4)) for name in ("copy", "load")]
    assert all("may be duplicated" in tick["why"] for tick in p.plan["ticks"])
    await p.repair(stale=True)
    await p.check_complete(day(9), day(13))


# -- finding and loading gaps ------------------------------------------------------------------------------------------


@story
async def test_a_disabled_night_is_listed_and_its_backfill_makes_the_weekly_report_stale(p):
    await (
        p.job("load", DAILY, "1d", lookback="2d").job("weekly", MONDAY_NOON, "1w", reads="load", disabled="met").apply()
    )
    await p.load("load", 2, 8)
    await p.until(day(11, 12))
    await p.disable("load", until=day(12, 12))
    await p.until(day(16, 15))
    assert await p.gaps() == {("load", "disabled"): [(day(11), day(12))]}
    await p.repair(stale=True)
    assert await p.problems() == (0, 0)
    assert p.lacking("weekly", day(9), day(16)) == sorted(source_times(day(11), day(12)))
    await p.follow_advice()
    await p.check_complete(day(9), day(16))


@story
async def test_a_tick_that_overlap_skips_is_a_gap_of_its_job_and_of_the_reader_that_it_skips(p):
    p.job("load", DAILY, "1d", overlap="skip").job("report", EVERY_NOON, "1d", reads="load")
    await p.job("copy", "", "1d", reads="load").apply()
    await p.load("load", 8)
    await p.until(day(10, 15))
    p.slow.add("load")
    await p.until(day(13, 15))
    lost = [(day(11), day(12))]
    assert await p.gaps() == {("load", "overlap"): lost, ("report", "overlap"): lost}
    await p.load("load", 11)
    assert await p.gaps() == {("report", "overlap"): lost}
    await p.follow_advice()
    await p.check_complete(day(9), day(13))


@story
async def test_the_days_between_a_backfill_and_the_first_run_are_listed_unless_a_backfill_has_them(p):
    await p.job("load", DAILY, "1d").apply()
    await p.until(day(10, 12))
    assert await p.gaps() == {}
    await p.load("load", 3)
    assert await p.gaps() == {("load", "earlier"): [(day(4), day(9))]}
    await p.api("startRepair", {"parallel": 1, "backfill": {"from": "2026-03-04", "to": "2026-03-08"}})
    assert await p.gaps() == {}
    await p.until(day(10, 13))
    await p.check_complete(day(3), day(10))


@story
async def test_a_backfill_adds_the_ticks_that_a_changed_schedule_has_left_out(p):
    p.job("copy", "", "1w", reads="load").job("weekly", "0 12 * * MON", "1w", reads="load")
    await weekly_becomes_daily(p)
    await p.until(day(23, 15))
    assert await p.gaps() == {("load", "changed"): [(day(16), day(19))]}
    assert await p.load("load", 16, 18) == days("copy", 16, 17, 18) + days("load", 16, 17, 18)
    assert {tick["why"] for tick in p.plan["ticks"]} == {"no scheduled run covered this data"}
    assert await p.load("load", 16, 18) == []
    assert await p.troubled("weekly") == {day(23, 12)}
    await p.repair(stale=True)
    await p.check_complete(day(9), day(23))


@story
async def test_an_added_tick_that_fails_is_missing_and_a_repair_runs_it(p):
    await weekly_becomes_daily(p)
    p.broken.add("load")
    assert await p.load("load", 17) == days("load", 17)  # before the first daily run
    p.broken.clear()
    await p.until(day(20, 12))
    assert await p.gaps() == {("load", "changed"): [(day(16), day(17)), (day(18), day(19))]}
    assert await p.repair() == [("load", day(18, 2))]
    await p.follow_advice()
    period = {"start": "2026-03-17T00:00:00Z", "end": "2026-03-18T12:00:00Z"}
    await p.api("createReplay", {"project": PROJECT, "job": "load", **period})
    await p.until(day(20, 13))
    assert p.windows[-2:] == days("load", 16, 17)
    await p.check_complete(day(9), day(20))


@story
async def test_a_follower_that_ignores_changes_gets_added_ticks_only_if_it_is_named(p):
    p.job("copy", "", "1w", reads="load", on_stale="ignore")
    await weekly_becomes_daily(p)
    await p.until(day(20, 12))
    assert await p.load("copy", 16, 18) == []  # the load has no ticks for it yet
    assert await p.load("load", 16, 18) == days("load", 16, 17, 18)
    assert await p.gaps() == {("copy", "changed"): [(day(16), day(19))]}
    assert await p.load("copy", 16, 18) == days("copy", 16, 17, 18)
    await p.check_complete(day(9), day(20))


@pytest.mark.parametrize("loaded_at", [day(19, 13), day(21, 12)], ids=["before the first daily run", "after it"])
@pytest.mark.parametrize("named", ["load", "copy"])
def test_added_ticks_pass_through_a_rebuild_that_runs_after_the_load(loaded_at, named) -> None:
    async def live(p):
        p.job("marts", "", None, reads="load", needs_ticks="latest").job("copy", "", "1w", reads="marts")
        await weekly_becomes_daily(p)
        await p.until(loaded_at)
        p.broken.add("load")
        await p.load(named, 17, upstream=True)
        p.broken.clear()
        await p.repair()
        assert p.lacking("copy", day(17), day(18)) == []
        tasks = await p.load(named, 16, 18, upstream=True)
        assert [name for name, _start, _end in tasks] == ["copy", "copy", "load", "load", "marts"]
        await p.repair(stale=True)
        await p.check_complete(day(9), day(19))

    RowProject().play(live)


@story
async def test_a_day_selects_no_tick_of_another_day_that_lies_between_its_ticks(p):
    await p.job("load", DAILY, "1d").apply()
    p.broken.add("load")
    await p.until(day(10, 4.5))
    await p.job("load", "0 * * * *", "1h").apply()
    await p.load("load", 10)  # adds the tick of 01:00, before the daily tick with the data of the 9th
    p.broken.clear()
    found = await p.api("listProblems", {"consistent": True, "from": "2026-03-10"})
    assert {root["data"]["from"] for problem in found["problems"] for root in problem["roots"]} == {"2026-03-10"}
    await p.api("dismissTicks", {"jobs": ["load"], "project": PROJECT, "reason": "empty", "from": "2026-03-10"})
    assert await p.troubled("load") == {day(10, 2)}


@story
async def test_added_ticks_do_not_cost_an_earlier_tick_its_last_reload(p):
    await weekly_becomes_daily(p, lookback="3d")
    await p.load("load", 16, 18)
    before = len(p.windows)
    await p.until(day(20, 12))
    assert ("load", day(9), day(16)) in p.windows[before:]


def test_a_plan_adds_the_newest_ticks_within_the_limit(monkeypatch) -> None:
    async def live(p):
        await weekly_becomes_daily(p)
        assert await p.load("load", 16, 18) == days("load", 17, 18)
        assert any("newest" in note for note in p.plan["notes"])

    monkeypatch.setattr(gap_ticks, "ADDED_MAX", 2)
    RowProject().play(live)


@story
async def test_a_job_with_a_window_has_gaps_without_needs_ticks_and_loads_them_with_older(p):
    await weekly_becomes_daily(p, needs_ticks="")
    await p.until(day(20, 12))
    assert await p.gaps() == {("load", "changed"): [(day(16), day(19))]}
    assert await p.load("load", 16, 18, older=True) == days("load", 16, 17, 18)
    assert await p.gaps() == {}


@story
async def test_fridays_can_be_loaded_once_the_schedule_has_them(p):
    await p.job("load", WEEKDAYS, "1d").store_with_gaps()
    await p.until(day(17, 12))
    assert await p.gaps() == {("load", "schedule"): [(day(13), day(15))]}
    assert await p.load("load", 13) == []
    assert any("`0 2 * * *`" in note for note in p.plan["notes"])
    assert await p.job("load", DAILY, "1d").apply() == []
    assert await p.gaps() == {("load", "changed"): [(day(13), day(15))]}
    await p.follow_advice()
    await p.check_complete(day(9), day(17))


@story
async def test_the_evening_of_today_is_loaded_once_and_whole_when_the_job_gets_a_lookback(p):
    await p.job("load", "0 */6 * * *", TODAY).apply()
    await p.load("load", 9)
    await p.until(day(11, 7))
    assert await p.gaps() == {("load", "schedule"): [(day(9, 18), day(10)), (day(10, 18), day(11))]}
    assert await p.job("load", "0 */6 * * *", TODAY, lookback="6h").apply() == []
    assert await p.load("load", 9, 10) == days("load", 9, 10)
    assert sorted(p.begun[-2:]) == [("load", day(number, 18) - 1 / 3600) for number in (9, 10)]
    await p.until(day(12, 7))
    await p.check_complete(day(9), day(12))


@story
async def test_a_later_start_date_leaves_a_gap_until_it_is_set_back(p):
    await p.job("load", DAILY, "1d").apply()
    await p.until(day(11, 12))
    await p.job("load", DAILY, "1d", dates={"start_date": "2026-03-13"}).apply()
    await p.until(day(14, 12))
    ((gaps,),) = (await p.cluster.front.service.gaps.find()).values()
    assert (gaps.cause, gaps.data.label) == ("schedule", "2026-03-11..2026-03-12")
    assert "start_date" in gaps.note
    await p.job("load", DAILY, "1d").apply()
    await p.follow_advice()
    await p.check_complete(day(9), day(14))


@story
async def test_the_days_of_an_end_date_that_is_extended_within_the_past_can_be_loaded(p):
    await p.job("load", DAILY, "1d", dates={"end_date": "2026-03-11"}).apply()
    await p.until(day(20, 12))
    await p.job("load", DAILY, "1d", dates={"end_date": "2026-03-15"}).apply()
    assert await p.load("load", 14, 16) == days("load", 14)
    assert await p.gaps() == {("load", "changed"): [(day(11), day(14))]}
    await p.follow_advice()
    await p.check_complete(day(9), day(15))


@story
async def test_a_job_that_is_deleted_and_applied_again_keeps_the_windows_of_its_past(p):
    await p.job("load", WEEKLY, "1w").apply()
    await p.until(day(16, 12))
    await p.api("deleteJob", {}, job="load", namespace="n")
    await p.until(day(24, 12))
    assert await p.gaps() == {}
    await p.job("load", DAILY, "1d").apply()
    await p.until(day(25, 12))
    assert await p.gaps() == {("load", "disabled"): [(day(16), day(23))], ("load", "changed"): [(day(23), day(24))]}
    await p.follow_advice()
    await p.check_complete(day(9), day(25))


# -- readers that ran before their data --------------------------------------------------------------------------------


@story
async def test_daily_reports_turn_stale_when_the_weekly_load_brings_their_days(p):
    p.job("load", WEEKLY, "1w").job("report", EVERY_NOON, "1d", reads="load")
    await p.job("hasty", EVERY_NOON, "1d", reads="load", on_stale="ignore").apply()
    await p.until(day(15, 12))
    assert await p.problems() == (0, 0)
    await p.until(day(16, 15))
    assert await p.troubled("report") == {day(number, 14) for number in range(10, 15)}
    assert await p.troubled("hasty") == set()
    await p.repair(stale=True)
    await p.check_complete(day(9), day(16), "report")

    await p.load("load", 9, again=True)
    assert await p.troubled("report") >= {day(number, 14) for number in range(10, 17)}


@story
async def test_a_report_turns_stale_when_a_tick_that_it_could_not_await_brings_its_day(p):
    await p.job("load", WEEKLY, "1w").job("report", EVERY_NOON, "1d", reads="load").apply()
    await p.until(day(11, 15))
    await p.job("load", DAILY, {"size": "1d", "shift_by": "-1d"}).apply()
    await p.until(day(12, 3))
    assert await p.troubled("report") == {day(11, 14)}


@story
async def test_a_report_turns_stale_through_a_rebuild_when_the_weekly_load_brings_its_day(p):
    p.job("load", WEEKLY, "1w").job("marts", "0 4 * * *", None, reads="load", needs_ticks="latest")
    await p.job("report", EVERY_NOON, "1d", reads="marts").apply()
    await p.until(day(16, 15))
    await p.repair(stale=True)
    await p.check_complete(day(9), day(16), "report")


@story
async def test_a_rolling_load_brings_the_day_of_a_night_without_a_load_to_its_report(p):
    await p.job("load", DAILY, "3d").job("report", EVERY_NOON, "1d", reads="load", disabled="met").apply()
    await p.until(day(11, 15))
    await p.repair(stale=True)
    await p.disable("load", until=day(12, 15))
    assert await p.troubled("report") == set()
    await p.until(day(13, 15))
    assert await p.troubled("report") == {day(11, 14), day(12, 14)}
    await p.until(day(14, 15))
    await p.repair(stale=True)
    await p.check_complete(day(9), day(14))


# -- gaps that are meant -----------------------------------------------------------------------------------------------


@story
async def test_expect_gaps_hides_the_weekends_and_not_the_fridays_of_a_former_schedule(p):
    assert await p.job("load", WEEKDAYS, "1d", expect_gaps=True).apply() == []
    await p.until(day(17, 12))
    assert await p.gaps() == {}
    await p.job("load", "0 2 * * TUE-SAT", "1d", expect_gaps=True).apply()
    assert await p.gaps() == {("load", "changed"): [(day(13), day(14))]}


@story
async def test_a_window_that_lies_ahead_leaves_no_gap_in_the_future_so_its_gaps_can_be_dismissed(p):
    await p.job("load", DAILY, {"size": "1d", "shift_by": "2d"}).apply()
    await p.until(day(13, 12))
    assert await p.gaps() == {("load", "schedule"): [(day(11), day(13, 2))]}
    await p.api("dismissTicks", {"jobs": ["load"], "uncovered": True, "project": PROJECT, "reason": "a forecast"})
    assert await p.gaps() == {}


@story
async def test_a_dismissed_gap_is_loaded_only_with_again(p):
    await weekly_becomes_daily(p)
    await p.disable("load", until=day(20, 12))
    await p.until(day(21, 12))
    gaps = {"jobs": ["load"], "uncovered": True, "project": PROJECT, "reason": "closed"}
    listed = await p.gaps()
    planned = await p.api("dismissTicks", gaps | {"dry_run": True})
    assert [one["cause"] for one in planned["uncovered"]] == ["disabled", "changed"]
    assert await p.gaps() == listed
    with pytest.raises(Refused, match="uncovered"):
        await p.api("dismissTicks", gaps | {"stale": True})

    await p.api("dismissTicks", gaps | {"from": "2026-03-17"})
    assert await p.gaps() == {("load", "changed"): [(day(16), day(17))]}
    assert await p.load("load", 16, 19) == days("load", 16)
    assert any("--again" in note for note in p.plan["notes"])
    assert await p.load("load", 17, 19, again=True) == days("load", 17, 18, 19)
    await p.check_complete(day(9), day(21))


@story
async def test_a_repair_calls_a_job_changed_after_an_apply_but_not_after_a_loaded_gap(p):
    await weekly_becomes_daily(p)
    await p.until(day(20, 12))
    p.broken.add("load")
    await p.until(day(21, 2.5))
    p.broken.clear()
    assert len(await p.load("load", 16, 18)) == 3
    p.broken.add("load")
    await p.repair()
    assert [tick["changed"] for tick in p.plan["ticks"]] == [False]

    p.broken.clear()
    await p.job("load", DAILY, "1d", max_active_runs=3).apply()
    await p.repair()
    assert [tick["changed"] for tick in p.plan["ticks"]] == [True]
