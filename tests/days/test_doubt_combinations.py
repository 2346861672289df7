"""Doubtful days together with other features. Each story begins with a week of 1,000 rows a day."""

from __future__ import annotations

from dataclasses import replace

import pytest

from agent.days.problems.dismissing import DismissRequest
from agent.days.problems.scopes import Scope
from agent.errors import Refusal
from agent.runtable.rows.catalog_rows import Role
from agent.runtable.rows.grant_rows import Grant
from agent.runtable.rows.model import Limits
from agent.runtable.ticks.tick_runs import tick_run
from agent.service.auth.caller import Caller
from agent.service.auth.reach import Reach
from agent.service.auth.rights import Rights
from tests.days.counted_rows import EMPTY_DAY, Shop
from tests.days.late_incidents import first_week, last_tick, next_evening, next_tick
from tests.days.oracle import LOAD, WEEK
from tests.days.project import FIRST_MS
from tests.days.warehouse.timetables import HOUR

pytestmark = pytest.mark.system


def test_only_the_successful_attempt_counts():
    async def story(shop):
        shop.configure("behavior", retry={"count": 1, "delay": "1m"})
        await first_week(shop)
        shop.fails = lambda name, tick: shop.begun.count((name, tick)) == 1
        assert await shop.night(0, 1000) == []
        assert await shop.night(1000, None) == EMPTY_DAY

    Shop().play(story)


def test_the_counts_of_items_are_summed_and_an_absent_one_is_zero():
    async def story(shop):
        shop.configure("task", for_each={"values": "de,fr"})
        await first_week(shop)
        assert await shop.night(1000, 0) == []
        assert await shop.night(1000, None) == []
        assert await shop.night(3, 4) == [("load", 7, 2000)]

    Shop().play(story)


@pytest.mark.parametrize("is_in_table", [True, False], ids=["in the table", "only in the history"])
def test_a_renamed_job_is_compared_with_the_runs_of_its_former_name(is_in_table):
    async def story(shop):
        await shop.apply()  # without a backfill, whose runs the table would keep
        await next_evening(shop)
        await shop.until(shop.now + WEEK)
        run_id, _state = tick_run(shop.cluster.table, "shop", "load", FIRST_MS + (next_tick(shop) - WEEK) * HOUR)
        assert bool(run_id) is is_in_table
        await shop.api("renameJob", {"name": "orders"}, job="load")
        assert await shop.night(0) == [("orders", 0, 1000)]

    shop = Shop()
    if not is_in_table:
        shop.cluster.table.rows.limits = Limits(finished_max=2)
    shop.play(story)


def test_a_revision_keeps_a_doubt_and_the_usual_counts_until_its_repair():
    async def story(shop):
        await first_week(shop)
        await shop.night(0)
        shop.world.versions["load"] += 1
        await shop.apply()
        assert await shop.night(0) == EMPTY_DAY * 2
        await shop.repair(jobs=["load"], stale=True)
        assert await shop.doubts() == EMPTY_DAY, "the newest day was not stale"

    Shop().play(story)


def test_a_disabled_job_keeps_its_doubt_and_a_backfill_ends_it():
    async def story(shop):
        await first_week(shop)
        await shop.night(0)
        empty = last_tick(shop)
        await shop.api("disableSchedules", {"jobs": ["load"], "reason": "the source is empty"})
        assert await shop.night() == EMPTY_DAY
        assert await shop.backfill(7, 7, jobs=["load"], again=True, downstream=True) == [("load", empty)]
        assert await shop.doubts() == []

    Shop().play(story)


def test_a_team_sees_and_dismisses_only_its_own_doubts_p8():
    async def story(shop):
        shop.namespaces = {"other": "finance"}
        await first_week(shop)
        assert len(await shop.night(0, 0)) == 2
        service = shop.cluster.front.service
        grant = Grant(Role.OPERATOR, "shop", "finance")
        report = await service.problems.report(Scope(), reach=Reach.of(Rights.of([grant])))
        assert [one.job for one in report.doubtful_ticks] == ["other"]

        finance = Caller(rights=Rights.of([grant, Grant(Role.VIEWER, "shop", "n")]), why="a holiday")
        with pytest.raises(Refusal) as refused:
            await service.dismissing.dismiss(DismissRequest(project="shop", jobs=["load"], doubtful=True), finance)
        assert refused.value.code == "not_allowed"
        await service.dismissing.dismiss(DismissRequest(project="shop", jobs=["other"], doubtful=True), finance)
        assert await shop.doubts() == EMPTY_DAY

    Shop((LOAD, replace(LOAD, name="other"))).play(story)
