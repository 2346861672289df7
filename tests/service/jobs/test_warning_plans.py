"""The request that returns a plan's warnings."""

from tests.api.harness import in_loop, job_yaml, prime

PLAN = "/api/v1/projects/p/namespaces/n/plan"
JOBS = "/api/v1/projects/p/namespaces/n/jobs"
WARNINGS = "/api/v1/projects/p/warnings/plan"


def specs(name, keys):
    return {"specs": [{"path": f"{name}/job.yaml", "yaml": job_yaml(name, keys)}]}


async def previews(agent, sent):
    return {"previews": [job["preview"] for job in (await agent.ok("POST", PLAN, sent))["jobs"]]}


@in_loop
async def test_planning_an_edit_leaves_the_run_table_untouched(tmp_path):
    async with prime(tmp_path) as agent:
        await agent.ok("POST", JOBS, specs("load", 'schedule: {start_date: "2099-01-01", interval: "@daily"}\n'))
        edit = specs("load", "revision: 2\nschedule: {after: nowhere}\n")
        before = agent.replica.table.dump()
        planned = await agent.ok("POST", WARNINGS, await previews(agent, edit))
        assert agent.replica.table.dump() == before
        assert "schedule.after" in [warning["key"] for warning in planned["warnings"]]
        assert planned["warnings"] == (await agent.ok("POST", JOBS, edit))["warnings"]


@in_loop
async def test_a_damaged_preview_and_a_cycle_are_rejected(tmp_path):
    async with prime(tmp_path) as agent:
        assert await agent.refused("POST", WARNINGS, {"previews": ["AAAA"]}) == (422, "invalid")
        await agent.ok("POST", JOBS, specs("first", "dependencies: [{job: second}]\n"))
        cycle = await previews(agent, specs("second", "dependencies: [{job: first}]\n"))
        assert await agent.refused("POST", WARNINGS, cycle) == (422, "spec_invalid")
