"""Which runs of a DAG start its `DAG--deadline` job. `tests/e2e/dags/test_rounds.py` calls the callbacks."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Any

import pytest

from prime._dag_contract import QUEUED_AT
from tests.api.dags import PAST, dag_files
from tests.api.harness import Prime, in_loop, prime
from tests.framework.waiting import async_until

pytestmark = pytest.mark.system

SHOP = "/api/v1/projects/shop"
HOUR = {"position": 0, "reference": QUEUED_AT, "interval_s": 3600}
OF_DATE = {"position": 1, "reference": "DagRunLogicalDateDeadline", "interval_s": 0}
HANGS, FAILS = {"MOCK_DURATION_MS": "gate"}, {"MOCK_EXIT_CODE": "98"}


async def put(agent: Prime, name: str, config: dict[str, str], **facts: Any) -> None:
    await agent.ok("POST", f"{SHOP}/namespaces/n/jobs", {"specs": dag_files(name, config=config, **facts)})


async def start(agent: Prime, name: str, run_id: str) -> str:
    return (await agent.ok("POST", f"{SHOP}/jobs/{name}/runs", {"params": {"run_id": run_id}}))["run"]["id"]


async def missed(agent: Prime, count: int) -> list[tuple[str, int]]:
    """Wait for some deadline runs, and return the Airflow run ID and the position that each is about."""
    requests = agent.replica.table.rows.requests

    def started() -> list[str]:
        return [request.run_id for key, request in requests.items() if key.startswith("deadline:")]

    await async_until(lambda: len(started()) >= count)
    params = [(await agent.ok("GET", f"/api/v1/runs/{run_id}"))["params"]["deadline"] for run_id in started()]
    return sorted((one["run_id"], one["position"]) for one in params)


@in_loop
async def test_p2_each_run_that_has_not_succeeded_in_time_misses_its_deadline_once(tmp_path: Path) -> None:
    ahead_ms = 0
    async with prime(tmp_path, clock_ms=lambda: time.time_ns() // 10**6 + ahead_ms) as agent:
        await put(agent, "broken", FAILS)
        await agent.ended(await start(agent, "broken", "before_the_key"))
        await put(agent, "broken", FAILS, deadlines=[HOUR])
        await put(agent, "quick", {}, deadlines=[HOUR])
        await put(agent, "slow", HANGS, deadlines=[HOUR], max_active_runs=1)
        await agent.ended(in_time := await start(agent, "quick", "in_time"))
        await start(agent, "slow", "running")
        await start(agent, "slow", "queued")
        await agent.ended(await start(agent, "broken", "failed"))
        assert await missed(agent, 1) == [("failed", 0)]  # that job waits for the deadline itself

        ahead_ms = 3_601_000
        await agent.ok("POST", f"/api/v1/runs/{in_time}/clear", {"instances": ["load"]})
        await agent.ended(in_time)
        agent.start("DAG deadlines")  # like a new leader, it remembers nothing
        assert await missed(agent, 3) == [("failed", 0), ("queued", 0), ("running", 0)]
        assert "broken--deadline" not in str(await agent.ok("GET", "/airflow/shop/api/v2/dags"))


@in_loop
async def test_a_backfill_does_not_miss_the_deadlines_of_past_dates(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await put(agent, "daily", FAILS, deadlines=[HOUR, OF_DATE], schedule=PAST)
        await agent.ok(
            "POST", "/api/v1/replays", {"project": "shop", "job": "daily", "start": "2024-01-02", "end": "2024-01-02"}
        )
        assert await missed(agent, 1) == [("scheduled__2024-01-02T02:00:00+00:00", 0)]
