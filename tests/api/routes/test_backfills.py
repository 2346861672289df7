"""Backfills, and the inputs that a tick has because of its window."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from agent.api.schemas import repair_schema
from agent.cli.commands.goal_plans import show_plan
from tests.api.backfilling import ALL, daily, days, taken, weekly
from tests.api.harness import in_loop
from tests.api.incidents import problems
from tests.api.repairing import BAD, PLANS, REPAIRS, REPLAYS, job, short, warehouse

pytestmark = pytest.mark.system


@in_loop
async def test_a_backfill_loads_each_day_once_in_order_and_a_latest_job_after_all(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        latest = daily("site", "join", behavior={**ALL, "needs_ticks": "latest"})
        await house.apply(daily("in.a"), daily("in.b"), daily("join", "in.a", "in.b"), latest)
        plan = (await house.agent.ok("POST", PLANS, days(3, 4)))["plan"]
        assert [(one["job"], one["data_from"], one["data_to"]) for one in plan["ticks"]][:2] == [
            ("in.a", "2024-01-03", "2024-01-03"),
            ("in.a", "2024-01-04", "2024-01-04"),
        ]
        ended = await house.repair(**days(3, 4))
        assert (ended["state"], ended["backfill"]) == ("success", days(3, 4)["backfill"])
        written = taken(house)
        assert sorted(written) == ["in.a 3", "in.a 4", "in.b 3", "in.b 4", "join 3", "join 4", "site 20"]
        assert written[-1] == "site 20"
        assert written.index("join 4") > max(map(written.index, ("in.a 4", "in.b 4")))

        again = await house.agent.ok("POST", REPAIRS, days(3, 4))
        assert (again["repair"], again["plan"]["done_total"]) == (None, 6), "the latest tick is none of these days"
        await house.repair(**days(4, 5))
        assert sorted(taken(house)) == ["in.a 5", "in.b 5", "join 5", "site 20"]
        await house.repair(**days(3, 3, again=True, jobs=["in.*"], downstream=True, **{"except": ["in.b"]}))
        assert taken(house) == ["in.a 3", "join 3", "site 20"]
        assert await house.wrong() == (0, 0)


@in_loop
async def test_a_failed_day_blocks_those_below_it_and_the_latest_job_runs_only_for_new_input(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        latest = daily("site", "load", behavior={**ALL, "needs_ticks": "latest"})
        await house.apply(daily("load"), daily("sum", "load"), latest)
        await house.repair(**days(1, 1))
        house.written.clear()
        house.down.add("load 2")
        ended = await house.repair(**days(2, 2))
        assert (ended["state"], ended["blocked"], taken(house)) == ("failed", 1, [])
        assert "`prime repair`" in ended["why"]
        house.down.clear()
        await house.agent.ok("POST", f"{REPLAYS}/{ended['id']}/resume", {"failed": True})
        await house.rest()
        assert sorted(taken(house)) == ["load 2", "site 20", "sum 2"]


@in_loop
async def test_a_latest_job_gets_the_days_that_a_resume_has_loaded(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await house.apply(daily("load"), daily("site", "load", behavior={**ALL, "needs_ticks": "latest"}))
        house.down.add("load 2")
        ended = await house.repair(**days(1, 2))
        assert taken(house) == ["load 1", "site 20"]
        house.down.clear()
        await house.agent.ok("POST", f"{REPLAYS}/{ended['id']}/resume", {"failed": True})
        await house.rest()
        shown = (await house.agent.ok("GET", f"{REPAIRS}/{ended['id']}"))["repair"]
        assert (taken(house), shown["state"], shown["counts"]) == (["load 2", "site 20"], "success", {"success": 3})


@in_loop
async def test_a_tick_whose_inputs_were_never_loaded_is_left_out_and_named(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await house.apply(daily("load"), weekly("report", "load"))
        plan = (await house.agent.ok("POST", PLANS, days(3, 7)))["plan"]
        ((tick, why),) = [(short(one), one["why"]) for one in plan["left_out"]]
        assert (tick, "load for 2024-01-01" in why, "--from 2024-01-01" in why) == ("report 9", True, True)
        plan = (await house.agent.ok("POST", PLANS, days(1, 7, jobs=["report"])))["plan"]
        assert "--upstream" in plan["left_out"][0]["why"]
        await house.repair(**days(1, 7, jobs=["report"], upstream=True))
        assert taken(house)[-1] == "report 9"


@in_loop
async def test_days_without_a_due_tick_are_named(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        far = {"start_date": "2999-01-01", "interval": "0 0 * * *"}
        latest = daily("site", schedule=far, behavior={**ALL, "needs_ticks": "latest"})
        await house.apply(daily("load"), daily("soon", schedule=far), daily("by-hand", schedule={}), latest)
        sent = {"backfill": {"from": "2023-12-30", "to": "2999-02-01"}, "jobs": ["*"]}
        notes = "\n".join((await house.agent.ok("POST", PLANS, sent))["plan"]["notes"])
        for words in ("begins on 2024-01-01", "2024-01-20", "from 2999-01-01 on", "by-hand", "site: "):
            assert words in notes


@in_loop
async def test_older_and_stale_ticks_are_left_out_and_counted_for_a_question(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await house.apply(daily("load", behavior={}), daily("sum", "load"))
        await house.repair(**days(5, 5))
        plan = (await house.agent.ok("POST", PLANS, days(3, 4, jobs=["load"])))["plan"]
        assert (plan["total"], plan["older_total"], "needs_ticks: all" in plan["notes"][0]) == (0, 2, True)
        await house.act("load", "mark", 5, **BAD)
        assert await house.plan(**days(5, 5)) == ([], {"load 5": "stale", "sum 5": "stale"})
        assert await house.plan(**days(4, 5, stale=True, older=True)) == (["load 4", "load 5", "sum 4", "sum 5"], {})


@in_loop
async def test_a_plan_names_each_limit_below_the_requested_one_and_the_key_that_lifts_it(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await house.apply(
            daily("free"),
            daily("plain", behavior={}),
            daily("plain2", behavior={}),
            daily("past", behavior={"depends_on_past": True}),
            daily("two", behavior={**ALL, "max_active_runs": 2}),
        )

        async def limits(last: int, **options: object) -> dict[str, tuple[str, str]]:
            notes = (await house.agent.ok("POST", PLANS, days(1, last, **options)))["plan"]["notes"]
            found = (re.match(r"(.*): runs start (\d+) at a time.*behavior\.(\w+)", note) for note in notes)
            return {one[3]: (one[1], one[2]) for one in found if one}

        one_by_one = {"needs_ticks": ("plain, plain2", "1"), "depends_on_past": ("past", "1")}
        assert await limits(4) == {**one_by_one, "max_active_runs": ("two", "2")}
        assert await limits(4, parallel=2) == await limits(2) == one_by_one
        assert await limits(4, parallel=1) == await limits(1) == {}
        assert (await limits(4, older=True)).keys() == {"depends_on_past", "max_active_runs"}


@in_loop
async def test_a_cancelled_backfill_can_be_typed_again(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await house.apply(daily("load"))
        house.slow.add("load")
        started = (await house.agent.ok("POST", REPAIRS, days(1, 3, parallel=1)))["repair"]
        await house.agent.until(lambda: any(run.begun for run in house.agent.replica.table.rows.runs.values()))
        assert await house.plan(**days(3, 4)) == (["load 4"], {"load 3": "in_repair"})
        await house.agent.ok("POST", f"{REPLAYS}/{started['id']}/cancel", {})
        await house.rest()
        assert await house.plan(**days(1, 3)) == (["load 1", "load 2", "load 3"], {})


@in_loop
async def test_wrong_requests_are_refused(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await house.apply(daily("load"))
        refused = house.agent.refused
        assert await refused("POST", PLANS, days(2, 1)) == (422, "invalid")
        assert await refused("POST", PLANS, days(1, 2, jobs=["lod*"])) == (404, "unknown_job")
        assert (await refused("POST", PLANS, days(1, 2, match="x")))[1] == "invalid"
        assert (await refused("POST", PLANS, {"backfill": {"from": "0001-01-01", "to": "9999-12-31"}}))[1] == "invalid"


@in_loop
async def test_a_report_is_below_each_day_of_its_window_although_it_awaits_other_ticks(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await house.apply(daily("load"), weekly("report", "load"))
        await house.repair(**days(1, 9, **{"except": []}))
        house.written.clear()
        await house.repair(**days(1, 1, again=True, jobs=["load"]))
        assert (await house.wrong(), taken(house)) == ((0, 1), ["load 1"])
        await house.repair(stale=True)
        assert (await house.wrong(), taken(house)) == ((0, 0), ["report 9"])

        await house.act("load", "mark", 1, **BAD)
        await house.repair(stale=True)
        assert (await house.wrong(), taken(house)) == ((0, 0), ["load 1", "report 9"])

        period = {"start": "2024-01-02T00:00:00Z", "end": "2024-01-02T00:00:00Z"}
        await house.agent.ok("POST", REPLAYS, {"project": "p", "job": "load", "downstream": True, **period})
        await house.rest()
        assert (await house.wrong(), taken(house)) == ((0, 0), ["load 1", "report 9"])


@in_loop
async def test_a_report_waits_for_the_first_day_of_its_week(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down.add("load 1 ")
        await house.begin(job("load", days=9), weekly("whole", "load", catch_up=True), ticks=10)
        await house.agent.until(lambda: len(house.agent.replica.table.rows.runs) == 1)
        assert (await house.run("whole", 9))["state"] == "queued"
        house.down.clear()
        await house.repair()
        assert taken(house) == ["load 1", "whole 9"]


@in_loop
async def test_repairs_problems_and_the_list_of_jobs_choose_jobs_alike(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down |= {"in.", "other"}
        await house.begin(job("in.a"), job("in.b"), job("join", "in.a", "in.b"), job("other"), ticks=4)

        async def listed(query: str) -> list[str]:
            return [one["name"] for one in (await house.agent.ok("GET", f"/api/v1/projects/p/jobs?{query}"))["jobs"]]

        assert await listed("jobs=in.*") == ["in.a", "in.b"]
        assert await listed("jobs=in.a,other&downstream=true") == ["in.a", "join", "other"]
        assert await listed("jobs=join&upstream=true&except=*.b") == ["in.a", "join"]
        assert (await problems(house.agent, "jobs=in.*"))["open_jobs"] == 2
        assert (await problems(house.agent, "except=in.*,join"))["open_jobs"] == 1
        assert (await house.plan(jobs=["in.*"]))[0] == ["in.a 1", "in.b 1", "join 1"]
        assert (await house.plan(jobs=["join"], upstream=True))[0] == ["in.a 1", "in.b 1", "join 1"]


@in_loop
async def test_the_plan_has_the_jobs_that_run_after_a_chosen_one_and_except_holds_them(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        copy, mail = daily("copy", schedule={"after": "load"}), daily("mail", schedule={"after": "copy"})
        await house.apply(daily("load"), copy, mail, daily("sum", "load"))
        plan = (await house.agent.ok("POST", PLANS, days(3, 3, jobs=["load"])))["plan"]
        assert [short(one) for one in plan["ticks"]] == ["load 3", "copy 3", "mail 3"]
        await house.repair(**days(3, 3, jobs=["load"], **{"except": ["mail"]}))
        await house.rest()
        assert taken(house) == ["load 3", "copy 3"]
        await house.repair(**days(3, 3, again=True, jobs=["load"]))
        assert taken(house) == ["load 3"]


@in_loop
async def test_a_failed_backfill_with_again_names_the_repair_that_repeats_no_success(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await house.apply(daily("load"), daily("sum", "load"))
        await house.repair(**days(1, 2))
        house.written.clear()
        house.down.add("load 2")
        ended = await house.repair(**days(1, 2, again=True))
        assert "`prime repair --stale`" in ended["why"]
        house.down.clear()
        await house.repair(stale=True)
        assert sorted(taken(house)) == ["load 1", "load 2", "sum 1", "sum 2"]


@in_loop
async def test_a_job_whose_window_leaves_the_calendar_can_be_excepted(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await house.apply(daily("load"), daily("ages", version=3, task={"window": {"size": "2025y"}}))
        plan = (await house.agent.ok("POST", PLANS, days(3, 3, **{"except": ["ages"]})))["plan"]
        assert [short(one) for one in plan["ticks"]] == ["load 3"]


@in_loop
async def test_a_long_plan_shows_every_job_with_its_range_and_count(tmp_path: Path, monkeypatch, capsys) -> None:
    async with warehouse(tmp_path) as house:
        await house.apply(daily("load"), daily("join", "load"), daily("mail", "join"))
        shown = []
        for listed_max in (1000, 3):
            monkeypatch.setattr(repair_schema, "LISTED_MAX", listed_max)
            plan = (await house.agent.ok("POST", PLANS, days(3, 12, **{"except": ["mail"]})))["plan"]
            show_plan(plan, "backfill")
            shown.append(capsys.readouterr().out)
        assert [one["count"] for one in plan["more_ticks"] + plan["more_left_out"]] == [7, 10, 7]
        assert shown[0] == shown[1]


@in_loop
async def test_the_build_of_a_backfill_makes_no_tick_of_its_follower_missing(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        build = daily("site", "load", behavior={**ALL, "needs_ticks": "latest"})
        await house.apply(daily("load"), build, daily("sum", schedule={"after": "site"}))
        plan = (await house.agent.ok("POST", PLANS, days(3, 3)))["plan"]
        assert [tick["job"] for tick in plan["ticks"] if tick["covers_all_days"]] == ["site"]
        await house.repair(**days(3, 3))
        assert taken(house) == ["load 3", "site 20", "sum 3"]
        assert await house.wrong() == (0, 0)
