"""Jobs that depend on their past, over HTTP: replays, scheduled runs, and a retry that brings later runs back."""

from __future__ import annotations

from pathlib import Path

from tests.api.harness import Prime, in_loop, job_yaml, prime
from tests.api.periods import DAYS, PAST, SECONDS, asked, runs

RETRY = "/api/v1/runs/{}/retry"


async def apply(agent: Prime, schedule: str, more: str = PAST) -> None:
    """Apply a job whose task exits with the code in the secret CODE."""
    text = job_yaml("chain", MOCK_EXIT_CODE="{{ .secret.CODE }}") + schedule + more
    await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", {"specs": [{"path": "job.yaml", "yaml": text}]})


async def exit_with(agent: Prime, code: int) -> None:
    await agent.ok("PUT", "/api/v1/projects/p/secrets/CODE", {"value": str(code)})


@in_loop
async def test_a_retry_brings_back_the_later_runs_that_ended_only_because_of_the_failed_one(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await agent.ok("PUT", "/api/v1/projects/p", {})
        await exit_with(agent, 3)
        await apply(agent, DAYS)
        assert await agent.refused("POST", "/api/v1/replays", asked(reverse=True)) == (422, "invalid")
        made = (await agent.ok("POST", "/api/v1/replays", asked(parallel=3)))["replay"]
        assert made["parallel"] == 1
        await agent.ok("GET", f"/api/v1/replays/{made['id']}/wait?timeout=30")
        first, *later = await runs(agent)
        assert [one["state"] for one in (first, *later)] == ["failed", "upstream_failed", "upstream_failed"]
        dry = await agent.ok("POST", "/api/v1/replay-plans", asked(start="2024-01-02"))
        assert any(first["id"] in note for note in dry["notes"])
        await exit_with(agent, 0)
        done = await agent.ok("POST", RETRY.format(first["id"]))
        assert all(one["id"] in done["notes"][0] for one in later)
        assert [(await agent.ended(one["id"]))["state"] for one in later] == ["success", "success"]


@in_loop
async def test_scheduled_runs_wait_for_the_failed_one_and_follow_when_it_is_retried(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        agent.start("schedules")
        await agent.ok("PUT", "/api/v1/projects/p", {})
        await exit_with(agent, 3)
        await apply(agent, SECONDS)
        rows = agent.replica.table.rows
        await agent.until(lambda: rows.finished and sum(run.behind for run in rows.runs.values()) >= 2)
        await agent.ok("POST", "/api/v1/projects/p/schedules/disable", {"jobs": ["chain"], "reason": "enough"})
        first, *later = await runs(agent)
        assert [one["state"] for one in (first, *later)] == ["failed", *["queued"] * len(later)]
        explained = await agent.ok("GET", f"/api/v1/runs/{later[-1]['id']}/explain")
        assert f"run {first['id']} of" in explained["gates"][0]["why"]
        await exit_with(agent, 0)
        await agent.ok("POST", RETRY.format(first["id"]))
        assert {(await agent.ended(one["id"]))["state"] for one in later} == {"success"}
