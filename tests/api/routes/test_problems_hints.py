"""What refusals, notes and causes tell an operator who wants the data back."""

from __future__ import annotations

from pathlib import Path

import pytest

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


@pytest.mark.parametrize("sent", [{}, {"downstream": True}])
@in_loop
async def test_a_retry_names_latest_only_if_the_applied_job_differs(tmp_path: Path, sent: dict[str, bool]) -> None:
    async with warehouse(tmp_path) as house:
        await settle(house, job("load", query="broken"), ticks=1)
        await house.apply(job("load", query="broken"))
        assert (await house.act("load", "retry", 1, **sent))["notes"] == []
        await house.apply(job("load"))
        for action, body in (("retry", sent), ("clear", {})):
            (note,) = (await house.act("load", action, 1, **body))["notes"]
            assert "--latest" in note
        assert (await house.act("load", "retry", latest=True))["notes"] == []


@pytest.mark.parametrize("on_failure", ["wait", "fail"])
@pytest.mark.parametrize("latest", [False, True])
@in_loop
async def test_a_retry_below_a_failed_tick_names_its_repair(tmp_path: Path, on_failure: str, *, latest: bool) -> None:
    async with warehouse(tmp_path) as house:
        below = job("report", {"job": "facts", "on_failure": on_failure})
        await house.begin(
            job("load", query="broken"), job("facts", {"job": "load", "on_failure": "fail"}), below, ticks=3
        )
        rows = house.agent.replica.table.rows
        await house.agent.until(lambda: len(rows.finished) == (2 if on_failure == "wait" else 3))
        if on_failure == "wait":
            await house.act("report", "cancel")
        (note,) = (await house.act("report", "retry", latest=latest))["notes"]
        assert "`prime repair p/load`" in note
