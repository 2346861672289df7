"""A problem that spans projects and namespaces: a filter narrows its dismissal, and the command that repairs it."""

from __future__ import annotations

import json
import shlex
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from agent.cli.commands import repair
from agent.days.problems import scopes
from tests.api.harness import in_loop
from tests.api.incidents import problems
from tests.api.repairing import PLANS, REPAIRS, REPLAYS, Warehouse, job, warehouse

pytestmark = pytest.mark.system


DISMISS = "/api/v1/problems/dismiss"


@asynccontextmanager
async def outage(root: Path, *down: str) -> AsyncIterator[Warehouse]:
    """Two projects, of which `q/chart` reads `p/orders`."""
    places = {
        "p/namespaces/n": [job("orders"), job("items"), job("facts", "orders")],
        "p/namespaces/m": [job("rates")],
        "q/namespaces/n": [job("clicks")],
        "q/namespaces/bi": [job("chart", {"job": "p/orders", "type": "inter"})],
    }
    async with warehouse(root) as house:
        house.down = set(down)
        for place, jobs in places.items():
            specs = [{"path": f"{one['name']}/job.yaml", "yaml": json.dumps(one)} for one in jobs]
            await house.agent.ok("POST", f"/api/v1/projects/{place}/jobs", {"specs": specs})
        rows = house.agent.replica.table.rows
        await house.agent.until(lambda: len(rows.finished) == (4 if down else 6) == 6 - len(rows.runs))
        house.down.clear()
        house.written.clear()
        yield house


ROOTS = ("orders", "items", "rates", "clicks")


async def typed(house: Warehouse, command: str) -> set[str]:
    """Repair as a command says. Return the jobs that have run."""
    options = repair.repair.make_context("repair", shlex.split(command)[2:]).params
    sent = {name: options[name] for name in ("jobs", "project", "namespace", "since", "until", "stale")}
    sent |= {key: str(options[name]) for key, name in (("from", "first"), ("to", "last")) if options[name]}
    assert (await house.repair(**sent, problems=options["problem"]))["state"] == "success"
    return {line.split()[0] for line in house.written}


def names(entries: list[Any]) -> set[str]:
    return {entry["job"] for entry in entries}


@pytest.mark.parametrize(
    ("narrowed", "dismissed"),
    [
        ({"project": "q"}, {"clicks", "chart"}),
        ({"namespace": "n"}, {"orders", "items", "facts", "clicks"}),
        ({"project": "p", "namespace": "m"}, {"rates"}),
    ],
)
@in_loop
async def test_project_and_namespace_narrow_the_dismissal_of_a_problem(
    tmp_path: Path, narrowed: dict[str, str], dismissed: set[str]
) -> None:
    async with outage(tmp_path, *ROOTS) as house:
        (problem,) = (await problems(house.agent))["problems"]
        done = await house.agent.ok("POST", DISMISS, {"problems": [problem["id"]], "reason": "no data", **narrowed})
        assert names(done["dismissed"]) == dismissed
        assert (await problems(house.agent))["open_ticks"] == 6 - len(dismissed)


@in_loop
async def test_the_dismissal_of_a_problem_refuses_what_it_cannot_respect(tmp_path: Path) -> None:
    async with outage(tmp_path, *ROOTS) as house:
        (problem,) = (await problems(house.agent))["problems"]
        sent = {"problems": [problem["id"]], "reason": "no data"}
        for more in ({"jobs": ["orders"]}, {"since": problem["since"]}, {"stale": True}):
            assert await house.agent.refused("POST", DISMISS, sent | more) == (422, "invalid")
        for name in ("project", "namespace"):
            assert await house.agent.refused("POST", DISMISS, sent | {name: "typo"}) == (404, f"unknown_{name}")
        assert (await problems(house.agent))["open_ticks"] == 6


@in_loop
async def test_a_project_narrows_the_dismissal_of_stale_ticks(tmp_path: Path) -> None:
    async with outage(tmp_path) as house:
        await house.act("orders", "clear")
        (stale,) = (await problems(house.agent))["stale"]
        sent = {"problems": [stale["id"]], "project": "q", "stale": True, "reason": "the same rows"}
        assert names((await house.agent.ok("POST", DISMISS, sent))["dismissed"]) == {"chart"}
        assert names((await problems(house.agent))["stale"][0]["ticks"]) == {"facts"}


@pytest.mark.parametrize(
    ("query", "repaired"),
    [
        ("project=p", {"orders", "items", "rates", "facts", "chart"}),
        ("namespace=m", {"rates"}),
        ("job=items", {"items"}),
        ("project=q", {"clicks", "orders", "facts", "chart"}),
        ("namespace=bi", {"orders", "facts", "chart"}),
    ],
)
@in_loop
async def test_the_command_of_a_filtered_list_begins_at_the_roots_that_concern_its_jobs(
    tmp_path: Path, query: str, repaired: set[str]
) -> None:
    async with outage(tmp_path, *ROOTS) as house:
        (problem,) = (await problems(house.agent, query))["problems"]
        assert problem["narrowed"]
        assert problem["roots"][0]["job"] in repaired, "its log is the one to look at"
        assert await typed(house, problem["command"]) == repaired
        assert (await problems(house.agent, query))["open_ticks"] == 0


@pytest.mark.parametrize("name", ["facts", "chart"])
@in_loop
async def test_a_filtered_list_names_its_own_blocked_jobs_first(tmp_path: Path, name: str) -> None:
    async with outage(tmp_path, *ROOTS) as house:
        (problem,) = (await problems(house.agent, f"job={name}"))["problems"]
        assert (problem["blocks"][0]["job"], problem["blocked_jobs"]) == (name, 2)


@in_loop
async def test_a_plan_does_not_suggest_a_tick_that_only_waits_itself(tmp_path: Path) -> None:
    async with outage(tmp_path, *ROOTS) as house:
        await house.begin(job("report", "facts"), ticks=7)
        plans = [(await house.agent.ok("POST", PLANS, {"jobs": [f"p/{name}"]}))["plan"] for name in ("facts", "report")]
        assert "--include p/orders@" in plans[0]["left_out"][0]["why"]
        assert "`prime problems --job p/facts`" in plans[1]["left_out"][0]["why"]


@in_loop
async def test_a_filtered_list_shows_no_repair_of_other_jobs_with_the_same_cause(tmp_path: Path) -> None:
    async with outage(tmp_path, *ROOTS) as house:
        house.slow, sent = {"orders", "items"}, {"jobs": ["p/orders", "p/items"], "parallel": 1}
        repair_id = (await house.agent.ok("POST", "/api/v1/repairs", sent))["repair"]["id"]
        shown = [(await problems(house.agent, f"project=p&namespace={name}"))["problems"] for name in "nm"]
        assert [{one["replay"] for one in each} for each in shown] == [{repair_id}, {None}]


@in_loop
async def test_an_outage_is_one_problem_during_its_repair_and_keeps_its_id_for_a_second_command(tmp_path: Path) -> None:
    async with outage(tmp_path, *ROOTS) as house:
        (before,) = (await problems(house.agent))["problems"]
        house.slow, sent = set(ROOTS), {"problems": [before["id"]], "parallel": 1}
        repair_id = (await house.agent.ok("POST", REPAIRS, sent))["repair"]["id"]
        await house.agent.until(lambda: house.written)
        for query in ("", f"problem={before['id']}"):
            (during,) = (await problems(house.agent, query))["problems"]
            assert (during["kind"], during["root_ticks"], during["blocked_ticks"]) == ("repairing", 4, 2)
            assert (during["replay"], during["command"], during["output"]) == (repair_id, "", "")
        assert (await house.agent.ok("POST", REPAIRS, sent))["repair"] is None
        await house.agent.ok("POST", f"{REPLAYS}/{repair_id}/cancel", {})
        await house.rest()
        failed, cancelled = (await problems(house.agent))["problems"]
        assert (failed["id"], failed["root_ticks"], cancelled["kind"]) == (before["id"], 3, "cancelled")


@in_loop
async def test_the_rest_of_an_outage_is_shown_and_dismissed_without_the_ticks_of_a_repair(tmp_path: Path) -> None:
    async with outage(tmp_path, *ROOTS) as house:
        (before,) = (await problems(house.agent))["problems"]
        house.slow = set(ROOTS)
        await house.agent.ok("POST", REPAIRS, {"jobs": ["p/orders", "p/items"], "parallel": 1})
        (rest,) = (await problems(house.agent, f"problem={before['id']}"))["problems"]
        assert names(rest["roots"]) == {"rates", "clicks"}
        done = await house.agent.ok("POST", DISMISS, {"problems": [before["id"]], "reason": "not needed"})
        assert names(done["dismissed"]) == {"rates", "clicks"}


@in_loop
async def test_a_command_for_many_roots_outside_the_filter_names_their_place(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scopes, "JOBS_MAX", 0)
    async with outage(tmp_path, *ROOTS) as house:
        (problem,) = (await problems(house.agent, "job=chart"))["problems"]
        assert await typed(house, problem["command"]) == {"orders", "items", "facts", "chart"}


@in_loop
async def test_the_command_for_stale_ticks_has_those_of_the_filter_and_those_above_them(tmp_path: Path) -> None:
    async with outage(tmp_path) as house:
        await house.begin(job("report", "facts"), ticks=7)
        await house.agent.until(lambda: not house.agent.replica.table.rows.runs)
        await house.act("orders", "clear")
        house.written.clear()
        (root,), (chart,), (report,) = [
            (await problems(house.agent, query))["stale"] for query in ("job=orders", "project=q", "job=report")
        ]
        assert (root["command"], root["narrowed"]) == (f"prime repair --problem {root['id']} --stale", False)
        assert chart["command"] == f"prime repair --problem {root['id']} --project q --stale"
        assert "--day 2024-01-01" in report["command"]
        assert await typed(house, report["command"]) == {"facts", "report"}
