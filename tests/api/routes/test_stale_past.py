"""Stale ticks of a job with `depends_on_past`, and their repair, judged by what the tasks wrote."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.api.harness import in_loop
from tests.api.repairing import Warehouse, day, hook, job, warehouse

pytestmark = pytest.mark.system


PAST = {"catch_up": True, "depends_on_past": True, "retry": {"count": 0}}
BAD = {"state": "failed", "reason": "the source was wrong"}
PROBLEMS = "/api/v1/problems"


async def sums(house: Warehouse, **more: Any) -> None:
    """Four days of load -> cum, which adds to its last day -> report."""
    cum = job("cum", "load", days=4, behavior=PAST, **more)
    await house.begin(job("load", days=4), cum, job("report", "cum", days=4), ticks=12)
    await house.agent.until(lambda: not house.agent.replica.table.rows.runs)
    house.written.clear()


async def roots(house: Warehouse) -> dict[str, int]:
    """The number of stale ticks by their root."""
    await house.agent.service.problems.complete()
    return {group["job"]: group["stale_ticks"] for group in (await house.agent.ok("GET", PROBLEMS))["stale"]}


def days(house: Warehouse, name: str) -> list[int]:
    """The ticks that the task of a job has written, in order."""
    return [int(line.split()[1]) for line in house.written if line.startswith(f"{name} ")]


@in_loop
async def test_a_corrected_load_is_added_to_all_later_sums_and_their_reports(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await sums(house)
        assert await house.wrong() == (0, 0)
        await house.act("load", "mark", 2, **BAD)
        assert await roots(house) == {"load": 6}
        below = [f"{name} {number}" for name in ("cum", "report") for number in (2, 3, 4)]
        assert await house.plan(jobs=["load"]) == ([], dict.fromkeys(["load 2", *below], "stale"))
        await house.repair(stale=True)
        assert [days(house, name) for name in ("load", "cum")] == [[2], [2, 3, 4]]
        assert (house.written[0], sorted(days(house, "report"))) == ("load 2 v1", [2, 3, 4])
        assert all(house.written.index(f"cum {n} v1") < house.written.index(f"report {n} v1") for n in (2, 3, 4))
        assert await house.wrong() == (0, 0)


@in_loop
async def test_a_repair_of_a_marked_sum_stops_where_it_fails_and_begins_at_no_later_tick(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await sums(house)
        await house.act("cum", "mark", 1, **BAD)
        assert await roots(house) == {"cum": 7}
        ticks, left = await house.plan(stale=True, jobs=["cum"], since=day(3))
        assert (ticks, left["cum 3"], left["cum 4"]) == ([], "below", "below")
        house.down = {"load 2"}
        await house.act("load", "mark", 2, **BAD)
        await house.repair(stale=True)
        assert house.written == ["cum 1 v1", "report 1 v1"]
        house.down.clear()
        await house.repair(stale=True, jobs=["load"], until=day(2))
        assert (days(house, "cum"), await house.wrong()) == ([1, 2, 3, 4], (0, 0))


@in_loop
async def test_a_replay_out_of_order_stays_stale_and_one_of_the_whole_rest_leaves_nothing(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await house.begin(job("cum", days=4, behavior=PAST), ticks=4)
        for first, last, stale in ((1, 1, 3), (3, 4, 3), (2, 4, 0)):
            sent = {"project": "p", "job": "cum", "start": day(first), "end": day(last)}
            await house.agent.ok("POST", "/api/v1/replays", sent)
            await house.rest()
            assert await house.wrong() == (0, stale)
        assert days(house, "cum")[-6:] == [1, 3, 4, 2, 3, 4]


@in_loop
async def test_a_dismissal_from_the_root_covers_the_later_ticks(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await sums(house)
        for root, period in (("load", {"until": day(2)}), ("cum", {"since": day(2)})):
            await house.act(root, "mark", 2, **BAD)
            assert root in await roots(house)
            sent = {"project": "p", "jobs": [root], "stale": True, "reason": "small", **period}
            await house.agent.ok("POST", f"{PROBLEMS}/dismiss", sent)
            assert await roots(house) == {}


@in_loop
async def test_a_repeated_hook_outdates_nothing_and_no_sum_is_kept_whose_past_has_changed(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"cum.mail 2", "cum.mail 3"}
        await house.begin(job("cum", days=4, behavior=PAST, hooks=[hook("mail", "post")]), ticks=4)
        await house.agent.until(lambda: not house.agent.replica.table.rows.runs)
        assert await house.plan() == (["cum 2", "cum 3"], {})
        house.down.clear()
        house.written.clear()
        await house.act("cum", "mark", 1, **BAD)
        await house.repair(stale=True, jobs=["cum"], until=day(1))
        assert (days(house, "cum"), await house.wrong()) == ([1, 2, 3, 4], (0, 0))


@in_loop
async def test_a_repair_plans_the_later_ticks_that_are_not_stale_yet(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"cum 1"}
        await house.begin(job("cum", days=3), job("report", "cum", days=3), ticks=6)
        assert await house.wrong() == (2, 0)
        await house.apply(job("cum", days=3, behavior=PAST))
        house.down.clear()
        ticks, left = await house.plan()
        assert ticks == ["cum 1", "report 1"]
        assert left == dict.fromkeys(["cum 2", "cum 3", "report 2", "report 3"], "stale")
        house.written.clear()
        await house.repair(stale=True)
        assert (days(house, "cum"), sorted(days(house, "report"))) == ([1, 2, 3], [1, 2, 3])
        assert await house.wrong() == (0, 0)
