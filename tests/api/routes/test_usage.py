"""An attempt's usage, from its executor to the API."""

from dataclasses import asdict, replace

from agent.service.jobs import recent_usage
from executors.base import Usage
from tests.api.harness import in_loop, prime

JOB = "/api/v1/projects/p/jobs/hello"


async def run_with(agent, usage):
    """Run the job with an engine that measures this usage, and return its attempt as the API shows it."""
    run_id = (await agent.submit())["id"]
    name = await agent.running(run_id)
    agent.engine.release(name)
    ended = agent.engine.attempts[name]
    ended.outcome = replace(ended.outcome, usage=usage)
    await agent.ended(run_id)
    return (await agent.ok("GET", f"/api/v1/runs/{run_id}"))["run"]["instances"][0]["attempts"][0]


@in_loop
async def test_a_job_has_the_highest_known_peak_of_its_recent_runs(tmp_path, monkeypatch):
    monkeypatch.setattr(recent_usage, "RUNS", 3)
    async with prime(tmp_path) as agent:
        await agent.apply(MOCK_DURATION_MS="gate")
        peaks = []
        for usage in (
            None,
            Usage(5, "kernel", 900, "sampled"),
            Usage(7, "kernel", 400, "kernel"),
            Usage(1, "kernel"),
            None,
        ):
            assert (await run_with(agent, usage))["usage"] == (usage and asdict(usage))
            await agent.replica.history_settled()
            peaks.append((await agent.ok("GET", JOB))["peak_memory_bytes"])
        assert peaks == [None, 900, 900, 900, 400]
