"""Replays with what is downstream, over HTTP: which jobs and ticks these are, in a plan and in truth."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import pytest

from agent.service.replays import plans as replay_plans
from agent.service.replays import replays
from tests.api.harness import Prime, in_loop, job_yaml, prime
from tests.api.replays import PLANS, REPLAYS, ran

pytestmark = pytest.mark.system


DAILY = "0 2 * * *"


async def apply(agent: Prime, name: str, *upstream: str, cron: str = DAILY, size: str = "24h", **more: Any) -> None:
    """A job on the mock engine, of a project whose name may stand before its own, that depends on these."""
    project, name = name.split("/") if "/" in name else ("p", name)
    text = job_yaml(name, **more.pop("config", {})).replace("task:\n", f"task:\n  window: {{size: {size}}}\n")
    if cron:
        text += f"schedule: {{start_date: 2023-12-24, end_date: 2024-02-29, interval: '{cron}'}}\n"
    text += more.pop("text", "")
    text += "".join(["dependencies:\n", *(f"  - {{job: {one}}}\n" for one in upstream)]) if upstream else ""
    assert not more
    spec = {"path": f"{name}/job.yaml", "yaml": text}
    await agent.ok("POST", f"/api/v1/projects/{project}/namespaces/n/jobs", {"specs": [spec]})


def asked(start: str = "2024-01-01", end: str | None = "2024-01-03", **more: object) -> dict[str, Any]:
    return {"project": "p", "job": "orders", "start": start, "end": end, "downstream": True, **more}


async def planned(agent: Prime, sent: dict[str, Any]) -> tuple[Any, list[str]]:
    """A dry run, and what it would run, as `job day`."""
    plan = await agent.ok("POST", PLANS, sent)
    return plan, [f"{one['job']} {one['scheduled_at'][5:10]}" for one in plan["ticks"] if one["run"]]


@in_loop
async def test_all_that_depends_on_a_job_runs_for_the_ticks_that_it_bears_on_across_projects(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "orders")
        await apply(agent, "items", "orders")
        await apply(agent, "q/weekly", "p/items", cron="0 2 * * 0", size="168h")
        await apply(agent, "other")
        sent = asked(check_dependencies=False)
        plan, expected = await planned(agent, sent)
        days = ["01-01", "01-02", "01-03"]
        assert expected == [*(f"orders {day}" for day in days), *(f"items {day}" for day in days), "weekly 01-07"]
        assert (plan["total"], plan["refused"], plan["notes"]) == (7, None, [])
        done, order = await ran(agent, sent)
        assert order == [*(f"{job} {day}" for day in days for job in ("orders", "items")), "weekly 01-07"]
        assert (done["state"], done["ticks"], done["counts"]) == ("success", 7, {"success": 7})
        assert [(one["project"], one["job"], one["ticks"], one["counts"]) for one in done["jobs"]] == [
            ("p", "orders", 3, {"success": 3}),
            ("p", "items", 3, {"success": 3}),
            ("q", "weekly", 1, {"success": 1}),
        ]
        assert (done["jobs"][2]["start"], done["jobs"][2]["cursor"]) == ("2024-01-07T02:00:00Z",) * 2
        for query in ("project=q", "job=items", "project=q&job=weekly"):
            listed = (await agent.ok("GET", f"{REPLAYS}?{query}"))["replays"]
            assert [one["id"] for one in listed] == [done["id"]]
        assert (await agent.ok("GET", f"{REPLAYS}?project=q&job=items"))["replays"] == []
        of_one = await agent.ok("GET", f"/api/v1/runs?replay={done['id']}&project=p&job=items&limit=2")
        assert [run["job"] for run in of_one["runs"]] == ["items", "items"]
        assert of_one["next_cursor"]
        assert (await agent.ok("GET", f"/api/v1/runs?replay={done['id']}&job=other"))["runs"] == []
        assert (await agent.ok("GET", f"/api/v1/runs?replay={done['id']}&origin=manual"))["runs"] == []


@in_loop
async def test_it_does_what_its_plan_said_also_where_some_ticks_are_passed_by(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "orders")
        await apply(agent, "items", "orders", size="48h")
        await apply(agent, "sums", "items")
        await ran(agent, asked(end="2024-01-05", check_dependencies=False))
        for job, day in (("orders", "03"), ("sums", "01")):
            at = f"2024-01-{day}T02:00:00Z"
            await agent.ok("POST", f"/api/v1/projects/p/jobs/{job}/imported", {"scheduled_at": at, "state": "failed"})
        sent = asked(end="2024-01-05", reprocess="failed")
        plan, expected = await planned(agent, sent)
        assert expected == ["orders 01-03", "items 01-03", "items 01-04", "sums 01-01", "sums 01-03", "sums 01-04"]
        assert any("and what it depends on is run again" in one["why"] for one in plan["ticks"])
        done, order = await ran(agent, sent)
        assert sorted(order) == sorted(expected)
        assert (done["state"], done["made"], done["passed"]) == ("success", 6, 11)


@in_loop
async def test_a_plan_tells_what_would_be_waited_for_in_vain_and_what_is_left_out_p11(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "orders")
        await apply(agent, "rates")
        await apply(agent, "items", "orders", "rates")
        await apply(agent, "by-hand", "items", cron="")
        await apply(agent, "yearly", "items", cron="0 0 1 1 *")
        plan, expected = await planned(agent, asked())
        assert len(expected) == 6
        by_hand, yearly, items = plan["notes"]
        assert by_hand.startswith("by-hand will not be rerun")
        assert yearly.startswith("yearly will not be rerun")
        assert re.match(r"items .*\brates\b.* 3$", items)
        plan, _expected = await planned(agent, asked(check_dependencies=False))
        assert len(plan["notes"]) == 2
        await ran(agent, asked(job="rates", downstream=False))
        plan, _expected = await planned(agent, asked())
        assert len(plan["notes"]) == 2


@in_loop
async def test_it_is_accepted_whole_or_not_at_all(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "orders")
        await apply(agent, "items", "orders", config={"MOCK_DURATION_MS": "gate"})
        run = await agent.submit("items", {"scheduled_at": "2024-01-02T02:00:00Z"})
        assert await agent.refused("POST", REPLAYS, asked()) == (409, "run_in_range")
        plan, _expected = await planned(agent, asked())
        assert run["id"] in plan["refused"]
        await agent.ok("POST", f"/api/v1/runs/{run['id']}/cancel")
        await apply(agent, "needs", "items", text="params: {LEVEL: {type: integer}}\n")
        status, problem = await agent.call("POST", REPLAYS, asked())
        assert (status, problem["code"]) == (422, "params_invalid")
        assert problem["detail"].startswith("job p/needs: ")
        await apply(agent, "needs", "items")
        for module, name, value, expected in (
            (replay_plans, "JOBS_MAX", 2, (413, "too_large")),
            (replay_plans, "TICKS_MAX", 7, (422, "too_many_ticks")),
            (replay_plans, "STRETCHES_MAX", 0, (413, "too_large")),
            (replays, "JOBS_BYTES_MAX", 100, (413, "too_large")),
        ):
            with monkeypatch.context() as patched:
                patched.setattr(module, name, value)
                assert await agent.refused("POST", REPLAYS, asked()) == expected, name
        assert agent.replica.table.rows.replays == {}


@in_loop
async def test_a_job_with_two_ways_to_it_has_the_ticks_of_both(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "orders")
        await apply(agent, "weekly", "orders", cron="0 2 * * 0", size="168h")
        await apply(agent, "page", "orders", "weekly")
        _plan, expected = await planned(agent, asked("2024-01-02", None, check_dependencies=False))
        week = [f"page 01-{day:02}" for day in range(7, 14)]  # the days on which Sunday's is the latest
        assert expected == ["orders 01-02", "weekly 01-07", "page 01-02", *week]


@in_loop
async def test_a_plan_shows_as_much_as_it_may(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "orders")
        await apply(agent, "items", "orders")
        monkeypatch.setattr(replay_plans, "SHOWN_MAX", 4)
        plan, expected = await planned(agent, asked())
        assert (plan["total"], len(expected)) == (6, 4)
        monkeypatch.setattr(replay_plans, "AWAITED_MAX", 0)
        plan, expected = await planned(agent, asked())
        assert (plan["total"], len(expected)) == (6, 0)
