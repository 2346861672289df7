"""The time that an agent gives a manual run."""

from __future__ import annotations

import json

from tests.api.harness import in_loop, prime

JOBS = "/api/v1/projects/p/namespaces/n/jobs"
LAST_TICK = "2024-02-01T02:00:00Z"
ENDED = {"interval": "0 2 * * *", "start_date": "2024-01-01", "end_date": "2024-02-01"}


def spec(name, **keys):
    task = {"name": "container", "executor": "mock", "config": {"IMAGE": "none"}, "window": {"preset": "incremental"}}
    job = {"version": 3, "name": name, "owner": "me", "schedule": ENDED, "task": task, **keys}
    return {"path": f"{name}/job.yaml", "yaml": json.dumps(job)}


@in_loop
async def test_a_manual_run_of_an_incremental_job_is_for_its_latest_tick(tmp_path):
    async with prime(tmp_path) as agent:
        specs = [spec("load"), spec("follower", schedule={"after": "load"})]
        await agent.ok("POST", JOBS, {"specs": specs})

        async def time_of(name, **sent):
            return (await agent.submit(name, sent))["scheduled_at"][:19] + "Z"

        assert await time_of("load") == await time_of("follower") == LAST_TICK
        assert await time_of("load", scheduled_at="2024-01-10T12:00:00Z") == "2024-01-10T12:00:00Z"
        assert await time_of("load", window={"start": "2024-01-01T00:00:00Z", "end": LAST_TICK}) > LAST_TICK

        started = await agent.ok("POST", "/api/v1/projects/p/jobs/load/pipelines", {"scope": "downstream"})
        assert [run["scheduled_at"][:19] + "Z" for run in started["pipeline"]["runs"]] == [LAST_TICK] * 2
        from_file = await agent.ok("POST", "/api/v1/projects/p/namespaces/n/runs", {"spec": spec("draft")})
        assert from_file["run"]["scheduled_at"][:19] + "Z" == LAST_TICK
