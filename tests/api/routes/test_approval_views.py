"""The wait for an approval, and its end without one, in the views that the service derives."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from tests.api.harness import Prime, in_loop
from tests.api.repairing import REPAIRS, job, warehouse

ASKING = "waiting for approval"


async def read(agent: Prime, path: str) -> Any:
    return await agent.ok("GET", f"/api/v1/{path}")


@in_loop
async def test_the_wait_has_one_name_and_a_rejection_has_its_advice(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        agent, table = house.agent, house.agent.replica.table
        await house.apply(job("report", task={"approval": {}}, writes=["shop.report"]), job("mail", "report"))
        await agent.until(lambda: table.asking and len(table.rows.runs) == 2)
        (run_id,), own = table.asking, "projects/p/jobs/report"

        assert [one["name"] for one in (await read(agent, "jobs?state=approval"))["jobs"]] == ["report"]
        assert (await read(agent, "overview"))["running"] == []
        (column,) = (await read(agent, f"{own}/grid"))["runs"]
        assert (column["state"], column["cells"]) == ("approval", ["approval", "pending"])
        for tick in (
            (await read(agent, f"{own}/ticks"))["past"][0],
            (await read(agent, f"{own}/record"))["ranges"][0],
            (await read(agent, "table?name=shop.report&project=p"))["ticks"][0],
            (await read(agent, "days?until=2024-01-02"))["jobs"][0]["cells"][-1],
        ):
            assert (tick["state"], tick["asking"]) == ("running", 1)
        below = await read(agent, f"runs/{(await house.run('mail'))['id']}/explain")
        (root,), (gate,) = below["outlook"]["roots"], below["gates"]
        assert (root["why"], ASKING in gate["why"], gate["awaited"][0]["asking"]) == (ASKING, True, True)
        for name, count in ("report", 1), ("mail", 0):
            found = await read(agent, f"problems?job={name}")
            assert (found["problems"], found["asking_runs"]) == ([], count)
        async with agent.client.get("/metrics") as response:
            lines = set((await response.text()).replace(".0\n", "\n").splitlines())
        assert {"prime_approvals_open 1", 'prime_instances{state="up_for_retry"} 0'} <= lines

        sent = {"options": ["Reject"], "reason": "too few rows"}
        await agent.ok("POST", f"/api/v1/runs/{run_id}/instances/approve-container/decision", sent)
        await agent.ended(run_id)
        (problem,) = (await read(agent, "problems?consistent=true"))["problems"]
        assert (problem["hook"], problem["output"], problem["blocked_jobs"]) == ("", "", 1)
        assert problem["why"].endswith("too few rows")
        assert f"dismiss --problem {problem['id']}" in problem["advice"][-1]

        repair = (await agent.ok("POST", REPAIRS, {"project": "p"}))["repair"]["id"]
        await agent.until(lambda: table.asking)
        replay = (await read(agent, f"replays/{repair}"))["replay"]
        assert (replay["asking"], replay["why"].startswith(ASKING)) == ([*table.asking], True)
        assert (await read(agent, f"replays/{repair}/days"))["jobs"][0]["cells"][0]["counts"] == {"approval": 1}
        (problem,) = (await read(agent, "problems?consistent=true"))["problems"]
        assert ASKING in problem["why"]
        assert f"prime run show {replay['asking'][0]}" in problem["advice"][-1]


@in_loop
async def test_a_schedule_that_catches_up_names_the_approval_that_holds_it_up(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        behavior = {"catch_up": True, "max_active_runs": 1}
        await house.apply(job("report", days=9, task={"approval": {}}, behavior=behavior))
        await house.agent.until(lambda: house.agent.replica.table.asking)
        assert ASKING in (await read(house.agent, "projects/p/jobs/report/ticks"))["schedule"]["message"]
