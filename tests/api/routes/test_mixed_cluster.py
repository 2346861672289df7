"""What an agent refuses while the cluster still has agents of an earlier release."""

from pathlib import Path

from agent.runtable import levels
from tests.api.harness import in_loop, job_yaml, prime

JOBS = "/api/v1/projects/p/namespaces/n/jobs"
QUOTED = '{{ sqlQuote "it" }}'
REFUSED = (409, "feature_level")


@in_loop
async def test_a_job_that_the_previous_release_cannot_render_waits_for_the_last_upgrade(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await agent.apply()
        sent = {"specs": [{"path": "new/job.yaml", "yaml": job_yaml("new", QUERY=QUOTED)}]}
        agent.replica.table.rows.level = levels.PREVIOUS
        assert await agent.refused("POST", JOBS, sent) == REFUSED
        run = {"config": {"QUERY": QUOTED}}
        assert await agent.refused("POST", "/api/v1/projects/p/jobs/hello/runs", run) == REFUSED
        for param in ("{choices: [a]}", "{type: date}", "{type: json}"):
            spec = {"path": "new/job.yaml", "yaml": job_yaml("new", f"params: {{x: {param}}}\n")}
            assert await agent.refused("POST", JOBS, {"specs": [spec]}) == REFUSED
        for text in (
            job_yaml("new", "dependencies: [{job: hello}]\ninputs: [hello]\n"),
            job_yaml("new", "trigger: {webhook: {secret: HOOK}}\n"),
            job_yaml("new", "revision: 2\n"),
            job_yaml("new", "revision_since: 2024-01-01\n"),
            job_yaml("new", PRIME_CALL="x"),
            job_yaml("new", ALL='{{ withPrefix "A" .proj }}'),
            job_yaml("new", "api: true\n"),
            "{version: 3, name: new, owner: me, task: {name: dbt, config: {MODELS: 'true'}}}",
            job_yaml("new", "writes: [raw.orders]\n"),
            job_yaml("new", "schedule: {start_date: 2024-01-01T06:20}\n"),
            job_yaml("new", "metadata: {kubernetes: {large_outputs: true}}\n"),
        ):
            assert await agent.refused("POST", JOBS, {"specs": [{"path": "new/job.yaml", "yaml": text}]}) == REFUSED
        told = job_yaml("new", "behavior: {notify: [{on: problem, channels: ['slack://#data']}]}\n")
        assert await agent.refused("POST", JOBS, {"specs": [{"path": "new/job.yaml", "yaml": told}]}) == REFUSED
        await agent.apply("plain")
        agent.replica.table.rows.level = levels.NEWEST
        await agent.ok("POST", JOBS, sent)


@in_loop
async def test_beside_an_agent_before_the_previous_release_no_job_is_applied_and_no_run_accepted(
    tmp_path: Path,
) -> None:
    async with prime(tmp_path) as agent:
        await agent.apply()
        agent.replica.table.rows.level = 3
        sent = {"specs": [{"path": "new/job.yaml", "yaml": job_yaml("new")}]}
        assert await agent.refused("POST", JOBS, sent) == REFUSED
        assert await agent.refused("POST", "/api/v1/projects/p/jobs/hello/runs", {}) == REFUSED
        assert list(agent.replica.table.rows.jobs["p"]) == ["hello"]
