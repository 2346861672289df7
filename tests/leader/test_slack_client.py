"""Posts with a token, to a stand-in for Slack's Web API on a loopback port."""

from __future__ import annotations

import json
import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from urllib.parse import parse_qsl

import pytest
from aiohttp import web

from agent.leader.notify.post import DeliveryResult, WebhookClient
from agent.leader.notify.slack import SlackClient, SlackPost
from tests.api.harness import in_loop, prime
from tests.leader.receivers import Handler, Receiver, apply, breaks, delivering, job, receiver, run, says, secret
from tests.runtable.builders import mentions

TOKEN = "xoxb-1-hidden"
POST = "/chat.postMessage"
SENT = DeliveryResult(wait_ms=1000)


def responds(**body: object) -> Handler:
    async def answer(_request: web.Request) -> web.StreamResponse:
        return web.json_response({"ok": "error" not in body, **body})

    return answer


def as_slack(server: Receiver) -> None:
    groups = [{"id": "S1", "handle": "other", "description": "x" * 200_000}, {"id": "S2", "handle": "data"}]
    server.answers = {
        POST: [responds()],
        "/users.lookupByEmail": [responds(user={"id": "U9"})],
        "/usergroups.list": [responds(usergroups=groups)],
        "/usergroups.users.list": [responds(users=["U1", "U2", "U3"])],
    }


@asynccontextmanager
async def slack() -> AsyncIterator[tuple[Receiver, SlackClient]]:
    async with receiver() as server, WebhookClient.open(1) as webhooks:
        as_slack(server)
        yield server, SlackClient(webhooks)


def post(server: Receiver, to: str, event_id: str = "e1") -> SlackPost:
    return SlackPost(f"{server.url}/", TOKEN, to, event_id, "a+b & \N{SNOWMAN}")


def arguments(server: Receiver, path: str, name: str) -> list[str]:
    return [dict(parse_qsl(body.decode()))[name] for _headers, body in server.got[path]]


@in_loop
async def test_a_channel_a_person_and_each_member_of_a_group_get_the_message() -> None:
    async with slack() as (server, client):
        for to in ("#data", "a+b@example.com", "@data"):
            assert await client.send(post(server, to)) == SENT
        assert arguments(server, POST, "channel") == ["#data", "U9", "U1", "U2", "U3"]
        assert set(arguments(server, POST, "text")) == {"a+b & \N{SNOWMAN}"}
        assert arguments(server, "/users.lookupByEmail", "email") == ["a+b@example.com"]
        assert arguments(server, "/usergroups.users.list", "usergroup") == ["S2"]
        assert {headers["Authorization"] for got in server.got.values() for headers, _ in got} == {f"Bearer {TOKEN}"}


@in_loop
async def test_many_events_need_one_lookup_for_each_token() -> None:
    async with slack() as (server, client):
        for event_id in ("e1", "e2"):
            await client.send(post(server, "@data", event_id))
        assert (len(server.got["/usergroups.list"]), len(server.got[POST])) == (1, 6)
        await client.send(SlackPost(server.url, "xoxb-2", "@data", "e3", "text"))
        assert len(server.got["/usergroups.list"]) == 2


@pytest.mark.parametrize(
    ("answer", "named", "final", "wait_ms"),
    [
        (responds(error="invalid_auth"), "invalid_auth", True, 0),
        (responds(error="not_in_channel"), "not_in_channel", True, 0),
        (responds(error="missing_scope"), "chat:write", True, 0),
        (responds(error=f"bad token {TOKEN}"), "chat.postMessage", True, 0),
        (responds(error="ratelimited"), "ratelimited", False, 0),
        (responds(error="internal_error"), "internal_error", False, 0),
        (says(429, Retry_After="30"), "429", False, 30_000),
        (says(503), "503", False, 0),
        (says(302, Location="/elsewhere"), "302", True, 0),
        (says(200), "slack-url", False, 0),
        (responds(ok="yes"), "slack-url", False, 0),
        (breaks, "chat.postMessage", False, 0),
    ],
)
def test_a_failure_is_one_whatever_its_status(answer: Handler, named: str, final: bool, wait_ms: int) -> None:
    @in_loop
    async def body() -> None:
        async with slack() as (server, client):
            server.answers[POST] = [answer]
            result = await client.send(post(server, "#data"))
            assert (result.final, result.wait_ms) == (final, wait_ms)
            assert mentions(result.error, named)
            assert "hidden" not in result.error

    body()


@in_loop
async def test_a_receiver_that_does_not_exist_ends_the_delivery() -> None:
    async with slack() as (server, client):
        server.answers["/users.lookupByEmail"] = [responds(error="users_not_found")]
        server.answers["/usergroups.users.list"] = [responds(users=[])]
        results = [await client.send(post(server, to)) for to in ("a@example.com", "@nobody", "@data")]
        assert all(result.final for result in results)
        assert len({result.error for result in results}) == 3
        assert not server.got[POST]


@in_loop
async def test_the_next_try_continues_with_the_members_who_lack_the_message() -> None:
    async with slack() as (server, client):
        server.answers[POST] = [responds(), says(429, Retry_After="1"), responds(error="user_disabled"), responds()]
        busy, refused, repaired = [await client.send(post(server, "@data")) for _ in range(3)]
        assert (busy.final, busy.wait_ms, refused.final, repaired) == (False, 1000, True, SENT)
        assert mentions(refused.error, 1, 3, "user_disabled")
        assert arguments(server, POST, "channel") == ["U1", "U2", "U2", "U3", "U2"]


@in_loop
async def test_the_secrets_of_an_optimus_project_deliver_and_are_shown_nowhere_p8(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.DEBUG)
    async with receiver() as server, prime(tmp_path) as agent:
        as_slack(server)
        server.answers["/users.lookupByEmail"] = [responds(error="missing_scope", provided=TOKEN)]
        await agent.ok("PUT", "/api/v1/projects/p", {})
        await secret(agent, "NOTIFY_SLACK", TOKEN)
        await secret(agent, "notify_warehouse", "0" * 32)
        notify = "  notify: [{on: failure, channels: ['slack://#a', 'slack://me@b.org', 'pagerduty://#warehouse']}]\n"
        assert await apply(agent, job("job", notify, code="3")) == []
        rows = agent.replica.table.rows
        async with delivering(agent, slack_url=server.url, pagerduty_url=f"{server.url}/pd", public_url="https://c"):
            run_id = await run(agent, "job")
            await agent.until(lambda: (len(rows.delivered), len(rows.given_up)) == (2, 1))
        (text,) = arguments(server, POST, "text")
        assert mentions(text, 3, f"https://c/ui/runs/{run_id}")
        page = json.loads(server.got["/pd"][0][1])
        assert (page["routing_key"], page["payload"]["custom_details"]["exit_code"]) == ("0" * 32, 3)
        shown = json.dumps(await agent.ok("GET", f"/api/v1/runs/{run_id}"))
        assert "users:read.email" in shown
        assert TOKEN not in f"{shown}{[vars(record) for record in caplog.records]}{agent.replica.table.dump()!r}"
