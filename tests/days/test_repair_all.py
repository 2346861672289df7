"""`repair --all` with doubtful days, dismissed days and gaps."""

from __future__ import annotations

import pytest

from tests.days.counted_rows import EMPTY_DAY, Shop
from tests.days.late_incidents import first_week, last_tick, next_evening
from tests.days.oracle import LOAD, Job
from tests.days.row_project import DAILY, WEEKLY, RowProject, day

pytestmark = pytest.mark.system


REPORT = Job("report", "report", 4, ("load",))
MAIL = Job("mail", "report", 5, ("report",), on_stale="ignore")


async def empty_night(shop):
    await first_week(shop)
    shop.counts = [0]
    await next_evening(shop)
    assert await shop.doubts() == EMPTY_DAY


async def findings(shop):
    return [finding["kind"] for finding in (await shop.api("listProblems", {"consistent": True}))["findings"]]


def test_a_doubtful_day_is_loaded_again_with_its_readers_but_no_mail():
    async def story(shop):
        await empty_night(shop)
        tick = last_tick(shop)
        assert await shop.repair(all=True, to="2026-03-05") == []
        assert await shop.repair(all=True, **{"except": ["load"]}) == []

        assert await shop.repair(all=True, jobs=["load", "mail"]) == [("load", tick), ("report", tick + 2)]
        assert [risk["jobs"] for risk in shop.plan["risks"]] == [["shop/load", "shop/report"]]
        assert await findings(shop) == []
        assert await shop.check_law()

    Shop((LOAD, REPORT, MAIL)).play(story)


def test_a_reload_with_as_few_rows_is_listed_as_soon_as_the_repair_has_ended():
    async def story(shop):
        await empty_night(shop)
        shop.counts = [0]
        repair = (await shop.api("startRepair", {"all": True}))["repair"]
        rows = shop.cluster.front.service.context.replica.table.rows
        while not rows.replays[repair["id"]].final:
            await shop.until(shop.now + 0.1 / 3600)
        assert await findings(shop) == ["doubtful"]

    Shop().play(story)


def test_the_doubtful_day_of_a_job_that_ignores_changes_is_not_repeated():
    async def story(shop):
        shop.configure("behavior", on_stale="ignore")
        await empty_night(shop)
        assert await shop.repair(all=True, jobs=["load"]) == []
        assert len(shop.plan["notes"]) == 1

    Shop().play(story)


def test_a_dismissed_mail_below_a_reload_is_no_risk_to_accept():
    async def story(p):
        await p.job("load", DAILY, "1d").job("mail", "", "1d", reads="load", on_stale="ignore").apply()
        p.broken.add("mail")
        await p.until(day(10, 12))
        await p.api("dismissTicks", {"project": "shop", "jobs": ["mail"], "reason": "too late"})
        await p.job("load", DAILY, "1d", revision=2).apply()
        assert await p.repair(all=True) == [("load", day(10, 2))]
        assert [risk["needs"] for risk in p.plan["risks"]] == [""]
        assert await findings(p) == []

    RowProject().play(story)


def test_one_plan_loads_disabled_days_added_ticks_and_a_failed_day_with_their_readers():
    async def story(p):
        p.job("load", WEEKLY, "1w").job("copy", "", "1w", reads="load")
        await p.job("rates", DAILY, "1d").job("weekly", "0 14 * * MON", "1w", reads="rates").apply()
        await p.load("rates", 2, 8)
        await p.until(day(11, 12))
        await p.disable("rates", until=day(12, 12))
        await p.until(day(19, 12))
        await p.job("load", DAILY, "1d").job("copy", "", "1d", reads="load").apply()
        await p.until(day(20, 12))
        p.broken.add("rates")
        await p.until(day(21, 12))
        p.broken.clear()
        assert (await p.gaps()).keys() == {("load", "changed"), ("rates", "disabled")}

        assert [name for name, _tick in await p.repair(all=True, **{"from": "2026-03-17", "to": "2026-03-17"})] == [
            "load",
            "copy",
        ]
        assert await p.repair(all=True, **{"except": ["load", "rates"]}) == []
        await p.repair(all=True)
        await p.check_complete(day(9), day(16))
        await p.check_complete(day(9), day(21), "load", "copy", "rates")
        assert await findings(p) == []

    RowProject().play(story)


def test_the_gap_of_a_reader_is_loaded_after_the_tick_that_overlap_has_skipped():
    async def story(p):
        await p.job("load", DAILY, "1d", overlap="skip").job("report", "0 14 * * *", "1d", reads="load").apply()
        await p.load("load", 8)
        await p.until(day(10, 15))
        p.slow.add("load")
        await p.until(day(13, 15))
        assert await p.repair() == [("report", day(11, 14))]  # it has waited in vain for the slow load
        assert await p.repair(all=True, jobs=["report"]) == [("load", day(12, 2)), ("report", day(12, 14))]
        await p.check_complete(day(9), day(13))

    RowProject().play(story)


def test_an_earlier_gap_and_that_of_a_mail_only_get_their_commands():
    async def story(p):
        await p.job("load", DAILY, "1d").job("mail", DAILY, "1d", on_stale="ignore").apply()
        await p.until(day(10, 12))
        await p.disable("mail", until=day(11, 12))
        await p.until(day(12, 12))
        await p.load("load", 3)
        assert await p.repair(all=True) == []
        of_load, of_mail = p.plan["notes"]
        assert "prime backfill shop/load --from 2026-03-04 --to 2026-03-08" in of_load
        assert "prime problems dismiss shop/mail --uncovered --day 2026-03-10" in of_mail

    RowProject().play(story)
