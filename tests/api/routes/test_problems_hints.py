"""What refusals, notes and causes tell an operator who wants the data back."""

from __future__ import annotations

from pathlib import Path

from tests.api.harness import in_loop
from tests.api.repairing import day, job, settle, warehouse

RUNS = "/api/v1/runs"


@in_loop
async def test_the_refusals_of_other_ways_to_run_again_name_the_repair(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        agent = house.agent
        await settle(house, job("load"), job("slow"), ticks=2)
        done = (await house.run("load"))["id"]
        house.slow = {"slow"}
        going = (await agent.ok("POST", "/api/v1/projects/p/jobs/slow/runs", {}))["run"]["id"]
        replay = (await agent.ok("POST", "/api/v1/replays", {"project": "p", "job": "load", "start": day(1)}))["replay"]
        await agent.ok("GET", f"/api/v1/replays/{replay['id']}/wait")
        new = (await house.run("load"))["id"]
        for path, sent, code in (
            (f"{RUNS}/{done}/retry", {}, "run_replaced"),
            (f"{RUNS}/{new}/retry", {}, "nothing_to_retry"),
            (f"{RUNS}/{new}/retry", {"latest": True}, "nothing_to_retry"),
            (f"{RUNS}/{new}/clear", {"only_failed": True}, "nothing_to_clear"),
            (f"{RUNS}/{going}/retry", {}, "run_not_final"),
            ("/api/v1/projects/p/jobs/load/clear", {"start": day(1), "only_failed": True}, "nothing_to_clear"),
            (f"/api/v1/replays/{replay['id']}/resume", {}, "nothing_to_resume"),
        ):
            _status, refusal = await agent.call("POST", path, sent)
            assert (refusal["code"], "`prime repair" in refusal["detail"]) == (code, True)
