"""A problem that spans projects and namespaces: a filter narrows its dismissal, and the command that repairs it."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.api.harness import in_loop
from tests.api.incidents import problems
from tests.api.repairing import Warehouse, job, warehouse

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
