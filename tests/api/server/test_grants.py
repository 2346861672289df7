"""Tokens with grants, and the ways into another team's objects that need no route of that team (P8)."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest
from aiohttp import ClientPayloadError
from msgspec.structs import replace

from agent.api.server import sse
from agent.runtable.rows.catalog_rows import Role
from agent.runtable.rows.grant_rows import Grant
from agent.service.submit import runs
from tests.api.harness import in_loop
from tests.api.teams import DAY, MARKER, SHOP, marked, spec, teams
from tests.api.tokens import RUNS, TOKENS, bearer

PAY, ADS = f"{SHOP}/namespaces/pay", f"{SHOP}/namespaces/ads"
GATE = {"MOCK_DURATION_MS": "gate"}
TAKEN, NOT_ALLOWED = (409, "job_elsewhere"), (403, "not_allowed")


@in_loop
async def test_a_token_shows_its_grants_and_a_role_alone_is_for_the_whole_cluster(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        agent, token = world.agent, await world.token("user@shop/pay", "viewer@*", "user@shop/pay")
        await agent.ok("POST", TOKENS, {"name": "u", "role": "user"})
        me = await agent.ok("GET", "/api/v1/me", headers=token)
        shown = [(each["role"], each["grants"]) for each in (me, *(await agent.ok("GET", TOKENS))["tokens"])]
        assert shown == [("user", ["viewer@*", "user@shop/pay"])] * 2 + [("user", ["user@*"])]
        for grants in ([], ["user"], ["boss@*"], ["admin@shop"], ["user@shop/*"], ["user@a/b/c"], ["user@*"] * 101):
            assert await agent.refused("POST", TOKENS, {"name": "x", "grants": grants}) == (422, "invalid"), grants


@in_loop
async def test_p8_a_team_cannot_use_a_name_that_another_namespace_holds(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        agent, token = world.agent, await world.token("user@shop/pay")
        await world.apply("ads", marked(), marked("former"))
        await world.apply("pay", spec("refunds"))
        await agent.ok("POST", f"{SHOP}/jobs/former/rename", {"name": "present"})
        await agent.ok("POST", f"{ADS}/runs", {"spec": spec("running", config=GATE)})
        before = dict(agent.replica.table.rows.jobs["shop"])
        for name in ("clicks", "former", "running"):
            requests: list[tuple[str, dict[str, Any]]] = [
                (f"{PAY}/jobs", {"specs": [spec(name)]}),
                (f"{PAY}/jobs", {"specs": [spec(name)], "move": True}),
                (f"{PAY}/plan", {"specs": [spec(name)]}),
                (f"{PAY}/runs", {"spec": spec(name)}),
                (f"{SHOP}/jobs/refunds/rename", {"name": name}),
            ]
            for path, sent in requests:
                status, problem = await agent.call("POST", path, sent, headers=token)
                assert (status, "ads" in problem["detail"], MARKER in str(problem)) == (409, False, False), (path, name)
        assert await agent.refused("DELETE", f"{PAY}/jobs/clicks", headers=token) == (404, "unknown_job")
        assert await agent.refused("DELETE", f"{ADS}/jobs/refunds", headers=token) == (404, "unknown_job")
        assert agent.replica.table.rows.jobs["shop"] == before


@in_loop
async def test_a_move_needs_both_namespaces_and_earlier_runs_stay_behind(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        agent, move = world.agent, {"specs": [spec("clicks")], "move": True}
        await world.apply("ads", marked())
        run = f"{RUNS}/{await world.run('clicks')}"
        reader, both = (
            await world.token("viewer@*", "user@shop/pay"),
            await world.token("user@shop/ads", "user@shop/pay"),
        )
        status, problem = await agent.call("POST", f"{PAY}/jobs", move, headers=reader)
        assert (status, "user@shop/ads" in problem["detail"]) == (403, True)
        await agent.ok("POST", f"{PAY}/jobs", move, headers=both)
        ads, pay = await world.token("user@shop/ads"), await world.token("user@shop/pay")
        assert await agent.refused("GET", run, headers=pay) == (404, "unknown_run")
        assert (await agent.ok("GET", f"{run}/spec", headers=ads))["texts"] == {}
        assert await agent.refused("POST", f"{run}/retry", {"latest": True}, headers=ads) == TAKEN


@in_loop
async def test_p8_a_move_does_not_take_a_job_that_was_applied_after_its_checks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with teams(tmp_path) as world:
        agent, token = world.agent, await world.token("user@shop/pay")
        await world.apply("pay", spec("refunds"))
        propose = agent.replica.propose

        async def overtaken(command: Any) -> Any:
            if command.jobs.move:
                await world.apply("ads", marked())
            return await propose(command)

        monkeypatch.setattr(agent.replica, "propose", overtaken)
        sent = {"specs": [spec("clicks")], "move": True}
        assert await agent.refused("POST", f"{PAY}/jobs", sent, headers=token) == TAKEN
        assert agent.replica.table.rows.jobs["shop"]["clicks"].namespace == "ads"


@in_loop
async def test_p8_an_operator_runs_a_job_only_as_it_is_applied(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        agent, job = world.agent, f"{SHOP}/jobs/refunds"
        params = {"who": {"default": "all"}, "day": {"default": "1", "pattern": "[0-9]+"}}
        await world.apply("pay", spec("refunds", config={"MOCK_EXIT_CODE": "1"}, params=params))
        operator, user = await world.token("operator@shop/pay", "user@shop/ads"), await world.token("user@shop/pay")
        requests: list[tuple[str, dict[str, Any]]] = [
            (f"{job}/runs", {}),
            (f"{job}/pipelines", {}),
            ("/api/v1/replays", {"project": "shop", "job": "refunds", "start": DAY}),
            (f"{RUNS}/{await world.run('refunds')}/retry", {"latest": True}),
        ]
        for path, sent in requests:
            for override in ({"config": {"IMAGE": "other"}}, {"params": {"who": "$(id)"}}):
                status, problem = await agent.call("POST", path, sent | override, headers=operator)
                assert (status, "user@shop/pay" in problem["detail"]) == (403, True), path
            await agent.ok("POST", path, sent | {"params": {"day": "7"}}, headers=operator)
        assets = {"assets": {"query.sql": "eA=="}}
        assert await agent.refused("POST", f"{job}/runs", assets, headers=operator) == NOT_ALLOWED
        await agent.ok("POST", f"{job}/runs", assets, headers=user)


@in_loop
async def test_p8_a_job_reads_the_secrets_of_its_project_and_its_own_namespace(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        agent, token = world.agent, await world.token("user@shop/pay")
        await agent.ok("PUT", PAY, {}, headers=token)
        for name, namespace in (("COMMON", ""), ("OWN", "pay"), (MARKER, "ads")):
            await agent.ok("PUT", f"{SHOP}/secrets/{name}", {"value": "some value", "namespace": namespace})
        names = {
            "spec": spec("names", config={**GATE, "NAMES": "{{ range $name, $_ := .secret }}{{ $name }} {{ end }}"})
        }
        await agent.running((await agent.ok("POST", f"{PAY}/runs", names, headers=token))["run"]["id"])
        (attempt,) = agent.engine.attempts.values()
        assert attempt.spec.environment["NAMES"].split() == ["COMMON", "OWN"]
        foreign = {"spec": spec("read", config={"VALUE": f"{{{{ .secret.{MARKER} }}}}"})}
        assert await agent.refused("POST", f"{PAY}/runs", foreign, headers=token) == (422, "spec_invalid")
        assert await agent.refused("POST", f"{ADS}/runs", foreign, headers=token) == NOT_ALLOWED
        assert await agent.refused("PUT", f"{SHOP}/secrets/COMMON", {"value": "x"}, headers=token) == NOT_ALLOWED


@in_loop
async def test_p8_the_callback_of_a_task_serves_nothing_of_another_team(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        agent, token = world.agent, await world.token("user@shop/pay", "viewer@shop/ads")
        capabilities = {}
        for namespace, job, text in (("ads", "clicks", MARKER), ("pay", "refunds", "plain")):
            await world.apply(namespace, spec(job, text, {**GATE, "KEY": "{{ .secret.KEY }}"}))
            await agent.ok("PUT", f"{SHOP}/secrets/KEY", {"value": f"{text}-value", "namespace": namespace})
            run = (await agent.ok("POST", f"{SHOP}/jobs/{job}/runs"))["run"]["id"]
            capabilities[job] = agent.worker.attempts[await agent.running(run)].capability
            assert capabilities[job] not in str(await agent.ok("GET", f"{RUNS}/{run}/assets", headers=token))
        own = bearer(capabilities["refunds"])
        for job, headers, status in (("refunds", own, 200), ("clicks", own, 403), ("refunds", token, 403)):
            path = f"/api/v1/project/shop/job/{job}/run_input"
            async with agent.callbacks.post(path, json={}, headers=headers) as response:
                text = await response.text()
                assert (response.status, "plain-value" in text, MARKER in text) == (status, status == 200, False)
        assert await agent.refused("GET", RUNS, headers=own) == (401, "bad_token")


@in_loop
async def test_p8_the_hash_of_an_archive_is_no_right_to_its_content(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        agent, token = world.agent, await world.token("user@shop/pay")
        await world.apply("ads", marked())
        named = {**marked("copy"), "archives": {}}
        for last, sent in (("jobs", {"specs": [named]}), ("plan", {"specs": [named]}), ("runs", {"spec": named})):
            assert await agent.refused("POST", f"{PAY}/{last}", sent, headers=token) == (409, "files_missing")
        for file in (marked("copy"), named):
            await agent.ok("POST", f"{PAY}/jobs", {"specs": [file]}, headers=token)


@in_loop
async def test_p8_short_ids_and_request_keys_find_only_visible_runs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ids = (f"abcd{number:012}" for number in range(100))
    monkeypatch.setattr(runs, "new_id", lambda: next(ids))
    async with teams(tmp_path) as world:
        agent, token = world.agent, await world.token("user@shop/pay")
        await world.apply("ads", marked(), spec("waits", config=GATE))
        await world.apply("pay", spec("refunds"))
        await world.run("clicks")
        await agent.ok("POST", f"{SHOP}/jobs/waits/runs")
        own = (await agent.ok("POST", f"{SHOP}/jobs/refunds/runs", headers={**token, "Idempotency-Key": "k"}))["run"]
        assert await agent.refused("GET", f"{RUNS}/abcd") == (409, "ambiguous_run")
        assert (await agent.ok("GET", f"{RUNS}/abcd/wait", headers=token))["run"]["id"] == own["id"]
        await agent.ok("GET", f"{SHOP}/requests/k", headers=token)
        await agent.ok("DELETE", f"{TOKENS}/t0")
        same_name = await world.token("user@shop/ads")
        assert await agent.refused("GET", f"{SHOP}/requests/k", headers=same_name) == (404, "unknown_run")


@in_loop
async def test_p8_the_project_of_a_test_is_its_owners_and_has_only_its_namespaces(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        agent, pay, ads = world.agent, await world.token("user@shop/pay"), await world.token("user@shop/ads")
        assert await agent.refused("POST", "/api/v1/tests", {"project": "lab"}, headers=pay) == NOT_ALLOWED
        name = (await agent.ok("POST", "/api/v1/tests", {"project": "shop"}, headers=pay))["project"]
        test, jobs = f"/api/v1/projects/{name}", {"specs": [spec("reads")]}
        await agent.ok("PUT", test, {"variables": {"name": MARKER}}, headers=pay)
        await agent.ok("PUT", f"{test}/secrets/KEY", {"value": MARKER}, headers=pay)
        assert await agent.refused("POST", f"{test}/namespaces/ads/jobs", jobs, headers=pay) == NOT_ALLOWED
        assert (await agent.ok("GET", "/api/v1/projects", headers=ads))["projects"] == []
        for method, path, sent in (
            ("GET", test, None),
            ("POST", f"{test}/namespaces/ads/jobs", jobs),
            ("DELETE", f"/api/v1/tests/{name}", None),
        ):
            assert await agent.refused(method, path, sent, headers=ads) == (404, "unknown_project")
        await agent.ok("DELETE", f"/api/v1/tests/{name}", headers=pay)


@pytest.mark.parametrize("path", ["changes", "runs/{}/events", "runs/{}/instances/container/logs?follow=true"])
@in_loop
async def test_p8_a_stream_ends_when_its_caller_loses_a_grant(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, path: str
) -> None:
    monkeypatch.setattr(sse, "HEARTBEAT_S", 0.05)
    async with teams(tmp_path) as world:
        token, rows = await world.token("viewer@shop"), world.agent.replica.table.rows.tokens
        await world.apply("ads", spec("clicks", config=GATE))
        run = (await world.agent.ok("POST", f"{SHOP}/jobs/clicks/runs"))["run"]["id"]
        await world.agent.running(run)
        async with world.agent.client.get(f"/api/v1/{path.format(run)}", headers=token) as response:
            assert response.status == 200
            rows["t0"] = replace(rows["t0"], grants=(Grant(Role.VIEWER, "shop", "pay"),))
            with pytest.raises(ClientPayloadError):
                await asyncio.wait_for(response.read(), 60)
