"""A plan names every tick that is open or stale after its repair."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.api.backfilling import daily
from tests.api.harness import in_loop
from tests.api.repairing import (
    BAD,
    LATEST,
    PLANS,
    REPLAYS,
    Warehouse,
    day,
    dismiss,
    hook,
    job,
    named,
    settle,
    short,
    warehouse,
)

JOB = "/api/v1/projects/p/jobs"
PAST = {"catch_up": True, "depends_on_past": True, "retry": {"count": 0}}


async def fail_unseen(house: Warehouse, *jobs: dict[str, object]) -> None:
    """Let the first tick of `load` fail. The jobs below it succeed all the same, and then begin to depend on it."""
    house.down = {"load 1"}
    await settle(house, job("load", days=2), *(job(str(each["name"]), days=2) for each in jobs), ticks=6)
    await house.apply(*jobs)
    house.down.clear()


@in_loop
async def test_the_ticks_below_one_that_is_left_out_and_becomes_stale_are_listed(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await fail_unseen(house, job("core", "load", days=2), job("cum", "core", days=2, behavior=PAST))
        sent = {"stale": True, "older": True, "except": ["core"]}
        assert await house.plan(**sent) == (["load 1"], {"core 1": "excepted", "cum 1": "below", "cum 2": "below"})
        await house.repair(**sent)
        assert (house.written, await house.wrong()) == (["load 1 v1"], (0, 3))


@in_loop
async def test_one_repair_mends_bad_data_above_a_job_that_needs_only_its_latest_tick(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await settle(house, job("load", days=2), job("dim", "load", days=2), job("report", "dim", days=2), ticks=6)
        await house.apply(job("dim", "load", days=2, behavior=LATEST))
        await house.act("load", "mark", 1, **BAD)
        assert await house.plan(stale=True, older=True) == (["load 1", "dim 2", "report 1"], {})
        ended = await house.repair(stale=True, older=True)
        assert (ended["state"], ended["passed"], house.written) == (
            "success",
            0,
            ["load 1 v1", "dim 2 v1", "report 1 v1"],
        )
        assert await house.wrong() == (0, 0)


@in_loop
async def test_a_tick_that_gets_its_missing_data_from_a_stale_input_is_announced(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"report"}
        await settle(house, job("load"), job("core", "load"), job("report", "core"), ticks=3)
        await house.act("load", "mark", **BAD)
        for stale in (False, True):
            ticks = (await house.agent.ok("POST", PLANS, {"stale": stale}))["plan"]["ticks"]
            assert (short(ticks[-1]), ticks[-1]["ends_stale"]) == ("report 1", not stale)


@in_loop
async def test_a_repair_of_stale_ticks_writes_no_new_one_unless_it_is_named(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"report"}
        await settle(house, job("load"), job("core", "load"), job("report", "core"), ticks=3)
        house.down.clear()
        await house.act("load", "mark", **BAD)
        sent = {"project": "p", "stale": True, "except": ["core"]}
        assert await house.plan(**sent) == (["load 1"], {"core 1": "excepted", "report 1": "named"})
        assert await house.plan(project="p", jobs=["report"], stale=True) == (["report 1"], {})
        await house.repair(**sent)
        assert house.written == ["load 1 v1"]
        await house.repair(**sent, ticks=[named("report", 1)])
        assert (house.written, await house.wrong()) == (["load 1 v1", "report 1 v1"], (0, 2))


@in_loop
async def test_a_waiting_run_that_is_left_out_for_stale_input_does_not_start_its_old_query(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"rates"}
        await house.begin(job("load"), job("core", "load"), job("rates"), job("report", "core", "rates"), ticks=4)
        house.down.clear()
        await house.act("load", "mark", **BAD)
        await house.apply(job("report", "core", "rates", query="v2"))
        await house.repair(**{"stale": True, "except": ["core"]})
        await house.repair(stale=True)
        assert (house.written[2:], await house.wrong()) == (["core 1 v1", "report 1 v2"], (0, 0))


@in_loop
async def test_no_tick_is_planned_that_would_wait_for_a_dismissed_run_which_waits_in_vain(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load"}
        await house.begin(job("load"), job("core", "load"), ticks=2)
        await dismiss(house, "load", "core")
        await house.begin(job("report", {"job": "core", "trigger_rule": "all_done"}), ticks=3)
        assert (await house.plan(), await house.wrong()) == (([], {"report 1": "below"}), (1, 0))


@in_loop
async def test_the_ticks_that_a_schedule_has_yet_to_catch_up_are_open_behind_a_dismissed_one(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"cum 1"}
        await house.begin(job("cum", days=4, behavior=PAST), ticks=2)
        await dismiss(house, "cum", until=day(2))
        assert await house.plan() == ([], {"cum 3": "below", "cum 4": "below"})


@in_loop
async def test_no_tick_is_planned_below_the_run_of_a_replay_which_waits_in_vain(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load"}
        await house.begin(job("load"), job("core", "load"), job("report", "core"), ticks=3)
        await dismiss(house, "load")
        await house.act("core", "cancel")
        await house.agent.ok("POST", "/api/v1/replays", {"project": "p", "job": "core", "start": day(1), "end": day(1)})
        await house.agent.until(lambda: any(run.replay for run in house.agent.replica.table.rows.runs.values()))
        assert await house.plan() == ([], {"core 1": "in_repair", "report 1": "below"})


@in_loop
async def test_no_tick_is_planned_below_a_replay_that_waits_for_ticks_before_a_schedule(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"core"}
        below = job("core", "load", days=2), job("report", "core", days=2)
        await house.begin(job("load", days=2, behavior={}), *below, ticks=4)
        await house.agent.ok("POST", "/api/v1/replays", {"project": "p", "job": "core", "start": day(1), "end": day(2)})
        await house.agent.until(lambda: any(run.replay for run in house.agent.replica.table.rows.runs.values()))
        left = {"core 1": "in_repair", "core 2": "in_repair", "report 1": "below", "report 2": "below"}
        assert await house.plan() == ([], left)


@in_loop
async def test_a_replayed_success_that_waits_for_a_tick_before_a_schedule_is_a_problem(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await settle(house, job("load", behavior={}), job("core", "load"), ticks=1)
        await house.agent.ok("POST", REPLAYS, {"project": "p", "job": "core", "start": day(1), "end": day(1)})
        await house.agent.until(lambda: bool(house.agent.replica.table.rows.runs))
        (problem,) = (await house.agent.ok("GET", "/api/v1/problems"))["problems"]
        assert problem["command"] == "prime backfill p/load --day 2024-01-01"
        assert (await house.wrong(), await house.plan()) == ((1, 0), ([], {"core 1": "in_repair"}))
        await house.repair(jobs=["p/load"], backfill={"from": "2024-01-01", "to": "2024-01-01"})
        await house.rest()
        assert house.written == ["load 1 v1", "core 1 v1"]


@in_loop
async def test_no_tick_is_planned_below_one_that_a_stopped_schedule_will_not_catch_up(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"cum 1"}
        await house.begin(job("cum", days=4, behavior=PAST), ticks=2)
        await dismiss(house, "cum", until=day(2))
        imported = {"scheduled_at": day(3), "state": "success"}
        await house.agent.ok("POST", "/api/v1/projects/p/jobs/cum/imported", imported)
        schedule = {"start_date": day(4)[:10], "interval": "@once"}
        await house.begin(job("report", "cum", schedule=schedule), ticks=4)
        assert await house.plan() == ([], {"cum 4": "below", "report 4": "below"})


@in_loop
async def test_a_dismissed_tick_behind_a_stopped_catch_up_gets_no_run_when_its_input_is_repaired(
    tmp_path: Path,
) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load 4", "load 5", "cum 1"}
        await house.begin(job("load", days=5), job("cum", "load", days=5, behavior=PAST), ticks=7)
        await house.agent.ok("POST", f"{JOB}/cum/imported", {"scheduled_at": day(3), "state": "success"})
        await dismiss(house, "cum", until=day(4))
        assert await house.plan() == (["load 4", "load 5"], {"cum 5": "below"})


@in_loop
async def test_a_plan_warns_if_only_the_display_text_of_a_cause_matches(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await house.apply(daily("load"), daily("other"))
        await house.agent.ok("POST", f"{JOB}/load/imported", {"scheduled_at": day(3), "state": "failed"})

        async def planned(**sent: object) -> tuple[int, int]:
            plan = (await house.agent.ok("POST", PLANS, {"project": "p", **sent}))["plan"]
            return plan["total"] + plan["left_out_total"], sum("--match" in note for note in plan["notes"])

        assert await planned(match="has reported") == (1, 0)
        assert await planned(match="a failure") == (1, 0)
        assert await planned(match="scheduler reported") == (1, 1)
        assert await planned(match="scheduler reported", jobs=["other"]) == (0, 0)


@in_loop
async def test_the_causes_of_a_long_chain_of_closed_ticks_are_read_in_one_request(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"job0"}
        below = (job(f"job{n}", {"job": f"job{n - 1}", "on_failure": "fail"}) for n in range(1, 7))
        await settle(house, job("job0"), *below, ticks=7)
        await dismiss(house, *(f"job{n}" for n in range(6)))
        assert await house.plan(match="exit code") == ([], {"job6 1": "below"})


@in_loop
async def test_an_older_tick_of_a_follower_that_needs_only_its_latest_gets_no_run_from_a_repair(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load"}
        follower = job("dim", schedule={"after": "load"}, behavior=LATEST)
        await house.apply(job("load", schedule={}, behavior={}), follower)
        await settle(house, job("load", days=2), ticks=2)
        house.down.clear()
        assert await house.plan() == (["load 1", "load 2", "dim 2"], {"dim 1": "superseded"})
        ended = await house.repair()
        assert (ended["passed"], [line for line in house.written if "dim" in line]) == (1, ["dim 2 v1"])


@in_loop
async def test_no_sum_is_planned_after_one_whose_caught_up_run_will_wait_in_vain(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load 1", "load 3"}
        await house.begin(job("load", days=4), job("cum", "load", days=4, behavior=PAST), ticks=5)
        await dismiss(house, "load", since=day(3))
        await house.act("load", "mark", 4, **BAD)
        left = {"cum 3": "below", "cum 4": "below"}
        assert await house.plan(stale=True, older=True) == (["load 1", "load 4", "cum 1", "cum 2"], left)


@in_loop
async def test_a_stale_task_is_not_kept_if_the_stale_tick_above_it_is_skipped_in_the_repair(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"report.send"}
        report = job("report", {"job": "core", "trigger_rule": "none_failed"}, hooks=[hook("send", "post")])
        await settle(house, job("load"), job("core", "load", task={"skip_exit_code": 3}), report, ticks=3)
        await house.act("load", "mark", **BAD)
        house.down = {"core"}
        await house.repair(stale=True)
        assert (house.written, await house.wrong()) == (["load 1 v1", "report 1 v1", "report.send 1 v1"], (0, 0))


@in_loop
async def test_the_due_tick_of_a_follower_that_has_disabled_itself_is_open_and_repaired(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"copy"}
        copy = job("copy", schedule={"after": "load"}, behavior={"disable_after": 1, "retry": {"count": 0}})
        await house.apply(job("load", days=2, behavior={}), copy)
        for number in (1, 2):
            sent = {"project": "p", "job": "load", "start": day(number), "end": day(number)}
            await house.agent.ok("POST", REPLAYS, sent)
            await house.agent.until(lambda: house.agent.replica.table.rows.schedules["p/copy"].off is not None)
            await house.rest()
        house.down.clear()
        assert (await house.wrong(), await house.plan()) == ((2, 0), (["copy 1", "copy 2"], {}))
        await house.repair()
        assert await house.wrong() == (0, 0)


@pytest.mark.parametrize("start", ["2024-01-01", "2024-01-09"])
@in_loop
async def test_a_run_that_waits_for_no_tick_of_a_later_job_is_open_and_taken_over(tmp_path: Path, start: str) -> None:
    async with warehouse(tmp_path) as house:
        await house.begin(job("report", "load"), job("mail", "report"), ticks=2)
        assert await house.wrong() == (0, 0)
        await house.begin(job("load", schedule={"start_date": start, "interval": "@once"}), ticks=3)
        (problem,) = (await house.agent.ok("GET", "/api/v1/problems"))["problems"]
        assert ([root["job"] for root in problem["roots"]], problem["repairable"]) == (["report"], True)
        assert (await house.wrong(), await house.plan()) == ((2, 0), (["report 1", "mail 1"], {}))
        await house.repair(problems=[problem["id"]])
        assert (house.written, await house.wrong()) == (["report 1 v1", "mail 1 v1"], (0, 0))


@in_loop
async def test_no_stale_tick_is_planned_below_a_stale_one_that_a_replay_cannot_run(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await settle(house, job("load", days=2), job("core", "load", days=2), job("report", "core", days=2), ticks=6)
        await house.act("load", "mark", 2, **BAD)
        await dismiss(house, "load")
        house.slow = {"core 1"}
        sent = {"project": "p", "job": "core", "start": day(1), "end": day(2), "parallel": 1}
        await house.agent.ok("POST", REPLAYS, sent)
        await house.agent.until(lambda: bool(house.written))
        ticks, left = await house.plan(stale=True)
        assert ("report 2" in ticks, left["core 2"], left.get("report 2")) == (False, "in_repair", "below")


@in_loop
async def test_a_repair_does_not_wait_for_a_replay_that_has_none_of_its_open_ticks(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load 3"}
        await settle(house, job("load", days=3), ticks=3)
        house.slow = {"load 1"}
        sent = {"project": "p", "job": "load", "start": day(1), "end": day(2), "parallel": 1}
        await house.agent.ok("POST", REPLAYS, sent)
        await house.agent.until(lambda: bool(house.written))
        plan = (await house.agent.ok("POST", PLANS, {}))["plan"]
        assert ([*map(short, plan["ticks"])], plan["others"]) == (["load 3"], [])


@pytest.mark.parametrize("is_early", [True, False])
@in_loop
async def test_a_dismissed_load_holds_up_no_report_below_a_build(tmp_path: Path, is_early: bool) -> None:
    async with warehouse(tmp_path) as house:
        await fail_unseen(house, job("dim", "load", days=2, behavior=LATEST), job("other", days=2))
        if is_early:
            await dismiss(house, "load")
        await house.begin(job("report", "dim", days=2), ticks=8)
        if not is_early:
            assert (await house.run("report"))["state"] != "success"
            await dismiss(house, "load")
            await house.rest()
        assert ((await house.run("report"))["state"], await house.wrong()) == ("success", (0, 0))
        await house.act("report", "mark", 1, **BAD)
        assert await house.plan(stale=True, older=True, jobs=["report"], project="p") == (["report 1"], {})
