"""Repairs through the API, judged by what the tasks wrote."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest

from agent.runtable import commands as c
from agent.runtable.rows.model import Limits
from agent.runtable.ticks import spared_runs
from agent.service.schedules import terms
from tests.api.harness import in_loop
from tests.api.repairing import PLANS, REPAIRS, Warehouse, day, hook, job, named, short, warehouse
from tests.project.trees import lib

pytestmark = pytest.mark.system


BY_WINDOW = {"behavior": {"retry": {"count": 0}}}
GIVES_UP = {"job": "load", "on_failure": "fail"}


def chain(query: str = "v1", *, load: str | None = None, **more: Any) -> list[dict[str, Any]]:
    return [
        job("load", query=load or query, **more),
        job("core", "load", query=query, **more),
        job("report", "core", query=query, **more),
    ]


async def late_report(house: Warehouse) -> Any:
    """The load has failed, two jobs wait for it, and all have been corrected."""
    await house.begin(*chain(load="broken"), ticks=3)
    return await house.apply(*chain("v2"))


# -- the three nights --------------------------------------------------------------------------------------------------


@in_loop
async def test_one_command_repairs_the_late_report_with_the_applied_jobs(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        applied = await late_report(house)
        waiting = [(await house.run(name))["id"] for name in ("core", "report")]
        assert any(all(run_id in note for run_id in waiting) for note in applied["notes"])
        plan = (await house.agent.ok("POST", PLANS, {"jobs": ["load"]}))["plan"]
        assert [(tick["action"], tick["changed"]) for tick in plan["ticks"]] == [
            ("run", True),
            *[("take_over", True)] * 2,
        ]
        done = await house.repair()
        assert (done["state"], done["counts"]) == ("success", {"success": 3})
        assert (house.written, await house.wrong()) == (["load 1 v2", "core 1 v2", "report 1 v2"], (0, 0))
        assert (await house.agent.ok("POST", REPAIRS))["repair"] is None


@in_loop
async def test_an_outage_of_30_jobs_is_repaired_once_although_two_operators_ask_at_once(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        names = [f"j{number:02}" for number in range(30)]
        house.down = {f"{name} 1" for name in names}
        await house.begin(*(job(name, days=2) for name in names), ticks=60)
        house.down.clear()
        assert len((await house.plan(match="IS DOWN"))[0]) == 30
        assert await house.plan(match="disk full") == ([], {})
        answers = await asyncio.gather(*(house.agent.ok("POST", REPAIRS, {}) for _ in range(2)))
        await house.rest()
        assert max(answer["plan"]["total"] for answer in answers) == 30  # the other plan may be as in the next test
        assert (sorted(house.written), await house.wrong()) == ([f"{name} 1 v1" for name in names], (0, 0))


@pytest.mark.parametrize("stale", [False, True])
@in_loop
async def test_a_repair_passes_the_ticks_that_another_has_run_since_its_plan(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, stale: bool
) -> None:
    async with warehouse(tmp_path) as house:
        await late_report(house)
        propose = house.agent.replica.propose

        async def overtaken(command: c.Command, *args: Any, **more: Any) -> Any:
            if isinstance(command, c.CreateRepair):
                monkeypatch.undo()
                await house.repair()
            return await propose(command, *args, **more)

        monkeypatch.setattr(house.agent.replica, "propose", overtaken)
        late = await house.repair(stale=stale)
        assert (late["state"], late["ticks"], late["passed"]) == ("success", 3, 3)
        assert (house.written, await house.wrong()) == (["load 1 v2", "core 1 v2", "report 1 v2"], (0, 0))


@in_loop
async def test_bad_data_of_one_day_is_replaced_in_all_ticks_that_have_read_it(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        week = job("week", "core", days=4, task={"window": {"size": "48h", "offset": "0", "truncate_to": "d"}})
        await house.begin(*chain(days=4)[:2], week, job("mail", "week", days=4), ticks=16)
        await house.act("load", "mark", 2, state="failed", reason="the file was cut off")
        ticks, left = await house.plan()
        assert (ticks, left["load 2"], left["week 3"]) == ([], "stale", "stale")
        await house.repair(stale=True, parallel=1, **{"except": ["mail"]})
        assert house.written == ["load 2 v1", "core 2 v1", "week 2 v1", "week 3 v1"]
        assert await house.wrong() == (0, 2)
        await house.repair(stale=True)
        assert (sorted(house.written[4:]), await house.wrong()) == (["mail 2 v1", "mail 3 v1"], (0, 0))


@pytest.mark.slow
@pytest.mark.no_cover
@in_loop
async def test_250_jobs_are_repaired_in_two_replays_in_the_order_of_their_dependencies(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"j249"}
        jobs = [job(f"j{n:03}", *([f"j{min(249, n + 50):03}"] if n < 249 else [])) for n in range(250)]
        await house.begin(*jobs, ticks=250)
        house.down.clear()
        done = await house.repair(parallel=50)
        assert (done["state"], len(done["replays"]), len(house.written)) == ("success", 2, 250)
        order = {int(line[1:4]): place for place, line in enumerate(house.written)}
        assert all(order[min(249, n + 50)] < order[n] for n in range(249))
        assert await house.wrong() == (0, 0)


# -- what is left out --------------------------------------------------------------------------------------------------


@in_loop
async def test_a_tick_older_than_a_success_needs_consent_and_its_waiting_run_does_not_start(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load 1"}
        await house.begin(*chain(days=2)[:2], job("report", "core"), ticks=5)
        house.down.clear()
        await house.apply(job("core", "load", days=2, **BY_WINDOW))
        assert await house.plan() == (["load 1"], {"core 1": "older", "report 1": "below"})
        await house.repair()
        await house.rest()
        assert (house.written, (await house.run("core"))["state"]) == (["load 1 v1"], "upstream_failed")
        await house.repair(older=True)
        assert (house.written[1:], await house.wrong()) == (["core 1 v1", "report 1 v1"], (0, 0))


@in_loop
async def test_the_command_of_a_problem_has_older_while_a_later_tick_writes(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down, house.slow = {"load 1"}, {"load 2"}
        await house.apply(job("load", days=2))
        rows = house.agent.replica.table.rows
        await house.agent.until(lambda: rows.finished and house.written)
        await house.apply(job("load", days=2, **BY_WINDOW))
        (problem,) = (await house.agent.ok("GET", "/api/v1/problems"))["problems"]
        assert problem["command"] == f"prime repair --problem {problem['id']} --older"
        assert await house.plan() == ([], {"load 1": "older"})


@in_loop
async def test_a_job_that_runs_after_a_repaired_one_gets_no_tick_older_than_its_success(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load 1"}
        follower = job("copy", schedule={"after": "load"}, **BY_WINDOW)
        await house.begin(job("load", days=2), follower, ticks=3)
        house.down.clear()
        assert await house.plan() == (["load 1"], {"copy 1": "older"})
        assert ((await house.repair())["state"], house.written) == ("success", ["load 1 v1"])
        await house.repair(older=True)
        assert (house.written[1:], await house.wrong()) == (["copy 1 v1"], (0, 0))


@in_loop
async def test_a_tick_that_an_unfinished_repair_withholds_is_left_to_it(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load 1", "report"}
        follower = job("copy", schedule={"after": "load"}, **BY_WINDOW)
        await house.begin(job("load", days=2), follower, job("report"), ticks=4)
        house.down, house.slow = set(), {"load"}
        await house.agent.ok("POST", REPAIRS, {"jobs": ["load"]})
        await house.agent.until(lambda: house.written == ["load 1 v1"])
        await house.apply(job("report", "copy"))
        assert await house.plan() == (["report 1"], {"load 1": "in_repair", "copy 1": "in_repair"})


@in_loop
async def test_a_job_that_runs_after_one_job_gets_no_run_for_the_tick_of_another_upstream(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load", "rates"}
        noon = {"start_date": "2024-01-01", "end_date": "2024-01-02", "interval": "0 12 * * *"}
        follower = job("copy", "rates", schedule={"after": "load"})
        await house.begin(job("load", days=2), job("rates", schedule=noon), follower, ticks=3)
        ticks = (await house.agent.ok("POST", PLANS, {}))["plan"]["ticks"]
        assert [tick["scheduled_at"] for tick in ticks if tick["job"] == "copy"] == [day(1), day(2)]


@in_loop
async def test_a_tick_below_a_catch_up_that_a_left_out_tick_holds_up_is_left_out(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        past = {"catch_up": True, "depends_on_past": True, "retry": {"count": 0}}
        await house.begin(
            job("load", days=3, query="broken", behavior=past), job("core", days=3, query="broken"), ticks=5
        )
        await house.apply(job("core", "load", days=3))
        ticks, left = await house.plan(**{"except": ["load"]})
        assert (ticks, left["core 3"]) == ([], "below")
        assert "core 3" in (await house.plan())[0]


@in_loop
async def test_a_success_that_a_repair_outdates_across_a_dismissed_tick_is_in_its_plan(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load 2"}
        past = {"catch_up": True, "depends_on_past": True, "retry": {"count": 0}}
        await house.begin(job("load", days=3, behavior=past), ticks=3)
        await house.act("load", "mark", 1, state="failed", reason="bad data")
        await house.agent.service.stale.catch_up()
        await house.act("load", "mark", 3, state="success")
        second = {"project": "p", "jobs": ["load"], "since": day(2), "until": day(2), "reason": "no source"}
        await house.agent.ok("POST", "/api/v1/problems/dismiss", second)
        assert await house.wrong() == (1, 0)
        assert await house.plan(stale=True) == (["load 1"], {"load 3": "below"})
        await house.repair(stale=True)
        assert await house.wrong() == (0, 1)


@in_loop
async def test_a_tick_that_needs_any_result_of_a_run_that_waits_in_vain_is_left_out(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        report = job("report", {"job": "core", "trigger_rule": "all_done"})
        await house.begin(*chain(load="broken")[:2], report, ticks=3)
        assert (await house.plan(**{"except": ["load"]}))[1]["report 1"] == "below"


@in_loop
async def test_of_a_job_that_needs_its_latest_tick_only_that_and_the_awaited_ones_run(tmp_path, monkeypatch):
    monkeypatch.setattr(terms, "rebuilds_by_default", lambda _job: False)  # as for a job that 0.30.0 stored
    async with warehouse(tmp_path) as house:
        house.down = {"load 1", "load 3", "load 4", "load 5"}
        await house.begin(job("load", days=5), job("core", "load", days=3), ticks=8)
        house.down.clear()
        await house.apply(job("load", days=5, task={"window": {"size": "0", "offset": "0"}}, **BY_WINDOW))
        assert await house.plan() == (["load 3", "load 5", "core 3"], {"load 4": "superseded", "core 1": "below"})
        assert await house.plan(ticks=[named("load", 1)]) == ([], {"load 1": "superseded", "core 1": "below"})
        await house.repair(parallel=1)
        assert house.written == ["load 3 v1", "load 5 v1", "core 3 v1"]


@in_loop
async def test_a_cancelled_tick_runs_only_if_it_is_named_and_running_work_is_left_alone(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await late_report(house)
        await house.act("core", "cancel")
        assert await house.plan() == (["load 1"], {"core 1": "named", "report 1": "below"})
        assert await house.plan(jobs=["report"]) == ([], {"report 1": "below"})
        house.slow = {"load"}
        retried = await house.agent.ok(
            "POST", f"/api/v1/runs/{(await house.run('load'))['id']}/retry", {"latest": True}
        )
        attempt = await house.agent.running(retried["run"]["id"])
        started = await house.agent.ok("POST", REPAIRS, {"ticks": [named("load", 1), named("core", 1)]})
        assert [(short(tick), tick["reason"]) for tick in started["plan"]["left_out"]] == [("load 1", "running")]
        assert (await house.plan())[1]["core 1"] == "in_repair"
        house.agent.engine.release(attempt)
        await house.rest()
        assert house.written == ["load 1 v2", "core 1 v2", "report 1 v2"]


@in_loop
async def test_a_successful_task_is_kept_unless_it_has_changed_and_then_needs_consent(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        hooks = [hook("get", "pre"), hook("check", "post", "broken")]
        await house.begin(job("ads", hooks=hooks), job("bids", hooks=hooks), ticks=2)
        fixed = [hooks[0], hook("check", "post", "v2")]
        await house.apply(job("ads", hooks=fixed), job("bids", query="v2", hooks=fixed))
        assert await house.plan() == (["ads 1"], {"bids 1": "stale"})
        await house.repair(stale=True, parallel=1)
        assert house.written == ["ads.check 1 v2", "bids.get 1 v1", "bids 1 v2", "bids.check 1 v2"]
        assert await house.wrong() == (0, 0)


@pytest.mark.parametrize("reader", ["task", "for_each", "hook"])
@in_loop
async def test_a_repair_keeps_no_instance_whose_missing_output_has_failed_the_run(tmp_path: Path, reader: str) -> None:
    value = "{{ .tasks.get.outputs.value }}"
    hooks = [hook("get", "pre"), hook("check", "post", value if reader == "hook" else "v1")]
    task = {"for_each": {"values": value}} if reader == "for_each" else None
    async with warehouse(tmp_path) as house:
        await house.begin(job("ads", query=value if reader == "task" else "v1", task=task, hooks=hooks), ticks=1)
        await house.agent.until(lambda: not house.agent.replica.table.rows.runs)
        assert await house.plan() == (([], {"ads 1": "stale"}) if reader == "hook" else (["ads 1"], {}))
        await house.repair(stale=True)
        assert house.written[0] == "ads.get 1 v1"


@pytest.mark.parametrize(("query", "keeps"), [("{{ .tasks.get.outputs.value }}", []), ("v1", ["get"])])
@in_loop
async def test_a_marked_hook_is_kept_unless_the_job_reads_its_outputs(tmp_path: Path, query: str, keeps: Any) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"ads"}
        await house.begin(job("ads", hooks=[hook("get", "pre"), hook("check", "post", query)]), ticks=1)
        await house.act("ads", "mark", state="success", reason="done by hand")
        await house.act("ads", "clear", task=True, downstream=True)
        (tick,) = (await house.agent.ok("POST", PLANS, {"stale": True}))["plan"]["ticks"]
        assert tick["keeps"] == keeps


@in_loop
async def test_a_repair_takes_the_applied_files_and_keeps_no_task_that_had_others(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        ads = job("ads", hooks=[hook("check", "post")], files=["lib"])
        house.files, house.down = {"a.py": "1"}, {"ads.check"}
        await house.begin(ads, ticks=1)
        assert await house.plan() == (["ads 1"], {})
        house.files, house.down = {"a.py": "2"}, set()
        await house.apply(ads)
        assert await house.plan() == ([], {"ads 1": "stale"})
        await house.repair(stale=True)
        assert house.written == ["ads 1 v1", "ads.check 1 v1"]
        rendered = await house.agent.ok("GET", f"/api/v1/runs/{(await house.run('ads'))['id']}/assets")
        assert [one["files"] for one in rendered["assets"]] == [lib(house.files)["files"]] * 2


@in_loop
async def test_only_the_failed_items_of_a_task_run_again_also_in_a_second_repair(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"ads.1", "ads.2"}
        await house.begin(job("ads", task={"for_each": {"values": ["de", "fr", "it"]}}), ticks=1)
        house.down = {"ads.2"}
        assert (await house.repair())["state"] == "failed"
        house.down.clear()
        assert (await house.repair())["state"] == "success"
        assert house.written == ["ads.1 1 v1", "ads.2 1 v1"]


@in_loop
async def test_no_item_is_kept_if_nothing_tells_when_its_input_changed_but_a_whole_task_is(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"ads.1", "bids.check"}
        ads = job("ads", "load", task={"for_each": {"values": ["de", "fr"]}})
        await house.begin(job("load"), ads, job("bids", "load", hooks=[hook("check", "post")]), ticks=3)
        await house.agent.until(lambda: not house.agent.replica.table.rows.runs)
        house.down.clear()
        assert await house.plan() == (["ads 1", "bids 1"], {})
        await house.agent.replica.history_settled()
        table = house.agent.replica.table
        table.forget_finished((await house.run("load"))["id"])
        assert await house.plan() == (["ads 1", "bids 1"], {}), "a forgotten success is older than its readers"
        table.rows.forgotten_index = table.rows.index
        assert await house.plan() == (["bids 1"], {"ads 1": "stale"})
        await house.repair(stale=True)
        assert sorted(house.written) == ["ads.0 1 v1", "ads.1 1 v1", "bids.check 1 v1"]
        assert await house.wrong() == (0, 0)


# -- requests ----------------------------------------------------------------------------------------------------------


@in_loop
async def test_a_request_selects_by_time_range_and_problem_and_bad_ones_are_refused(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        agent, house.down = house.agent, {"bids"}
        await house.begin(job("ads", days=3, query="broken"), job("bids", days=3), ticks=6)
        assert (await house.plan(jobs=["p/ads"], since=day(2), until=day(2)))[0] == ["ads 2"]
        assert (await house.plan(ranges=[{"project": "p", "job": "bids", "first": day(2), "last": day(9)}]))[0] == [
            "bids 2",
            "bids 3",
        ]
        problems = (await agent.ok("GET", "/api/v1/problems?job=bids"))["problems"]
        assert (await house.plan(problems=[problems[0]["id"]], namespace="n"))[0] == ["bids 1", "bids 2", "bids 3"]
        wrong: list[tuple[Any, str]] = [
            ({"jobs": ["none"]}, "unknown_job"),
            ({"except": ["none"]}, "unknown_job"),
            ({"project": "q"}, "unknown_project"),
            ({"namespace": "m"}, "unknown_namespace"),
            ({"since": day(2), "until": day(1)}, "invalid"),
            ({"ticks": [named("ads", 4)]}, "no_ticks"),
            ({"problems": ["00000000"]}, "unknown_problem"),
        ]
        assert [(await agent.refused("POST", REPAIRS, sent))[1] for sent, _code in wrong] == [code for _, code in wrong]
        first = await agent.ok("POST", REPAIRS, {"jobs": ["bids"]}, headers={"Idempotency-Key": "k"})
        await house.rest()
        again = await agent.ok("POST", REPAIRS, {"jobs": ["bids"]}, headers={"Idempotency-Key": "k"})
        assert (again["repair"]["id"], again["duplicate"]) == (first["repair"]["id"], True)


# -- retries -----------------------------------------------------------------------------------------------------------


@in_loop
async def test_the_ticks_that_a_run_has_held_up_follow_its_retry_with_the_applied_job(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        past = {"catch_up": True, "depends_on_past": True, "retry": {"count": 0}}
        await house.begin(job("load", days=2, query="broken", behavior=past), job("core", GIVES_UP, days=2), ticks=4)
        await house.apply(job("load", days=2, query="v2", behavior=past))
        await house.act("load", "retry", latest=True)
        assert (sorted(house.written), await house.wrong()) == (
            ["core 1 v1", "core 2 v1", "load 1 v2", "load 2 v2"],
            (0, 0),
        )


@in_loop
async def test_a_retry_with_downstream_runs_the_open_ticks_below_and_with_all_the_successful_ones(
    tmp_path: Path,
) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load"}
        await house.begin(job("load"), job("core", GIVES_UP), job("report", "core"), ticks=3)
        house.down.clear()
        await house.act("load", "retry", downstream=True)
        url = f"/api/v1/runs/{(await house.run('load'))['id']}/retry"
        assert await house.agent.refused("POST", url, {"downstream": True}) == (409, "nothing_to_retry")
        await house.act("load", "retry", downstream=True, only_failed=False)
        assert (house.written, await house.wrong()) == (["load 1 v1", "core 1 v1", "report 1 v1"] * 2, (0, 0))


@in_loop
async def test_a_run_from_before_a_rename_can_be_planned_retried_cleared_and_replaced(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        agent, house.down = house.agent, {"old"}
        await house.begin(job("old", days=3), job("core", {"job": "old", "on_failure": "fail"}, days=3), ticks=6)
        house.down.clear()
        urls = [f"/api/v1/runs/{(await house.run('old', number))['id']}" for number in (1, 2, 3)]
        await agent.ok("POST", "/api/v1/projects/p/jobs/old/rename", {"name": "new"})
        assert (await agent.ok("POST", f"{urls[0]}/plans", {"action": "retry"}))["runs"] == ["container"]
        await agent.ok("POST", f"{urls[0]}/retry", {"downstream": True})
        await agent.ok("POST", f"{urls[1]}/retry", {"latest": True})
        await agent.ok("POST", "/api/v1/projects/p/jobs/new/clear", {"start": day(3)})
        await house.rest()
        assert await agent.refused("POST", f"{urls[1]}/retry", {}) == (409, "run_replaced")
        assert (await agent.ok("POST", f"{urls[1]}/plans", {"action": "retry"}))["refused"]
        assert (await house.plan(), len(house.written)) == ((["core 3"], {}), 5)


@in_loop
async def test_retry_latest_of_a_repaired_tick_waits_for_the_dependencies_that_are_applied_now(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"new", "report"}
        await house.begin(job("old"), job("new"), job("report", "old"), ticks=3)
        await house.repair(project="p", jobs=["report"])
        await house.apply(job("report", "new"))
        house.down.clear()
        run = (await house.act("report", "retry", latest=True))["run"]
        assert ([gate["what"].partition(":")[0] for gate in run["gates"]], house.written) == (["p/new"], [])


async def forget_all(house: Warehouse) -> None:
    replica = house.agent.replica
    await replica.propose(c.SetLimits(replica.clock_ms(), Limits(finished_max=1)))
    await house.begin(job("other"), ticks=1)
    await house.agent.until(lambda: [row.job for row in replica.table.rows.finished.values()] == ["other"])


@in_loop
async def test_a_failed_run_stays_replaced_when_the_table_has_forgotten_its_repair(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(spared_runs, "SPARED_MAX", 0)
    async with warehouse(tmp_path) as house:
        await house.begin(job("load", query="broken"), ticks=1)
        failed = (await house.run("load"))["id"]
        await house.repair()
        both = {"runs": [failed, (await house.run("load"))["id"]]}
        await forget_all(house)
        assert await house.agent.refused("POST", "/api/v1/projects/p/jobs/load/retry", both) == (409, "run_replaced")
        await house.apply(job("load"))
        await house.repair()
        await house.act("other", "retry", only_failed=False)
        assert await house.agent.refused("POST", f"/api/v1/runs/{failed}/retry", {}) == (409, "run_replaced")
