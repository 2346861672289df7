"""What a cluster rejects while its local tasks are not isolated from their agent, or from each other (P8)."""

from __future__ import annotations

from pathlib import Path

from msgspec.structs import replace

from agent.runtable import commands as c
from agent.util.user_labels import EXPOSED_KEYS
from tests.api.harness import AGENT, Prime, in_loop, job_yaml, prime
from tests.api.tokens import TOKENS, bearer, make, wanted

PROJECT, ACCESS = "/api/v1/projects/p", "/api/v1/access/file"
POLICY = {"yaml": 'namespaces: {"*": {executors: [mock]}}'}
EXPOSED, POLICY_NEEDED = (403, "keys_exposed"), (409, "policy_needed")


async def register(agent: Prime, **fields: object) -> None:
    row = agent.replica.table.rows.agents[AGENT]
    await agent.replica.propose(c.AgentUp(agent.replica.clock_ms(), replace(row, **fields), epoch=row.epoch))


async def as_admin(agent: Prime) -> dict[str, str]:
    admin = bearer(await make(agent, "boss", "admin"))
    agent.client.session.headers.update(admin)
    return admin


@in_loop
async def test_p8_only_admins_change_code_or_secrets_while_tasks_can_read_the_keys(tmp_path: Path) -> None:
    async with prime(tmp_path, access=wanted()) as agent:
        user = bearer(await make(agent, "ci", "user"))
        await as_admin(agent)
        await agent.apply()
        changes = [
            ("POST", f"{PROJECT}/namespaces/n/jobs", {"specs": [{"path": "job.yaml", "yaml": job_yaml("other")}]}),
            ("PUT", f"{PROJECT}/secrets/KEY", {"value": "a long secret"}),
            ("POST", f"{PROJECT}/jobs/hello/runs", {"config": {"MOCK_DURATION_MS": "1"}}),
        ]
        await register(agent, labels={EXPOSED_KEYS: "yes"})
        for change in changes:
            assert await agent.refused(*change, headers=user) == EXPOSED
            await agent.ok(*change)
        await agent.ok("POST", f"{PROJECT}/jobs/hello/runs", {}, headers=user)

        report = await agent.ok("GET", "/api/v1/problems?consistent=true")
        assert [(one["kind"], one["fails_check"]) for one in report["findings"]] == [("exposed_keys", True)]
        assert AGENT in report["exposed_keys"]
        assert (await agent.ok("GET", "/api/v1/problems?project=p&job=hello"))["findings"] == []

        await agent.ok("PUT", ACCESS, POLICY)
        await agent.ok(*changes[1], headers=user)
        await agent.ok("DELETE", ACCESS)
        await register(agent, labels={})
        for change in changes:
            await agent.ok(*change, headers=user)


@in_loop
async def test_p8_a_second_team_needs_a_policy_if_tasks_are_local(tmp_path: Path) -> None:
    async with prime(tmp_path, access=wanted()) as agent:
        await as_admin(agent)
        await register(agent, executors=("mock", "process"))
        allowed = (["user@shop"], ["user@shop", "viewer@*"], ["user@*"], ["operator@ads"], ["user@*", "user@ads"])
        for number, grants in enumerate(allowed):
            await agent.ok("POST", TOKENS, {"name": f"t{number}", "grants": grants})
        ads = {"name": "ads", "grants": ["user@ads"]}
        assert await agent.refused("POST", TOKENS, ads) == POLICY_NEEDED
        issuers = 'issuers: {ci: {url: "https://ci.example.com", audience: prime}}\n'
        sign_on = {"yaml": issuers + "bindings: [{issuer: ci, claims: {sub: ads}, grants: [user@ads]}]"}
        assert await agent.refused("PUT", ACCESS, sign_on) == POLICY_NEEDED

        await agent.ok("PUT", ACCESS, POLICY)
        await agent.ok("POST", TOKENS, ads)
        await agent.ok("DELETE", ACCESS)
        await agent.ok("POST", TOKENS, {**ads, "name": "replacement"})  # of a team that is already there
