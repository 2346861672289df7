"""Stale ticks and backfills in the views of the console: the states of jobs, the order of their runs, and Days."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from agent.days.board import overview
from agent.days.board.job_board import JobBoard
from agent.days.problems import problems
from tests.api.harness import Prime, in_loop, prime
from tests.api.repairing import REPAIRS, job, settle, warehouse

DAYS = "/api/v1/days?by=data&until=2024-01-03&days=3"
IDLE = {"needs_ticks": "all", "max_active_runs": 10, "retry": {"count": 0}}  # it does not catch up


async def row(agent: Prime, name: str) -> Any:
    return (await agent.ok("GET", f"/api/v1/jobs?job={name}"))["jobs"][0]


def days_of(runs: list[Any]) -> list[int]:
    return [int(run["data"]["label"][8:]) for run in runs]


def january(first: int, last: int) -> dict[str, str]:
    return {"from": f"2024-01-{first:02}", "to": f"2024-01-{last:02}"}


@in_loop
async def test_a_stale_job_is_stale_in_the_list_the_graph_and_the_overview(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        agent = house.agent
        await settle(house, job("load", days=2), job("sum", "load", days=2), ticks=4)
        await house.repair(project="p", jobs=["load"], backfill={**january(2, 2), "again": True})
        assert await house.wrong() == (0, 1)
        whole = await agent.ok("GET", "/api/v1/overview?consistent=true")
        assert (whole["counts"], whole["attention"]) == ({"success": 1, "stale": 1}, [])
        (stale,) = (await agent.ok("GET", "/api/v1/jobs?state=stale"))["jobs"]
        assert (stale["name"], stale["stale_ticks"], days_of([stale["first_lacking"]])) == ("sum", 1, [2])
        graph = await agent.ok("GET", "/api/v1/projects/p/graph")
        assert [node["state"] for node in graph["nodes"]] == ["success", "stale"]
        await house.repair(project="p", stale=True)
        assert await house.wrong() == (0, 0)
        assert (await agent.ok("GET", "/api/v1/overview?consistent=true"))["counts"] == {"success": 2}


@in_loop
async def test_backfilled_runs_are_listed_by_their_data_and_old_days_hide_no_later_ones(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        agent = house.agent
        await house.apply(job("load", days=24, behavior=IDLE))
        await agent.service.board.read()
        await house.repair(project="p", jobs=["load"], backfill=january(22, 24))
        await house.repair(project="p", jobs=["load"], backfill=january(1, 21))
        shown = await row(agent, "load")
        assert (shown["state"], days_of(shown["runs"])) == ("success", list(range(5, 25)))
        assert shown["median_seconds"] is not None
        grid = await agent.ok("GET", "/api/v1/projects/p/jobs/load/grid?replays=true")
        assert days_of(grid["runs"]) == list(range(1, 25))

        house.down.add("load")
        await agent.ended((await agent.submit("load", {"scheduled_at": "2023-12-02T12:00:00Z"}))["id"])
        shown = await row(agent, "load")
        assert (shown["state"], shown["runs"][0]["state"], len(shown["runs"])) == ("failed", "failed", 20)
        await agent.replica.history_settled()
        assert await agent.service.board.read() == await JobBoard(agent.service.context, agent.service.problems).read()


@in_loop
async def test_days_that_a_backfill_has_queued_after_a_cancelled_one_need_no_attention(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        agent, sent = house.agent, {"project": "p", "backfill": january(1, 3)}
        await house.apply(job("load", days=3, behavior=IDLE), job("daily", "load", days=3, behavior=IDLE))
        house.slow.add("load")
        first = (await agent.ok("POST", REPAIRS, sent))["repair"]
        await agent.until(lambda: len(house.written) == 3)
        await agent.ok("POST", f"/api/v1/replays/{first['id']}/cancel", {})
        await house.rest()
        second = (await agent.ok("POST", REPAIRS, {**sent, "parallel": 1}))["repair"]
        await agent.until(lambda: len(house.written) == 4)
        rows = (await agent.ok("GET", DAYS))["jobs"]
        assert {cell["state"] for each in rows for cell in each["cells"]} == {"running"}
        assert (await agent.ok("GET", "/api/v1/overview?consistent=true"))["attention"] == []
        assert (await row(agent, "load"))["state"] == "running"
        await agent.ok("POST", f"/api/v1/replays/{second['id']}/cancel", {})
        await house.rest()


@in_loop
async def test_days_has_each_job_after_its_upstream_jobs_on_all_pages(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        chain = job("a-report", "m-sum"), job("m-sum", "z-load"), job("z-load"), job("other")
        await house.apply(*({**each, "behavior": IDLE} for each in chain))

        async def names(query: str) -> tuple[list[str], str | None]:
            page = await house.agent.ok("GET", f"{DAYS}&{query}")
            return [each["job"] for each in page["jobs"]], page["next_cursor"]

        first, cursor = await names("limit=2")
        assert first == ["z-load", "m-sum"]
        assert await names(f"limit=2&cursor={cursor}") == (["a-report", "other"], None)
        assert await names("names=a-report,z-load,gone") == (["z-load", "a-report"], None)
        assert (await names("limit=1&cursor=p/gone"))[0] == ["z-load"]


@in_loop
async def test_a_report_that_is_used_again_says_so_in_meta(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(overview, "SHARE", float("inf"))
    monkeypatch.setattr(problems, "REUSE_TIME_FACTOR", float("inf"))
    monkeypatch.setattr(problems, "CHEAP_S", -1)
    async with prime(tmp_path) as agent:
        for number, path in enumerate(("/api/v1/overview", "/api/v1/problems")):
            await agent.ok("GET", path)
            await agent.apply(f"job{number}")
            assert (await agent.ok("GET", path))["meta"]["outdated"], path
            assert not (await agent.ok("GET", f"{path}?consistent=true"))["meta"]["outdated"], path
