"""Continuous jobs and `trigger.success`, from the apply to their runs."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from tests.api.harness import Prime, in_loop, job_yaml, prime

CONTINUOUS = "schedule: {interval: '@continuous'}"
JOBS = "/api/v1/projects/p/namespaces/n/jobs"


def specs(**jobs: str) -> dict[str, Any]:
    return {"specs": [{"path": f"{name}/job.yaml", "yaml": job_yaml(name) + keys} for name, keys in jobs.items()]}


async def ended_runs(agent: Prime, job: str, count: int) -> list[Any]:
    """Wait until a job has this many finished runs, and return them."""

    def run_ids() -> list[str]:
        return [run_id for run_id, row in agent.replica.table.rows.finished.items() if row.job == job]

    await agent.until(lambda: len(run_ids()) >= count)
    return [await agent.ended(run_id) for run_id in run_ids()]


@in_loop
async def test_a_continuous_job_runs_again_and_again_until_it_is_disabled(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await agent.ok("POST", JOBS, specs(poll=CONTINUOUS))
        runs = await ended_runs(agent, "poll", 2)
        assert {(run["origin"], run["state"]) for run in runs} == {("continuous", "success")}
        await agent.ok("POST", "/api/v1/projects/p/schedules/disable", {"jobs": ["poll"], "reason": "quiet"})
        assert agent.replica.table.rows.triggered["p/poll"].off is not None
        await agent.ok("POST", "/api/v1/projects/p/schedules/enable", {"jobs": ["poll"]})
        assert agent.replica.table.rows.triggered["p/poll"].off is None


@in_loop
async def test_either_upstream_job_starts_a_run(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await agent.ok("POST", JOBS, specs(early="", late="", report="trigger: {success: [early, late]}"))
        for count, job in enumerate(("late", "early"), start=1):
            upstream = await agent.submit(job)
            run = (await ended_runs(agent, "report", count))[-1]
            assert (run["origin"], run["requested_by"]) == ("event", f"success:{job}/{upstream['id']}")
