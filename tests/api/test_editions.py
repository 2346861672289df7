"""The rules of an edition that an agent applies to requests."""

from __future__ import annotations

import json

from tests.api.harness import in_loop, prime

JOBS = "/api/v1/projects/p/namespaces/n/jobs"
LAST_TICK = "2024-02-01T02:00:00Z"
ENDED = {"interval": "0 2 * * *", "start_date": "2024-01-01", "end_date": "2024-02-01"}


def spec(name, edition, **keys):
    task = {"name": "container", "executor": "mock", "config": {"IMAGE": "none"}, "window": {"preset": "incremental"}}
    job = {"version": 3, "name": name, "owner": "me", "edition": edition, "schedule": ENDED, "task": task, **keys}
    return {"path": f"{name}/job.yaml", "yaml": json.dumps(job)}


@in_loop
async def test_a_manual_run_of_an_incremental_job_is_for_its_latest_tick(tmp_path):
    async with prime(tmp_path) as agent:
        specs = [spec("old", "none"), spec("new", 2027), spec("follower", 2027, schedule={"after": "new"})]
        await agent.ok("POST", JOBS, {"specs": specs})

        async def time_of(name, **sent):
            return (await agent.submit(name, sent))["scheduled_at"][:19] + "Z"

        assert await time_of("new") == await time_of("follower") == LAST_TICK
        assert await time_of("old") > LAST_TICK
        assert await time_of("new", scheduled_at="2024-01-10T12:00:00Z") == "2024-01-10T12:00:00Z"
        assert await time_of("new", window={"start": "2024-01-01T00:00:00Z", "end": LAST_TICK}) > LAST_TICK

        started = await agent.ok("POST", "/api/v1/projects/p/jobs/new/pipelines", {"scope": "downstream"})
        assert [run["scheduled_at"][:19] + "Z" for run in started["pipeline"]["runs"]] == [LAST_TICK] * 2
        from_file = await agent.ok("POST", "/api/v1/projects/p/namespaces/n/runs", {"spec": spec("draft", 2027)})
        assert from_file["run"]["scheduled_at"][:19] + "Z" == LAST_TICK


@in_loop
async def test_a_plan_names_the_rules_that_a_job_gains(tmp_path):
    async with prime(tmp_path) as agent:
        await agent.ok("POST", JOBS, {"specs": [spec("moved", "none"), spec("kept", 2027)]})
        specs = [spec(name, 2027, description="edited") for name in ("moved", "kept", "added")]
        planned = await agent.ok("POST", "/api/v1/projects/p/namespaces/n/plan", {"specs": specs})
        assert [[(rule["name"], rule["applies"]) for rule in job["rules"]] for job in planned["jobs"]] == [
            [("frees_variable_names", True), ("manual_run_at_latest_tick", True)],
            [],
            [],
        ]


@in_loop
async def test_the_edition_is_the_only_change_of_a_job_without_a_window(tmp_path):
    async with prime(tmp_path) as agent:
        task = {"name": "container", "executor": "mock", "config": {"IMAGE": "none"}}
        await agent.ok("POST", JOBS, {"specs": [spec("moved", "none", task=task)]})
        sent = {"specs": [spec("moved", 2027, task=task)]}
        (planned,) = (await agent.ok("POST", "/api/v1/projects/p/namespaces/n/plan", sent))["jobs"]
        assert planned["changes"] == [{"what": "edition", "before": None, "after": 2027}]
