"""Which runs a DAG's query without ids or dates sees, through the API for tasks."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from agent.plugins.programs.airflow import runs
from prime._dag_runs import Traits
from tests.api.harness import in_loop, prime
from tests.api.tasks import apply, running


@in_loop
async def test_an_old_unfinished_run_is_seen_behind_the_newest_ended_ones(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(runs, "SEARCHED_MAX", 2)
    async with prime(tmp_path) as agent:
        await apply(agent, "dag", api=True)
        task, loop = await running(agent, "dag"), asyncio.get_running_loop()
        for _ in range(4):
            run_id = (await agent.ok("POST", "/api/v1/projects/p/jobs/dag/runs", {}))["run"]["id"]
            await agent.ok("POST", f"/api/v1/runs/{run_id}/cancel", {})
            await agent.ended(run_id)
        await agent.replica.history_settled()  # `ended_since` leaves out only runs of the history

        class OfTask(runs.Runs):
            _project = "p"

            def request(self, path: str, body: object = None, key: str = "") -> Any:
                return asyncio.run_coroutine_threadsafe(task.ask(path), loop).result()[1]

        found = await asyncio.to_thread(
            OfTask("dag", Traits((2, 11), has_partition_ticks=False), {}).matching, "dag", None, None
        )
        assert [run.state for run in found] == ["failed", "failed", "running"]
        assert "last 2 finished runs" in capfd.readouterr().err
