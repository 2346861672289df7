"""The jobs of Airflow's asset watchers. `tests/e2e/dags/test_watchers.py` runs a real trigger."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Any

import pytest

from agent.service.dags.publishers import APPLY_MS
from prime._dag_contract import publisher_job
from tests.api.dags import dag_files, publisher_files
from tests.api.harness import Prime, in_loop, prime
from tests.framework.waiting import async_until

pytestmark = pytest.mark.system

SHOP = "/api/v1/projects/shop"
DIGEST = "0123abcd"
PUBLISHER = publisher_job("orders", DIGEST)


async def put(agent: Prime, *files: dict[str, Any]) -> Any:
    return await agent.ok("POST", f"{SHOP}/namespaces/n/jobs", {"specs": files})


async def switch(agent: Prime, verb: str, job: str) -> None:
    reason = {"reason": "maintenance"} if verb == "disable" else {}
    await agent.ok("POST", f"{SHOP}/schedules/{verb}", {"jobs": [job], **reason})


def watcher(agent: Prime, publisher: str = PUBLISHER) -> Any:
    return agent.replica.table.rows.triggered.get(f"shop/{publisher}--watch")


@in_loop
async def test_a_publisher_outlives_its_dag_until_its_trigger_has_stopped(tmp_path: Path) -> None:
    ahead_ms = 0
    async with prime(tmp_path, clock_ms=lambda: time.time_ns() // 10**6 + ahead_ms) as agent:
        await put(agent, *publisher_files("orders", DIGEST), *dag_files("ship", publishers=[PUBLISHER]))
        await async_until(lambda: watcher(agent).run)
        run_id = watcher(agent).run
        attempt = await agent.running(run_id, "airflow")
        assert await agent.refused("DELETE", f"{SHOP}/namespaces/n/jobs/{PUBLISHER}") == (409, "stale")

        await agent.ok("DELETE", f"{SHOP}/namespaces/n/jobs/ship")
        await async_until(lambda: watcher(agent).off)
        agent.engine.release(attempt)
        await agent.ended(run_id)
        ahead_ms = APPLY_MS
        await put(agent, *dag_files("other"))
        await async_until(lambda: watcher(agent) is None)
        assert list(agent.replica.table.rows.jobs["shop"]) == ["other"]


@in_loop
async def test_a_changed_trigger_starts_only_after_the_old_one_has_stopped(tmp_path: Path) -> None:
    changed = publisher_job("orders", "4567abcd")
    async with prime(tmp_path) as agent:
        await put(agent, *publisher_files("orders", DIGEST), *dag_files("ship", publishers=[PUBLISHER]))
        await async_until(lambda: watcher(agent).run)
        attempt = await agent.running(watcher(agent).run, "airflow")

        applied = await put(agent, *publisher_files("orders", "4567abcd"), *dag_files("ship", publishers=[changed]))
        assert any(PUBLISHER in note and changed in note for note in applied["notes"])
        await async_until(lambda: watcher(agent).off)
        await agent.service.publishers._pass()
        assert watcher(agent, changed).off
        agent.engine.release(attempt)
        await async_until(lambda: watcher(agent, changed).run)


@in_loop
async def test_pausing_and_resuming_a_dag_leaves_a_watcher_that_a_user_disabled(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await put(agent, *publisher_files("orders", DIGEST), *dag_files("ship", publishers=[PUBLISHER]))
        await async_until(lambda: watcher(agent).off is None)
        await switch(agent, "disable", PUBLISHER)
        for verb in ("disable", "enable"):
            await switch(agent, verb, "ship")
            await agent.service.publishers._pass()
        assert watcher(agent).off.text == "maintenance"


@in_loop
async def test_a_trigger_that_another_namespace_runs_is_rejected(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await put(agent, *publisher_files("orders", DIGEST))
        renamed = publisher_files("sales", DIGEST)
        assert await agent.refused("POST", f"{SHOP}/namespaces/other/jobs", {"specs": renamed}) == (409, "exists")
        await put(agent, *renamed)
