"""A project of `prime test` has no doubtful days and no automatic repairs."""

from __future__ import annotations

import json
from pathlib import Path

from tests.api.backfilling import ALL, daily
from tests.api.harness import in_loop, prime
from tests.api.repairing import day


@in_loop
async def test_an_empty_day_of_a_test_is_neither_doubtful_nor_loaded_again(tmp_path: Path) -> None:
    async with prime(tmp_path, tests=True) as agent:
        test = await agent.ok("POST", "/api/v1/tests", {"project": "shop"})
        project = f"/api/v1/projects/{test['project']}"
        load = daily("load", writes=["shop.orders"], behavior=ALL | {"lookback": "7d"})
        specs = [{"path": "load/job.yaml", "yaml": json.dumps(load)}]
        await agent.ok("POST", f"{project}/namespaces/n/jobs", {"specs": specs})
        for number, rows in ((1, 1000), (8, 0)):
            sent = {"scheduled_at": day(number), "given": {"load/container": [{"outputs": {"rows": rows}}]}}
            accepted = await agent.ok("POST", f"{project}/jobs/load/runs", sent)
            assert (await agent.ended(accepted["run"]["id"]))["state"] == "success"

        await agent.service.doubts.look()
        await agent.service.automatic_repairs.look()
        found = await agent.ok("GET", "/api/v1/problems?consistent=true")
        assert (found["doubtful_tick_count"], found["stale_ticks"]) == (0, 0)
        assert not agent.replica.table.rows.replays
