"""Plans of repairs while other runs and replays are unfinished."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.api.harness import in_loop
from tests.api.incidents import problems
from tests.api.repairing import (
    BAD,
    LATEST,
    PLANS,
    REPAIRS,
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


async def replay(house: Warehouse, name: str, first: int, last: int, **sent: object) -> None:
    """Start a replay with one run at a time, and wait for its first run."""
    period = {"start": day(first), "end": day(last), "parallel": 1}
    await house.agent.ok("POST", REPLAYS, {"project": "p", "job": name, **period, **sent})
    await house.agent.until(lambda: any(run.replay for run in house.agent.replica.table.rows.runs.values()))


@in_loop
async def test_no_tick_runs_below_a_failed_run_that_is_still_in_its_hooks(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"report"}
        await settle(house, job("report"), ticks=1)
        house.down, house.slow = {"load 1"}, {"load.page"}
        await house.apply(job("load", hooks=[hook("page", "fail")]), job("report", "load"))
        await house.agent.until(lambda: "load.page 1 v1" in house.written)
        assert await house.plan() == ([], {"report 1": "below", "load 1": "running"})


@in_loop
async def test_a_failure_is_a_problem_while_its_hooks_still_run(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down, house.slow = {"load 1"}, {"load.page"}
        await house.apply(job("load", hooks=[hook("page", "fail")]), job("report", "load"))
        await house.agent.until(lambda: "load.page 1 v1" in house.written)
        await house.agent.until(lambda: len(house.agent.replica.table.rows.runs) == 2)
        (problem,) = (await problems(house.agent))["problems"]
        assert (problem["kind"], problem["why"]) == ("failed", "exit code 3 (the rest of its run goes on)")
        assert ([each["job"] for each in problem["blocks"]], problem["command"]) == (["report"], "")
        assert problem["output"] == "the warehouse is down"
        await house.act("load", "mark", state="success", instance="page", assume_stopped=True, reason="it hangs")
        (ended,) = (await problems(house.agent))["problems"]
        assert (ended["id"], ended["why"]) == (problem["id"], "exit code 3")


@in_loop
async def test_the_ticks_that_only_some_successes_close_are_listed_if_a_replay_repeats_these(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"dim 2", "dim 4"}
        await settle(house, job("dim", days=5), ticks=5)
        await house.apply(job("dim", days=5, behavior=LATEST))
        house.slow = {"dim 2"}
        house.down.clear()
        await replay(house, "dim", 2, 5)
        assert (await house.plan())[1]["dim 4"] == "superseded"


@in_loop
async def test_a_tick_of_another_replay_is_judged_by_the_dependencies_of_that_replay(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load 2", "core 2", "report 2"}
        await settle(house, *(job(name, days=2) for name in ("load", "core", "report")), ticks=6)
        await house.apply(job("core", "load", days=2))
        house.down, house.slow = set(), {"core 1"}
        await replay(house, "core", 1, 2)
        await house.apply(job("core", days=2), job("report", "core", days=2))
        runs, left = await house.plan(**{"except": ["load"]})
        assert (runs, left["core 2"], left["report 2"]) == ([], "in_repair", "below")


@in_loop
async def test_no_tick_runs_below_those_that_a_replay_will_not_reach_after_a_failure(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"core 2", "report 2"}
        await settle(house, job("load", days=2), job("core", "load", days=2), job("report", days=2), ticks=6)
        await house.act("load", "mark", 1, **BAD)
        await house.apply(job("report", "core", days=2))
        await replay(house, "core", 1, 2, stop_on_failure=True)
        runs, left = await house.plan()
        assert (runs, left["report 2"]) == ([], "below")


@in_loop
async def test_no_tick_runs_below_a_catch_up_that_will_stop_at_a_later_tick(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load 1", "load 2", "report 3"}
        await settle(house, job("load", days=3), job("report", days=3), ticks=6)
        await dismiss(house, "load", since=day(2))
        await house.begin(job("core", "load", days=3, behavior={"catch_up": True, "max_active_runs": 1}), ticks=7)
        await house.apply(job("report", "core", days=3))
        runs, left = await house.plan()
        assert (runs, left["report 3"]) == (["load 1", "core 1"], "below")


@in_loop
async def test_a_dismissed_tick_is_listed_if_its_waiting_run_may_fail(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load"}
        await house.begin(job("load"), job("report", "load"), ticks=2)
        await dismiss(house, "report")
        assert await house.plan(**{"except": ["load"]}) == ([], {"load 1": "excepted", "report 1": "named"})


@in_loop
async def test_no_tick_runs_below_an_excepted_run_that_waits_for_no_tick(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await house.begin(job("report", "load"), job("mail", "report"), ticks=2)
        await house.begin(job("load", schedule={"start_date": "2024-01-01", "interval": "@once"}), ticks=3)
        runs, left = await house.plan(**{"except": ["report"]})
        assert (runs, left["report 1"]) == ([], "excepted")
        assert (await house.plan(**{"except": ["report"]}, ticks=[named("mail", 1)], project="p"))[0] == []


@in_loop
async def test_a_run_at_work_is_listed_if_its_input_stays_stale(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await settle(house, job("load"), job("core", "load"), ticks=2)
        await house.act("load", "clear")
        house.slow = {"report"}
        await house.apply(job("report", "core"))
        await house.agent.until(lambda: "report 1 v1" in house.written)
        runs, left = await house.plan(stale=True, **{"except": ["core"]})
        assert (runs, left) == ([], {"core 1": "excepted", "report 1": "running"})


@in_loop
async def test_no_older_tick_is_planned_if_the_latest_one_only_waits_for_its_place(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"dim 2"}
        await settle(house, job("dim", days=3), ticks=3)
        await house.act("dim", "mark", 3, **BAD)
        await house.apply(job("dim", days=3, behavior={**LATEST, "max_active_runs": 1}))
        house.slow = {"dim 1"}
        await replay(house, "dim", 1, 1)
        await replay(house, "dim", 3, 3)
        await house.agent.until(lambda: len(house.agent.replica.table.rows.runs) == 2)
        runs, left = await house.plan()
        assert (runs, left["dim 2"]) == ([], "superseded")


@in_loop
async def test_the_ticks_at_which_a_catch_up_will_wait_in_vain_are_listed(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load 2"}
        await settle(house, job("load", days=2), ticks=2)
        await dismiss(house, "load")
        house.slow = {"core 1"}
        await house.apply(job("core", "load", days=2, behavior={"catch_up": True, "max_active_runs": 1}))
        await house.agent.until(lambda: "core 1 v1" in house.written)
        assert await house.plan() == ([], {"core 2": "below"})


@in_loop
async def test_a_waiting_run_is_listed_if_the_next_tick_would_cancel_it(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await house.begin(job("report", "load", behavior={"catch_up": True, "overlap": "cancel_previous"}), ticks=1)
        assert await house.plan() == ([], {"report 1": "running"})


@in_loop
async def test_the_ticks_of_a_follower_are_still_to_come_while_the_other_job_catches_up(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.slow = {"load 1"}
        load = job("load", days=3, behavior={"catch_up": True, "max_active_runs": 1})
        await house.apply(load, job("report", schedule={"after": "load"}))
        await house.agent.until(lambda: "load 1 v1" in house.written)
        ranges = (await house.agent.ok("GET", "/api/v1/projects/p/jobs/report/record"))["ranges"]
        assert [(each["state"], each["count"]) for each in ranges] == [("none", 2), ("following", 1)]


@in_loop
async def test_no_tick_runs_below_one_that_an_earlier_repair_will_pass(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"core", "report 2"}
        await settle(house, job("core", days=2), job("report", days=2), ticks=4)
        await house.apply(job("report", "core", days=2))
        house.down, house.slow = {"core 2"}, {"core 1"}
        await house.agent.ok("POST", REPAIRS, {"parallel": 1, "except": ["report"]})
        await house.agent.until(lambda: "core 1 v1" in house.written)
        assert (await house.plan())[0] == ["report 2"]
        await dismiss(house, "core", since=day(2))
        runs, left = await house.plan()
        assert (runs, left["report 2"]) == ([], "below")


@in_loop
async def test_the_ticks_of_a_follower_are_blocked_while_the_other_job_cannot_catch_up(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load 1"}
        load = job("load", days=4, behavior={"catch_up": True, "depends_on_past": True, "retry": {"count": 0}})
        await house.begin(load, job("report", schedule={"after": "load"}), ticks=2)
        (problem,) = (await problems(house.agent))["problems"]
        assert {each["job"]: each["count"] for each in problem["blocks"]} == {"load": 3, "report": 4}
        house.down.clear()
        await house.repair()
        await house.agent.until(lambda: "report 4 v1" in house.written)
        assert sorted(house.written) == [f"{name} {day} v1" for name in ("load", "report") for day in (1, 2, 3, 4)]


@in_loop
async def test_a_left_out_run_that_can_do_without_a_repaired_input_may_read_it_too_early(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load 1", "report 2"}
        await settle(house, job("report", days=2), ticks=2)
        house.slow = {"load 2"}
        core = job("core", {"job": "load", "trigger_rule": "all_done"}, days=2, task={"window": {"size": "48h"}})
        await house.apply(job("load", days=2), core, job("report", "core", days=2))
        rows = house.agent.replica.table.rows
        await house.agent.until(lambda: (len(rows.finished), len(rows.runs)) == (4, 2))
        plan = (await house.agent.ok("POST", PLANS, {"except": ["core"]}))["plan"]
        assert {short(tick): tick["ends_stale"] for tick in plan["ticks"]} == {"load 1": False, "report 2": True}


@in_loop
async def test_a_run_at_work_is_listed_if_a_replay_will_change_its_input(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await settle(house, job("load", days=2), ticks=2)
        house.slow = {"load 1", "report"}
        await replay(house, "load", 1, 2)
        await house.apply(job("report", "load", schedule={"start_date": "2024-01-03", "interval": "@once"}))
        await house.agent.until(lambda: "report 2 v1" in house.written)
        plan = (await house.agent.ok("POST", PLANS, {}))["plan"]
        assert "report 2" in map(short, plan["left_out"])


@in_loop
async def test_no_tick_runs_below_a_run_whose_item_has_failed(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"report"}
        await settle(house, job("report"), ticks=1)
        house.down, house.slow = {"load.0"}, {"load.1"}
        await house.apply(job("load", task={"for_each": {"values": ["de", "fr"]}}), job("report", "load"))
        runs = house.agent.replica.table.rows.runs
        await house.agent.until(lambda: any(each.final for run in runs.values() for each in run.instances))
        assert await house.plan() == ([], {"report 1": "below", "load 1": "running"})
        assert await house.wrong() == (2, 0)


@in_loop
async def test_the_ticks_below_a_replaced_one_are_listed_if_a_replay_repeats_it(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await settle(house, job("dim", days=3), job("report", "dim", days=3), ticks=6)
        await house.apply(job("dim", days=3, behavior=LATEST))
        house.slow = {"dim 1"}
        await replay(house, "dim", 1, 2)
        assert (await house.plan())[1]["report 2"] == "stale"


@in_loop
async def test_no_stale_tick_runs_on_a_stale_past_whose_rerun_waits_in_vain(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"sum 2"}
        behavior = {"catch_up": True, "depends_on_past": True}
        total = job("sum", "load", days=3, behavior=behavior, task={"skip_exit_code": 3})
        await settle(house, job("load", days=3), total, ticks=6)
        await house.act("load", "mark", **BAD)
        await house.wrong()
        await replay(house, "sum", 1, 1)
        assert await house.plan(stale=True, jobs=["sum"]) == ([], {"sum 1": "in_repair", "sum 3": "below"})


@in_loop
async def test_no_tick_runs_below_a_run_that_gives_up_before_its_input_is_due(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"report"}
        await settle(house, job("report"), ticks=1)
        await house.begin(job("core", {"job": "load", "timeout": "1h"}), ticks=2)
        rarely = {"start_date": "2024-01-01", "interval": "@every 876000h"}
        await house.apply(job("load", schedule=rarely), job("report", "core"))
        assert (await house.plan(**{"except": ["core"]}))[1]["report 1"] == "below"


@in_loop
async def test_a_tick_that_has_run_before_its_input_is_listed_while_that_is_at_work(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await settle(house, job("report", days=2), ticks=2)
        house.slow = {"load 1"}
        load = job("load", days=3, behavior={"catch_up": True, "max_active_runs": 1})
        await house.apply(load, job("report", "load", days=2))
        await house.agent.until(lambda: "load 1 v1" in house.written)
        left = {"load 1": "running", "load 2": "running", "report 1": "stale", "report 2": "stale"}
        assert await house.plan() == ([], left)


@in_loop
async def test_a_tick_that_has_run_before_its_past_is_listed_while_that_is_at_work(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.slow = {"sum 1"}
        await house.apply(job("sum", days=2))
        await house.agent.until(lambda: len(house.agent.replica.table.rows.finished) == 1)
        assert await house.plan() == ([], {})
        await house.apply(job("sum", days=2, behavior={"catch_up": True, "depends_on_past": True}))
        assert await house.plan() == ([], {"sum 1": "running", "sum 2": "stale"})


@in_loop
async def test_a_missed_tick_is_left_out_if_the_next_run_of_a_replay_will_keep_its_place(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load 2"}
        await settle(house, job("load", days=3), ticks=3)
        await house.apply(job("core", "load", days=3, behavior={"max_active_runs": 1}))
        house.slow = {"core 1"}
        await replay(house, "core", 1, 2)
        _runs, left = await house.plan(ticks=[named("core", 3)], jobs=["core"])
        assert left["core 3"] == "below"


@in_loop
async def test_no_tick_runs_below_a_replay_that_the_failure_of_another_job_may_stop(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load 2", "report 2"}
        await settle(house, job("load", days=2), job("core", days=2), job("report", days=2), ticks=6)
        await house.apply(job("core", "load", days=2))
        house.down, house.slow = {"core"}, {"load 1"}
        await replay(house, "load", 1, 2, downstream=True, stop_on_failure=True)
        await house.apply(job("report", "load", days=2))
        runs, left = await house.plan()
        assert (runs, left["report 2"]) == ([], "below")


@in_loop
async def test_dismissed_followers_are_listed_if_they_get_scheduled_runs_after_an_early_failure(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down, house.slow = {"core"}, {"load 1"}
        load = job("load", days=2, behavior={"catch_up": True, "max_active_runs": 1})
        await house.apply(load, job("core", schedule={"after": "load"}), job("mail", schedule={"after": "core"}))
        await house.agent.until(lambda: "load 1 v1" in house.written)
        period = {"start": day(2), "end": day(2), "check_dependencies": False}
        await house.agent.ok("POST", REPLAYS, {"project": "p", "job": "core", **period})
        await house.agent.until(lambda: bool(house.agent.replica.table.rows.finished))
        await dismiss(house, "core", "mail")
        assert await house.plan() == ([], {"core 2": "named", "mail 1": "running", "mail 2": "named"})


@in_loop
async def test_a_plan_says_which_ticks_rely_on_other_work(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load", "core", "report", "alone"}
        await house.begin(job("load"), job("core"), job("report"), job("alone"), ticks=4)
        await house.apply(job("load"), job("core", "load"), job("report", "core"), job("alone"))
        house.down, house.slow = set(), {"load"}
        await replay(house, "load", 1, 1)
        ticks = (await house.agent.ok("POST", PLANS, {}))["plan"]["ticks"]
        assert {tick["job"]: tick["relies_on"] for tick in ticks} == {
            "alone": None,
            "core": "p/load",
            "report": "p/load",
        }
        assert ticks[-1]["why"] == "it has failed; its result depends on other work on load"
        ticks = (await house.agent.ok("POST", PLANS, {"jobs": ["core"]}))["plan"]["ticks"]
        assert {tick["job"]: tick["relies_on"] for tick in ticks} == {"core": "p/load", "report": "p/load"}


@in_loop
async def test_a_plan_and_a_dismissal_say_that_a_catch_up_still_runs_their_ticks(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load"}
        mail = job("mail", "report", days=3, behavior={"catch_up": True, "max_active_runs": 1})
        await house.begin(job("load", days=3), job("report", "load", days=3), mail, ticks=7)
        left_out = (await house.agent.ok("POST", PLANS, {"except": ["mail"]}))["plan"]["left_out"]
        still = "its schedule will still run it; its job is excepted"
        assert [short(tick) for tick in left_out if tick["why"] == still] == ["mail 2", "mail 3"]
        sent = {"project": "p", "jobs": ["mail"], "since": day(2), "dry_run": True}
        assert (await house.agent.ok("POST", "/api/v1/problems/dismiss", sent))["unfinished"] == 2


@in_loop
async def test_a_run_waits_for_a_new_follower_of_a_catch_up(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load 2"}
        load = job("load", days=4, behavior={"catch_up": True, "depends_on_past": True, "retry": {"count": 0}})
        await house.apply(load, job("copy", schedule={"after": "load"}), job("report", "copy", days=4))
        rows = house.agent.replica.table.rows
        await house.agent.until(
            lambda: len(rows.finished) >= 4 and any(run.job == "report" for run in rows.runs.values())
        )
        await house.rest()
        assert house.written == ["load 1 v1", "copy 1 v1", "report 1 v1"]
        house.down.clear()
        await house.repair()
        await house.agent.until(lambda: len(house.written) == 12)
        assert all(house.written.index(f"copy {n} v1") < house.written.index(f"report {n} v1") for n in (2, 3, 4))


@pytest.mark.parametrize(("periods", "ends_stale"), [([(2, 2), (1, 1)], True), ([(1, 2)], False)])
@in_loop
async def test_a_plan_expects_stale_data_if_replays_rewrite_the_past_out_of_order(
    tmp_path: Path, periods: list[tuple[int, int]], ends_stale: bool
) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"sums 3"}
        await settle(house, job("sums", days=3, behavior={"catch_up": True, "depends_on_past": True}), ticks=3)
        house.down, house.slow = set(), {"sums"}
        for first, last in periods:
            await replay(house, "sums", first, last)
            await house.agent.until(lambda first=first: f"sums {first} v1" in house.written)
        ticks = (await house.agent.ok("POST", PLANS, {}))["plan"]["ticks"]
        assert {short(tick): tick["ends_stale"] for tick in ticks} == {"sums 3": ends_stale}


@pytest.mark.parametrize("overlap", ["queue", "cancel_previous"])
@in_loop
async def test_no_tick_relies_on_a_replayed_run_that_a_new_tick_can_cancel(tmp_path: Path, overlap: str) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"report"}
        await settle(house, job("load"), job("report", "load"), ticks=2)
        await house.apply(job("load", behavior={"max_active_runs": 1, "overlap": overlap}), job("report", "load"))
        house.down, house.slow = set(), {"load"}
        await replay(house, "load", 1, 1)
        plan = (await house.agent.ok("POST", PLANS, {}))["plan"]
        (why,) = (tick["why"] for tick in plan["ticks"] + plan["left_out"] if tick["job"] == "report")
        doubt = f"it might wait in vain: load {day(1)} is left to other work; repair again when that has ended"
        assert why == ("it has failed; its result depends on other work on load" if overlap == "queue" else doubt)


@pytest.mark.parametrize("replayed", [True, False])
@in_loop
async def test_a_plan_knows_that_a_run_at_work_has_read_replaced_input(tmp_path: Path, replayed: bool) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"report"}
        await settle(house, job("load"), job("report"), *([job("core", "load")] * replayed), ticks=2 + replayed)
        house.down, house.slow = set(), {"core"}
        await house.apply(job("core", "load"), job("report", "core"))
        if replayed:
            await replay(house, "core", 1, 1)
        await house.agent.until(lambda: "core 1 v1" in house.written)
        await replay(house, "load", 1, 1)
        rows = house.agent.replica.table.rows
        await house.agent.until(lambda: sum(each.final for each in rows.replays.values()) == 1)
        plan = (await house.agent.ok("POST", PLANS, {}))["plan"]
        assert {short(tick): tick["ends_stale"] for tick in plan["ticks"]} == {"report 1": True}
        (left,) = plan["left_out"]
        assert left["why"].endswith("; it may end stale, so repair again afterwards")


@in_loop
async def test_a_problem_says_that_overlap_has_cancelled_a_replayed_run(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await settle(house, job("load", behavior={"catch_up": True, "max_active_runs": 1}), ticks=1)
        await house.apply(job("load", behavior={"max_active_runs": 1, "overlap": "cancel_previous"}))
        house.slow = {"load 1"}
        await replay(house, "load", 1, 1)
        manual = (await house.agent.ok("POST", "/api/v1/projects/p/jobs/load/runs", {"scheduled_at": day(2)}))["run"]
        await house.agent.until(lambda: not house.agent.replica.table.rows.runs)
        (problem,) = (await problems(house.agent))["problems"]
        assert problem["why"].endswith(f": run {manual['id']} of the job was accepted (overlap: cancel_previous)")


@in_loop
async def test_a_plan_does_not_race_a_replay_of_a_later_tick(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load"}
        await settle(house, job("load", days=3), ticks=3)
        house.slow = {"source"}
        await house.apply(job("source", days=3), job("load", {"job": "source"}, days=3, behavior=LATEST))
        await replay(house, "load", 3, 3)
        runs, left = await house.plan()
        assert (runs, left["load 2"]) == ([], "superseded")
        await house.apply(job("load", {"job": "source"}, days=3, behavior={}))  # its window implies all ticks
        ticks = (await house.agent.ok("POST", PLANS, {}))["plan"]["ticks"]
        assert ticks[-1]["why"].endswith(f"; it does not run if the later tick {day(3)} begins first")


@in_loop
async def test_a_run_is_listed_if_it_gives_up_before_its_input_is_due(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await house.begin(job("core", {"job": "load", "timeout": "1h"}), ticks=1)
        await house.apply(job("load", schedule={"start_date": "2024-01-01", "interval": "@every 876000h"}))
        assert await house.plan() == (["core 1"], {})


@in_loop
async def test_no_tick_runs_after_a_replayed_one_that_waits_for_the_repair(tmp_path: Path) -> None:
    """The replay does not wait for a later repair: a skipped input beside the failed one would end its run."""
    async with warehouse(tmp_path) as house:
        house.down = {"load 2", "sum", "report"}
        await settle(house, job("load", days=2), job("sum", days=2), job("report", days=2), ticks=6)
        house.down, house.slow = set(), {"sum 1"}
        await house.apply(job("sum", "load", days=2), job("report", "sum", days=2))
        await replay(house, "sum", 1, 2)
        runs, left_out = await house.plan()
        assert runs == ["load 2", "report 1"]
        assert left_out == {"sum 1": "in_repair", "sum 2": "in_repair", "report 2": "below"}


@pytest.mark.parametrize(("older", "runs"), [(False, []), (True, ["report 2"])])
@in_loop
async def test_no_tick_runs_below_one_that_an_earlier_repair_may_give_up_for_a_new_tick(
    tmp_path: Path, runs: list[str], *, older: bool
) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"core", "report 2"}
        await settle(house, job("core", days=2), job("report", days=2), ticks=4)
        far_ahead = {"start_date": "2200-01-01", "interval": "0 0 * * *"}
        await house.apply(job("core", behavior={}, schedule=far_ahead), job("report", "core", days=2))
        house.down, house.slow = set(), {"core 1"}
        await house.agent.ok("POST", REPAIRS, {"parallel": 1, "except": ["report"], "older": older})
        await house.agent.until(lambda: "core 1 v1" in house.written)
        assert (await house.plan())[0] == runs


@in_loop
async def test_a_replayed_tick_ahead_of_the_catch_up_of_its_past_may_end_stale(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.slow = {"sums"}
        await house.apply(job("sums", days=6, behavior={"catch_up": True, "depends_on_past": True}))
        await house.agent.until(lambda: house.written)
        await house.agent.ok("POST", REPLAYS, {"project": "p", "job": "sums", "start": day(5)})
        await house.agent.until(lambda: any(run.replay for run in house.agent.replica.table.rows.runs.values()))
        left = (await house.agent.ok("POST", PLANS, {}))["plan"]["left_out"]
        assert [short(tick) for tick in left if not tick["under_way"]] == ["sums 5", "sums 6"]


@in_loop
async def test_a_replay_keeps_its_past_after_the_job_has_lost_it(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down, hooks = {"load 2", "report"}, [hook("page", "fail")]
        await settle(house, job("load", days=2, hooks=hooks), job("report", days=2), ticks=4)
        await house.apply(job("load", days=2, hooks=hooks, behavior={"depends_on_past": True, "retry": {"count": 0}}))
        house.down, house.slow = {"load 1"}, {"load.page"}
        house.written.clear()
        await replay(house, "load", 1, 2)
        await house.agent.until(lambda: "load.page 1 v1" in house.written)
        await house.apply(job("load", days=2, hooks=hooks), job("report", "load", days=2))
        planned, left_out = await house.plan()
        assert (planned, left_out["report 2"]) == ([], "below")
