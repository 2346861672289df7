"""Clears of all runs of a job in a period, over HTTP."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from agent.service.actions import period_clears
from tests.api.harness import Prime, in_loop, job_yaml, prime

DAYS = 'schedule: {start_date: "2023-12-31", interval: "0 2 * * *", location: Asia/Jakarta}\n'
CLEAR = "/api/v1/projects/p/jobs/chain/clear"


async def apply(agent: Prime, **config: str) -> None:
    specs = [{"path": "job.yaml", "yaml": job_yaml("chain", **config) + DAYS}]
    await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", {"specs": specs})


async def replay(agent: Prime, start: str, end: str) -> None:
    sent = {"project": "p", "job": "chain", "start": start, "end": end, "parallel": 9}
    made = (await agent.ok("POST", "/api/v1/replays", sent))["replay"]
    await agent.ok("GET", f"/api/v1/replays/{made['id']}/wait?timeout=30")


async def clear(agent: Prime, start: str, end: str | None = None, **more: object) -> list[Any]:
    return (await agent.ok("POST", CLEAR, {"start": start, "end": end, "older": True, **more}))["runs"]


@in_loop
async def test_the_runs_of_a_period_run_again_and_others_do_not(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, MOCK_EXIT_CODE="{{ .secret.CODE }}")
        await agent.ok("PUT", "/api/v1/projects/p/secrets/CODE", {"value": "1"})
        await replay(agent, "2024-01-01", "2024-01-03")
        await agent.ok("PUT", "/api/v1/projects/p/secrets/CODE", {"value": "0"})
        await replay(agent, "2024-01-04", "2024-01-04")
        manual = await agent.submit("chain", {"scheduled_at": "2024-01-02T19:00:00Z"})
        await agent.ended(manual["id"])
        at = "/api/v1/projects/p/jobs/chain/imported"
        await agent.ok("POST", at, {"scheduled_at": "2024-01-04T19:00:00Z", "state": "failed"})

        planned = await clear(agent, "2024-01-02", "2024-01-05", only_failed=True, dry_run=True)
        assert [(each["scheduled_at"], each["instances"], each["left"] is None) for each in planned] == [
            ("2024-01-01T19:00:00Z", ["container"], True),
            ("2024-01-02T19:00:00Z", ["container"], True),
            ("2024-01-03T19:00:00Z", [], False),
            ("2024-01-04T19:00:00Z", [], False),
        ]
        assert agent.replica.table.rows.runs == {}
        done = await clear(agent, "2024-01-02", "2024-01-05", only_failed=True, reason="new rates")
        assert done == planned
        for each in done[:2]:
            run = await agent.ended(each["run"])
            assert (run["state"], len(run["instances"][0]["attempts"])) == ("success", 2)
            assert run["audit"][-1]["what"] == "clear container: new rates"
        assert [each["state"] for each in await clear(agent, "2024-01-01", dry_run=True)] == ["failed"]
        assert len((await agent.ended(manual["id"]))["instances"][0]["attempts"]) == 1


@in_loop
async def test_a_period_without_runs_to_clear_is_refused_and_nothing_is_changed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent)
        await replay(agent, "2024-01-01", "2024-01-03")
        whole = {"start": "2024-01-01", "end": "2024-01-03"}
        for sent, refusal in (
            ({"start": "2023-01-01"}, (409, "nothing_to_clear")),
            ({**whole, "only_failed": True}, (409, "nothing_to_clear")),
            ({**whole, "instances": ["nobody"]}, (404, "unknown_instance")),
            ({"start": "2024-01-03", "end": "2024-01-01"}, (422, "invalid")),
            ({"start": "1 January"}, (400, "invalid")),
            ({"start": "2024-13-01"}, (422, "invalid")),
        ):
            assert await agent.refused("POST", CLEAR, sent) == refusal, sent
        assert await agent.refused("POST", CLEAR.replace("chain", "chian"), whole) == (404, "unknown_job")
        monkeypatch.setattr(period_clears, "RUNS_MAX", 2)
        assert await agent.refused("POST", CLEAR, whole) == (413, "too_large")
        assert agent.replica.table.rows.runs == {}


@in_loop
async def test_a_run_that_goes_on_is_left_and_a_deleted_job_does_not_matter(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, MOCK_DURATION_MS="{{ .secret.TIME }}")
        await agent.ok("PUT", "/api/v1/projects/p/secrets/TIME", {"value": "0"})
        await replay(agent, "2024-01-01", "2024-01-02")
        await agent.ok("DELETE", "/api/v1/projects/p/namespaces/n/jobs/chain")
        await agent.ok("PUT", "/api/v1/projects/p/secrets/TIME", {"value": "gate"})
        (first,) = await clear(agent, "2024-01-01T19:00:00Z")
        assert (first["state"], first["instances"]) == ("success", ["container"])
        found = await clear(agent, "2023-12-31", "2024-01-02", dry_run=True)
        assert [(each["run"] == first["run"], each["instances"]) for each in found] == [
            (False, ["container"]), (True, []),
        ]  # fmt: skip
        await agent.ok("POST", f"/api/v1/runs/{first['run']}/cancel")
        await agent.ended(first["run"])
