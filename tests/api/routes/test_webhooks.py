"""Webhooks over HTTP: proofs, keys and limits, and the failed runs of events among the problems."""

from __future__ import annotations

import hashlib
import json
from pathlib import Path
from typing import Any

import pytest

from agent.api.access_policy import Access, RateLimiter
from agent.days.problems import failed_events, problems
from agent.runtable import levels
from tests.api.harness import Prime, in_loop, prime
from tests.api.teams import teams
from tests.api.webhooks import BEARER, SECRET, apply, send, signed, spec

DISMISS = "/api/v1/problems/dismiss"


async def failed(agent: Prime, body: bytes) -> str:
    run = await agent.ended((await send(agent, body))[1]["run_id"])
    assert run["state"] == "failed"
    return str(run["id"])


async def listed(agent: Prime, query: str = "") -> list[str]:
    report = await agent.ok("GET", f"/api/v1/problems?consistent=true{query}")
    return [event["run"] for event in report["failed_events"]]


@in_loop
async def test_the_body_reaches_the_task_as_text_and_explain_names_it(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, TEXT="{{ .params.event.text }}")
        body = json.dumps({"text": "{{ .secret.HOOK }}"}).encode()
        status, answer = await send(agent, body, {**signed(body), "X-GitHub-Delivery": "d-1"})
        run = await agent.ended(answer["run_id"])
        assert (status, run["state"], run["origin"]) == (202, "success", "event")
        (rendered,) = (await agent.ok("GET", f"/api/v1/runs/{run['id']}/assets"))["assets"]
        assert rendered["envs"]["TEXT"] == "{{ .secret.HOOK }}"
        trigger = (await agent.ok("GET", f"/api/v1/runs/{run['id']}/explain"))["trigger"]
        assert trigger == 'event d-1: {"text":"{{ .secret.HOOK }}"}'
        assert not agent.replica.table.rows.overrides


@in_loop
async def test_p2_a_redelivery_gives_the_same_run(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent)
        await apply(agent, "other")
        both = {"Idempotency-Key": "a", "X-GitHub-Delivery": "b"}
        keys = [both, {"X-GitHub-Delivery": "b"}, {"X-Shopify-Webhook-Id": "d"}, {"x-amz-sns-message-id": "e"}]
        first = [(await send(agent, b"null", BEARER | key))[1] for key in keys]
        assert not any(answer["duplicate"] for answer in first)
        for key, answer in zip([both | {"X-GitHub-Delivery": "c"}, *keys[1:]], first, strict=True):
            assert await send(agent, b"null", BEARER | key) == (202, answer | {"duplicate": True})
        assert (await send(agent, b"1", BEARER | both))[1]["code"] == "idempotency_conflict"
        assert not (await send(agent, b"null", BEARER | both, "p/other"))[1]["duplicate"]


@in_loop
async def test_a_request_without_a_key_is_a_new_event_unless_the_job_sets_a_signature(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent)
        await apply(agent, "signed", "HOOK, signature: {header: X-Signature}")
        headers = {"X-Signature": signed(b"{}")["X-Hub-Signature-256"]}
        plain = {(await send(agent, b"{}"))[1]["run_id"] for _ in range(2)}
        resent = {(await send(agent, b"{}", headers, "p/signed"))[1]["run_id"] for _ in range(2)}
        assert (len(plain), len(resent)) == (2, 1)
        await apply(agent, "signed")
        assert {(await send(agent, b"{}", job="p/signed"))[1]["run_id"]} == resent, "a stored key holds"


@pytest.mark.parametrize("header", ["X-Shopify-Webhook-Id", "X-Amz-Sns-Message-Id"])
@in_loop
async def test_p2_a_retry_across_an_upgrade_gives_the_same_run(tmp_path: Path, header: str) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent)
        rows = agent.replica.table.rows
        rows.level = levels.PREVIOUS
        first = (await send(agent, b"1", BEARER | {header: "a"}))[1]
        body_key = f"sha256:{hashlib.sha256(b'1').hexdigest()}"
        assert any(key.endswith(body_key) for key in rows.requests), "the retry may reach an agent of 0.30.0"
        rows.level = levels.NEWEST
        assert (await send(agent, b"1", BEARER | {header: "a"}))[1] == first | {"duplicate": True}
        assert not (await send(agent, b"1", BEARER | {"Idempotency-Key": "b"}))[1]["duplicate"]


@in_loop
async def test_p8_a_refusal_does_not_reveal_what_exists(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent)
        await apply(agent, "unset", "NONE")
        await apply(agent, "short", "SHORT")
        await agent.ok("PUT", "/api/v1/projects/p/secrets/SHORT", {"value": "abc"})
        await agent.apply("plain")
        answers = [
            await send(agent, b"not json", {}),
            await send(agent, b"{}", {"Authorization": "Bearer wröng"}),
            await send(agent, b"{}", signed(b"[]")),
            await send(agent, b"{}", signed(b"{}", ""), "p/unset"),
            await send(agent, b"{}", {"Authorization": "Bearer abc"}, "p/short"),
            *[await send(agent, b"{}", BEARER, job) for job in ("p/plain", "p/ordr", "q/order")],
        ]
        assert {(status, answer["code"]) for status, answer in answers} == {(401, "bad_proof")}
        assert len({answer["detail"] for _status, answer in answers}) == 1
        assert (await agent.ok("GET", "/api/v1/runs"))["runs"] == []


@in_loop
async def test_p12_bodies_are_limited_and_wrong_proofs_do_not_use_up_the_rate(tmp_path: Path) -> None:
    events, wrong, requests = RateLimiter(4, 1e6), RateLimiter(1, 1e6), RateLimiter(1, 1e6)
    async with prime(tmp_path, access=Access(events=events, wrong_proofs=wrong, requests=requests)) as agent:
        await apply(agent)
        assert [(await send(agent, b"{}", {}, f"p/{job}"))[0] for job in ("order", "order", "x")] == [401, 429, 429]
        assert (len(events), len(wrong)) == (0, 1)
        largest = json.dumps("x" * (256 * 1024 - 2)).encode()
        bodies = [largest + b" ", largest, b"payload=1", b'"\xff"', b"[" * 100_000, b"{}"]
        assert [(await send(agent, body))[0] for body in bodies] == [413, 202, 400, 400, 400, 429]


@in_loop
async def test_a_failed_event_is_a_problem_until_it_is_retried_or_dismissed(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, MOCK_EXIT_CODE="{{ .params.event.code }}")
        exited, unrendered, other = [await failed(agent, body) for body in (b'{"code": 3}', b'"7"', b'{"code": 4}')]
        await agent.ended((await agent.submit("order", {"params": {"event": {"code": 5}}}))["id"])
        assert {*await listed(agent)} == {exited, unrendered, other}
        assert len(await listed(agent, "&limit=1&job=order")) == 1

        await agent.ok("POST", DISMISS, {"runs": [exited], "dry_run": True})
        assert await agent.refused("POST", DISMISS, {"runs": [exited]}) == (422, "invalid")
        await agent.ok("POST", DISMISS, {"runs": [exited], "reason": "a test order"})
        assert await agent.refused("POST", DISMISS, {"runs": [other, exited], "reason": "x"}) == (
            404,
            "unknown_problem",
        )
        assert {*await listed(agent)} == {unrendered, other}
        await agent.ok("POST", f"/api/v1/runs/{exited}/retry", {})
        await agent.ended(exited)
        assert exited in await listed(agent), "a new failure ends the dismissal"

        await apply(agent)
        new = (await agent.ok("POST", f"/api/v1/runs/{unrendered}/retry", {"latest": True}))["run"]["id"]
        assert (await agent.ended(new))["state"] == "success"
        assert (await agent.ok("GET", f"/api/v1/runs/{new}"))["params"] == {"event": "7"}
        assert new in (await agent.ended(unrendered))["audit"][-1]["what"], "the table forgets its row"
        done = await agent.ok("POST", DISMISS, {"project": "p", "jobs": ["order"], "events": True, "reason": "old"})
        assert ({*done["runs"]}, await listed(agent)) == ({exited, other}, [])


@in_loop
async def test_a_report_with_an_older_list_of_events_has_its_index(tmp_path: Path, monkeypatch: Any) -> None:
    monkeypatch.setattr(problems, "CHEAP_S", 0)
    monkeypatch.setattr(failed_events, "REUSE_TIME_FACTOR", 1e9)
    async with prime(tmp_path) as agent:
        await apply(agent, MOCK_EXIT_CODE="1")
        before = await agent.ok("GET", "/api/v1/problems")
        await failed(agent, b"{}")
        await agent.service.problems.survey(agent.replica.applied_index)
        report = await agent.ok("GET", "/api/v1/problems")
        assert report["failed_events"] == []
        assert report["index"] <= before["meta"]["applied_index"] < report["meta"]["applied_index"]


@in_loop
async def test_p8_only_its_team_sees_and_dismisses_a_failed_event(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        agent, admin = world.agent, await world.token("user@shop")
        await world.apply("ads", spec(MOCK_EXIT_CODE="1"))
        await agent.ok("PUT", "/api/v1/projects/shop/secrets/HOOK", {"value": SECRET}, headers=admin)
        assert (await send(agent, b"{}", admin, "shop/order"))[0] == 401
        run = (await send(agent, b"{}", BEARER, "shop/order"))[1]["run_id"]
        await agent.ok("GET", f"/api/v1/runs/{run}/wait?timeout=30", headers=admin)
        for grant, count, status in (
            ("user@shop/pay", 0, 404),
            ("viewer@shop/ads", 1, 403),
            ("operator@shop/ads", 1, 200),
        ):
            token = await world.token(grant)
            report = await agent.ok("GET", "/api/v1/problems?consistent=true", headers=token)
            answer = await agent.call("POST", DISMISS, {"runs": [run], "reason": "no"}, headers=token)
            assert (report["failed_event_count"], answer[0]) == (count, status)


@in_loop
async def test_p2_a_named_id_tells_equal_bodies_apart_and_named_headers_reach_the_run(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, secret="HOOK, id_header: X-Id, headers: [X-Topic, X-Absent]")
        events = [("1", "create"), ("2 " * 200, "{{ paid }}"), ("1", "repeated"), ("", "a"), ("", "b")]
        answers = [(await send(agent, b"{}", BEARER | {"x-id": key, "x-topic": topic}))[1] for key, topic in events]
        assert [answer["duplicate"] for answer in answers] == [False, False, True, False, False]
        shown = await agent.ok("GET", f"/api/v1/runs/{answers[1]['run_id']}")
        assert shown["params"]["headers"] == {"X-Topic": "{{ paid }}", "X-Absent": ""}
        without_id = await agent.ok("GET", f"/api/v1/runs/{answers[3]['run_id']}")
        assert "id_header" in str(without_id["run"]["audit"])
        assert "id_header" not in str(shown["run"]["audit"])
