"""Jobs whose schedule or name has changed, over HTTP: their replays, windows and dependents keep the ticks they had."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from agent.leader.schedules.scheduler import Tick
from agent.runtable import commands as c
from agent.runtable.rows.tick_rows import TickState
from agent.util.timestamps import milliseconds, moment
from tests.api.harness import Prime, in_loop, job_yaml, prime
from tests.api.replays import PLANS, REPLAYS, ended, ran, runs
from tests.framework.times import time_at
from tests.runtable.builders import mentions

JOBS = "/api/v1/projects/p/jobs"


def every(cron: str, start_date: str = "2023-12-24", more: str = "") -> str:
    return f"start_date: {start_date}, interval: '{cron}', {more}"


async def apply(agent: Prime, name: str, schedule: str, *upstream: str, more: str = "") -> Any:
    """Apply an incremental job. Its task exits with the secret CODE."""
    if not agent.replica.table.rows.projects:
        await agent.ok("PUT", "/api/v1/projects/p", {})
        await exit_with(agent, 0)
    text = job_yaml(name, MOCK_EXIT_CODE="{{ .secret.CODE }}")
    text = text.replace("task:\n", "task:\n  window: {preset: incremental}\n") + more
    text += f"schedule: {{{schedule}}}\n" if schedule else ""
    text += "".join(["dependencies:\n", *(f"  - {{job: {one}}}\n" for one in upstream)]) if upstream else ""
    body = {"specs": [{"path": "job.yaml", "yaml": text}]}
    return await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", body)


async def exit_with(agent: Prime, code: int) -> None:
    await agent.ok("PUT", "/api/v1/projects/p/secrets/CODE", {"value": str(code)})


def asked(job: str, start: str = "2024-01-01", end: str | None = "2024-01-02", **more: object) -> dict[str, Any]:
    return {"project": "p", "job": job, "start": start, "end": end, **more}


def short(found: Any, key: str) -> str:
    return f"{time_at(found, key):%m-%d %H:%M}"


def window(found: Any) -> str:
    return f"{short(found['window'], 'start')} to {short(found['window'], 'end')}"


async def window_of(agent: Prime, run_id: str) -> str:
    """The window with which the task of a run was rendered."""
    assert (await agent.ended(run_id))["state"] == "success"
    return window((await agent.service.queries.assets(run_id, "container"))[0])


async def planned(agent: Prime, sent: dict[str, Any]) -> list[str]:
    """The windows of what a replay would run."""
    plan = await agent.ok("POST", PLANS, sent)
    return [f"{one['job']} {window(one)}" for one in plan["ticks"] if one["run"]]


OLD = ["orders 12-31 02:00 to 01-01 02:00", "orders 01-01 02:00 to 01-02 02:00"]


@in_loop
async def test_a_replay_runs_the_ticks_of_that_time_and_dependents_find_them(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "orders", every("0 2 * * *"))
        await apply(agent, "report", every("0 2 * * *"), "orders")
        await apply(agent, "orders", every("0 * * * *", "2024-06-01", "location: Asia/Jakarta"))
        await apply(agent, "report", "after: orders")
        assert await planned(agent, asked("orders", reverse=True)) == OLD[::-1]
        reports = ["report 12-31 02:00 to 01-01 02:00", "report 01-01 02:00 to 01-02 02:00"]
        assert await planned(agent, asked("orders", downstream=True)) == [*OLD, *reports]
        done, order = await ran(agent, asked("orders", downstream=True))
        assert (done["state"], order) == ("success", ["orders 01-01", "report 01-01", "orders 01-02", "report 01-02"])
        states = agent.replica.table.rows.records["p/orders"].states
        assert states.states == (TickState.NONE, TickState.SUCCESS)
        assert [f"{moment(end_ms):%m-%d %H:%M}" for end_ms in states.ends] == ["12-31 02:00", "01-02 02:00"]
        alone, _order = await ran(agent, asked("report"))
        assert alone["counts"] == {"success": 2}
        last = (await runs(agent, alone["id"]))[0]["id"]
        again = (await agent.ok("POST", f"/api/v1/runs/{last}/retry", {"latest": True, "only_failed": False}))["run"]
        assert f"report {await window_of(agent, again['id'])}" == reports[1]
        manual = await agent.ok("POST", f"{JOBS}/orders/runs", {"scheduled_at": "2024-01-02T02:00:00Z"})
        assert f"orders {await window_of(agent, manual['run']['id'])}" == OLD[1]


@in_loop
async def test_a_period_without_a_tick_of_that_time_gets_those_of_the_present_timetable(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "orders", every("0 2 * * *"))
        await apply(agent, "report", every("0 6 * * *"), "orders")
        await apply(agent, "orders", every("0 3 * * *"))
        sent = asked("orders", "2024-01-02T03:00:00Z", None, downstream=True, check_dependencies=False)
        assert await planned(agent, sent) == ["orders 01-01 03:00 to 01-02 03:00", "report 01-01 06:00 to 01-02 06:00"]
        assert len((await agent.ok("POST", PLANS, sent))["notes"]) == 1
        assert (await ran(agent, sent))[0]["counts"] == {"success": 2}
        states = agent.replica.table.rows.records["p/orders"].states
        assert (states.states[1], states.ends[1] - states.ends[0]) == (TickState.SUCCESS, 1)
        assert await agent.refused("POST", PLANS, asked("orders", "2024-01-02T04:00:00Z", None)) == (422, "no_ticks")


@in_loop
async def test_a_period_that_only_an_earlier_timetable_had_can_be_replayed(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "orders", every("0 2 * * *"))
        await apply(agent, "retired", every("0 6 * * *"), "orders")
        await apply(agent, "retired", "", "orders", more="params: {day: {type: string}}\n")
        for schedule in (every("0 2 * * *", more="end_date: 2023-12-28"), ""):
            await apply(agent, "orders", schedule)
            assert await planned(agent, asked("orders", downstream=True)) == OLD
            assert await agent.refused("POST", PLANS, asked("orders", "2023-12-23")) == (422, "before_start")
        assert (await ran(agent, asked("orders")))[0]["counts"] == {"success": 2}
        assert await agent.refused("POST", PLANS, asked("orders", "2024-01-02T03:00:00Z", None)) == (422, "no_schedule")


@in_loop
async def test_a_former_name_means_the_renamed_job_also_in_a_resumed_replay(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "first", every("0 2 * * *"))
        await apply(agent, "report", "after: first")
        await agent.ok("POST", f"{JOBS}/first/rename", {"name": "orders"})
        reports = [one.replace("orders", "report") for one in OLD]
        assert await planned(agent, asked("orders", downstream=True)) == [*OLD, *reports]
        pipeline = (await agent.ok("POST", f"{JOBS}/report/pipelines", {"scope": "upstream"}))["pipeline"]
        assert [(await agent.ended(one["id"]))["job"] for one in pipeline["runs"]] == ["orders", "report"]
        await apply(agent, "report", "after: orders")
        await exit_with(agent, 3)
        done, _order = await ran(agent, asked("orders", downstream=True))
        assert done["counts"] == {"failed": 2, "upstream_failed": 2}
        await exit_with(agent, 0)
        await agent.ok("POST", f"{JOBS}/orders/rename", {"name": "sales"})
        await apply(agent, "orders", every("0 1 * * *"))
        await agent.ok("POST", f"{REPLAYS}/{done['id']}/resume", {"failed": True})
        assert (await ended(agent, done["id"]))["counts"] == {"success": 4}


@in_loop
async def test_the_graph_and_the_warning_of_an_apply_know_a_former_name(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "first", every("0 2 * * *"))
        await agent.ok("POST", f"{JOBS}/first/rename", {"name": "orders"})
        (warning,) = (await apply(agent, "report", "after: first"))["warnings"]
        assert mentions(warning["message"], "p/first", "orders")
        for query in ("", "?job=orders", "?job=report"):
            graph = await agent.ok("GET", f"/api/v1/projects/p/graph{query}")
            assert [node["id"] for node in graph["nodes"]] == ["p/orders", "p/report"]
            assert [(edge["job"], edge["on"]) for edge in graph["edges"]] == [("p/report", "p/orders")]


@in_loop
async def test_a_former_name_closes_no_circle(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "first", every("0 2 * * *"))
        await apply(agent, "report", every("0 6 * * *"), "first")
        await agent.ok("POST", f"{JOBS}/first/rename", {"name": "orders"})
        await apply(agent, "orders", every("0 2 * * *"), "report")
        assert await planned(agent, asked("orders", downstream=True)) == OLD
        graph = await agent.ok("GET", "/api/v1/projects/p/graph")
        assert [node["id"] for node in graph["nodes"]] == ["p/first", "p/report", "p/orders"]


@in_loop
async def test_a_prepared_run_follows_a_change_of_the_job_that_it_runs_after(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "orders", every("0 2 * * *"))
        await apply(agent, "report", "after: orders")
        tick_ms = milliseconds(time_at({"at": "2024-01-02T02:00:00Z"}, "at"))
        tick, maker = Tick("p", "report", tick_ms, ""), agent.service.scheduled_runs
        (before,) = await maker.make([tick])
        await apply(agent, "orders", every("0 * * * *"))
        (run,) = await maker.make([tick])
        assert isinstance(before, c.SubmitRun)
        assert isinstance(run, c.SubmitRun)
        assert run.bundle != before.bundle
        assert [gate.ticks_ms for gate in run.gates] == [(tick_ms,)]
