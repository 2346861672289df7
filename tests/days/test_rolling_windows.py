"""Which past ticks a rolling window makes stale (docs/design/reads.md#rolling-windows)."""

from dataclasses import replace

import pytest
from msgspec import UNSET

from agent.lineage import readers
from agent.migrations.old_schedules import has_tracked_reloads
from tests.days.row_project import DAILY, RowProject, day, story

pytestmark = pytest.mark.system

AT_THREE, AT_FOUR = "0 3 * * *", "0 4 * * *"
RELOADED = {day(11, 4), day(12, 4)}  # the reports of 10 and 11 March


async def stale_after_a_night(p):
    """Return the ticks that the night of 13 March makes stale, by job."""
    assert await p.apply() == []
    await p.backfill(0, 6)
    await p.until(day(12, 12))
    await p.repair(stale=True)
    assert await p.problems() == (0, 0)
    await p.until(day(13, 12))
    found = {name: await p.troubled(name) for name in p.specs}
    await p.repair(stale=True)
    assert await p.problems() == (0, 0)
    return {name: ticks for name, ticks in found.items() if ticks}


@story
async def test_a_reload_outdates_the_reports_of_its_days_also_below_a_job_with_the_same_window_p13(p):
    p.job("load", DAILY, "3d").job("copy", "", "3d", reads="load")
    p.job("direct", AT_FOUR, "1d", reads="load").job("report", AT_FOUR, "1d", reads="copy")
    assert await stale_after_a_night(p) == {"direct": RELOADED, "report": RELOADED}


@story
async def test_a_rolling_sum_of_a_daily_load_outdates_nothing(p):
    p.job("load", DAILY, "1d").job("sum", AT_THREE, "3d", reads="load").job("report", AT_FOUR, "1d", reads="sum")
    assert await stale_after_a_night(p) == {}


@story
async def test_a_reload_outdates_the_rolling_sums_that_contain_its_days(p):
    p.job("load", DAILY, "3d").job("sum", AT_FOUR, "5d", reads="load")
    assert await stale_after_a_night(p) == {"sum": RELOADED}


@story
async def test_a_full_rebuild_stays_fresh_and_its_reports_rerun_once_it_has_the_reload(p):
    p.job("load", DAILY, "3d").job("marts", AT_THREE, None, reads="load", needs_ticks="latest")
    p.job("report", AT_FOUR, "1d", reads="marts", on_stale="run")
    assert await stale_after_a_night(p) == {}
    last_night = p.begun[p.begun.index(("load", day(13, 2))) + 1 :]
    assert last_night[0] == ("marts", day(13, 3))
    assert sorted(last_night[1:]) == [("report", day(number, 4)) for number in (11, 12, 13)]


@pytest.mark.parametrize(("writes", "expected"), [([], {}), (["w.load"], {"report": RELOADED})])
def test_a_reload_concerns_a_reader_of_values_only_if_the_load_also_has_a_table(writes, expected):
    async def play(p):
        p.job("load", DAILY, "3d").job("report", AT_FOUR, "1d", reads="load")
        p.specs["load"]["writes"], p.specs["report"]["inputs"] = writes, ["load"]
        assert await stale_after_a_night(p) == expected

    RowProject().play(play)


@story
async def test_one_backfill_runs_each_report_once_after_all_loads_of_its_day(p):
    await p.job("load", DAILY, "3d").job("report", AT_FOUR, "1d", reads="load").apply()
    await p.backfill(0, 6)
    assert await p.problems() == (0, 0)
    assert len(p.begun) == len(set(p.begun))


def test_a_load_that_an_earlier_release_stored_outdates_nothing(monkeypatch):
    def as_stored_earlier(windows):
        bundle = replace(windows.bundle, job=replace(windows.bundle.job, level=UNSET))
        return has_tracked_reloads(replace(windows, bundle=bundle))

    async def play(p):
        p.job("load", DAILY, "3d").job("report", AT_FOUR, "1d", reads="load")
        assert await stale_after_a_night(p) == {}

    monkeypatch.setattr(readers, "has_tracked_reloads", as_stored_earlier)
    RowProject().play(play)


@story
async def test_a_backfill_draws_in_no_earlier_report_of_a_follower_although_it_reloads_their_days(p):
    await p.job("load", DAILY, "3d").job("report", "", "1d", reads="load").apply()
    begun = await p.backfill(4, 4)
    assert (p.plan["left_out"], await p.problems()) == ([], (0, 0))
    assert sorted(tick for job, tick in begun if job == "report") == [day(number, 2) for number in (7, 8, 9)]
