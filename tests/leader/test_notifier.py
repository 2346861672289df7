"""Delivery against real servers on loopback ports: they fail, hang, die, redirect and ask to be left alone."""

from __future__ import annotations

import hashlib
import hmac
import json
import socket
import ssl
import time
from datetime import datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from agent import outbound_http
from agent.leader import due_requests
from agent.leader.notify.pagerduty import PAGERDUTY_REFUSALS
from agent.leader.notify.post import Message, WebhookClient
from agent.leader.notify.slack import SLACK_REFUSALS
from agent.rendering.external_secrets import ExternalSecrets
from tests.api.harness import in_loop, prime
from tests.framework import certificates
from tests.framework.times import time_at
from tests.leader.addresses import closed_port, reserve
from tests.leader.mail_server import mail_server
from tests.leader.receivers import (
    Handler,
    apply,
    breaks,
    delivering,
    hangs,
    hook_to,
    job,
    listed,
    receiver,
    run,
    says,
    secret,
    taken,
    waiting,
)

pytestmark = pytest.mark.system


ROUTING_KEY = "0" * 32
WEBHOOK = """  webhook:
    - on: success
      endpoints: [{{url: '{url}', headers: {{X-Token: '{{{{.secret.TOKEN}}}}'}}}}]
"""


# -- what is sent ------------------------------------------------------------------------------------------------------


@in_loop
async def test_a_webhook_gets_signed_json_with_the_jobs_headers_and_secrets_stay_out_of_the_table(
    tmp_path: Path,
) -> None:
    async with receiver() as server, prime(tmp_path) as agent, delivering(agent):
        await agent.ok("PUT", "/api/v1/projects/p", {})
        await secret(agent, "TOKEN", "s3cret")
        await secret(agent, "WEBHOOK_SECRET", "key")
        await secret(agent, "PLACE", "/taken")
        assert await apply(agent, job("job", WEBHOOK.format(url=server.url + "{{.secret.PLACE}}"))) == []
        run_id = await run(agent, "job")
        await server.until(lambda: server.got["/taken"])
        await agent.until(lambda: not waiting(agent))
        headers, body = server.got["/taken"][0]
        sent = json.loads(body)
        assert (sent["event"], sent["run"], sent["state"], sent["job"]) == ("success", run_id, "success", "job")
        assert sent["id"] == headers["Idempotency-Key"]
        signed = headers["X-Prime-Timestamp"].encode() + b"." + body
        assert headers["X-Prime-Signature"] == "v1=" + hmac.new(b"key", signed, hashlib.sha256).hexdigest()
        assert headers["X-Token"] == "s3cret"
        for hidden in (b"s3cret", b"/taken", server.url.encode()):
            assert hidden not in agent.replica.table.dump()


@in_loop
async def test_slack_and_pagerduty_get_their_formats_and_a_success_resolves_the_failure(tmp_path: Path) -> None:
    async with receiver() as server, prime(tmp_path) as agent, delivering(agent, pagerduty_url=f"{server.url}/pd"):
        await agent.ok("PUT", "/api/v1/projects/p", {})
        await secret(agent, "NOTIFY_SLACK", f"{server.url}/slack")
        await secret(agent, "NOTIFY_SLACK_ME_EXAMPLE_ORG", f"{server.url}/me")
        await secret(agent, "NOTIFY_PAGERDUTY", ROUTING_KEY)
        notify = (
            "  notify:\n    - {on: failure, channels: ['slack://#a<b', 'slack://me@example.org', 'pagerduty://#x'], "
            "severity: HIGH, team: t}\n"
        )
        await secret(agent, "CODE", "3")
        assert await apply(agent, job("job", notify, code="{{.secret.CODE}}")) == []
        run_id = await run(agent, "job")
        await agent.until(lambda: not waiting(agent))
        (slack,), (me,), (alarm,) = (
            [json.loads(body) for _headers, body in server.got[path]] for path in ("/slack", "/me", "/pd")
        )
        assert (slack["channel"], "channel" in me) == ("#a<b", False)
        assert slack["text"].startswith("p/job has failed with exit code 3: container failed (exit_code)")
        assert f"run {run_id}" in slack["text"]
        assert "severity HIGH, team t" in slack["text"]
        assert (alarm["routing_key"], alarm["event_action"]) == (ROUTING_KEY, "trigger")
        assert (alarm["payload"]["severity"], alarm["payload"]["class"]) == ("critical", "failure")
        assert alarm["payload"]["custom_details"]["run"] == run_id
        await secret(agent, "CODE", "0")
        await agent.ok("POST", f"/api/v1/runs/{run_id}/retry", {})
        await agent.ended(run_id)
        await server.until(lambda: len(server.got["/pd"]) == 2)
        resolved = json.loads(server.got["/pd"][1][1])
        assert (resolved["event_action"], resolved["dedup_key"]) == ("resolve", alarm["dedup_key"])
        assert len(server.got["/slack"]) == 1


@in_loop
async def test_a_run_name_is_escaped_and_identifies_no_alert(tmp_path: Path) -> None:
    async with receiver() as server, prime(tmp_path) as agent, delivering(agent, pagerduty_url=f"{server.url}/pd"):
        await agent.ok("PUT", "/api/v1/projects/p", {})
        await secret(agent, "NOTIFY_SLACK", f"{server.url}/slack")
        await secret(agent, "NOTIFY_PAGERDUTY", ROUTING_KEY)
        spec = job("job", "  notify: [{on: failure, channels: ['slack://#a', 'pagerduty://#x']}]\n", code="3")
        spec["yaml"] += "params: {who: {}}\nrun_name: '{{ .params.who }}'\n"
        assert await apply(agent, spec) == []
        run_id = (await agent.submit("job", {"params": {"who": '<!channel>\n"x'}}))["id"]
        await server.until(lambda: server.got["/slack"] and server.got["/pd"])
        slack, alarm = (json.loads(server.got[path][0][1]) for path in ("/slack", "/pd"))
        assert slack["text"].startswith(r'p/job "&lt;!channel&gt; \"x" ')
        assert slack["mrkdwn"] is False
        assert alarm["payload"]["custom_details"]["run_name"] == '<!channel> "x'
        assert alarm["dedup_key"] == f"prime/p/{run_id}"


@in_loop
async def test_a_mail_is_tried_again_until_the_server_accepts_it(tmp_path: Path) -> None:
    async with mail_server() as server, prime(tmp_path) as agent, delivering(agent):
        server.refusals["RCPT"] = ["450 greylisted"]
        await agent.ok("PUT", "/api/v1/projects/p", {})
        await secret(agent, "NOTIFY_MAIL", f"smtp://127.0.0.1:{server.port}?from=prime@example.com&tls=no\n")
        assert await apply(agent, job("job", "  notify: [{on: success, channels: ['mail://me@example.com']}]\n")) == []
        run_id = await run(agent, "job")
        await agent.until(lambda: not waiting(agent))
        (mail,) = server.mails
        assert (mail["To"], mail["Subject"]) == ("me@example.com", "p/job has succeeded")
        assert f"run {run_id}" in mail.get_content()


@in_loop
async def test_an_address_can_come_from_elsewhere_and_is_tried_again_if_it_cannot_be_read(tmp_path: Path) -> None:
    async with receiver() as server, prime(tmp_path) as agent, delivering(agent):
        (tmp_path / "secrets.toml").write_text(f'[p]\nNOTIFY_SLACK = {{file = "{tmp_path}/slack"}}\n')
        agent.service.context.renderer.external = ExternalSecrets(tmp_path / "secrets.toml")
        await apply(agent, job("job", "  notify: [{on: success, channels: ['slack://#x']}]\n"))
        await run(agent, "job")
        await agent.until(lambda: any(event.tries for event in agent.replica.table.rows.events.values()))
        (event,) = await listed(agent)
        assert "NOTIFY_SLACK" in event["error"]
        (tmp_path / "slack").write_text(f"{server.url}/slack\n")
        await server.until(lambda: server.got["/slack"])


@in_loop
async def test_pagerduty_gets_the_trigger_before_the_resolution_although_it_was_busy(tmp_path: Path) -> None:
    async with receiver() as server, prime(tmp_path) as agent, delivering(agent, pagerduty_url=f"{server.url}/pd"):
        server.answers["/pd"] = [says(429, Retry_After="1"), says(202)]
        await agent.ok("PUT", "/api/v1/projects/p", {})
        await secret(agent, "NOTIFY_PAGERDUTY", ROUTING_KEY)
        await secret(agent, "CODE", "3")
        notify = "  notify: [{on: failure, channels: ['pagerduty://#x']}]\n"
        await apply(agent, job("job", notify, code="{{.secret.CODE}}"))
        run_id = await run(agent, "job")
        await server.until(partial(taken, server, "/pd", 1))
        await secret(agent, "CODE", "0")
        await agent.ok("POST", f"/api/v1/runs/{run_id}/retry", {})
        await agent.ended(run_id)
        await agent.until(lambda: not waiting(agent))
        sent = [json.loads(body)["event_action"] for _headers, body in server.got["/pd"]]
        assert sent == ["trigger", "trigger", "resolve"]


@in_loop
async def test_a_trigger_that_was_given_up_is_not_sent_after_its_resolution(tmp_path: Path) -> None:
    """It would open an incident that nothing resolves."""
    async with receiver() as server, prime(tmp_path) as agent, delivering(agent, pagerduty_url=f"{server.url}/pd"):
        server.answers["/pd"] = [says(400), says(202)]
        await agent.ok("PUT", "/api/v1/projects/p", {})
        await secret(agent, "NOTIFY_PAGERDUTY", ROUTING_KEY)
        await secret(agent, "CODE", "3")
        notify = "  notify: [{on: failure, channels: ['pagerduty://#x']}]\n"
        await apply(agent, job("job", notify, code="{{.secret.CODE}}"))
        run_id = await run(agent, "job")
        rows = agent.replica.table.rows
        await agent.until(lambda: rows.given_up)
        await secret(agent, "CODE", "0")
        await agent.ok("POST", f"/api/v1/runs/{run_id}/retry", {})
        await agent.until(lambda: rows.delivered)
        (failure,) = rows.given_up
        assert await agent.refused("POST", f"/api/v1/events/{failure}/retry") == (409, "event_superseded")


@in_loop
async def test_services_that_take_refuse_or_are_busy_are_understood_as_they_say(tmp_path: Path) -> None:
    """Slack: 200, 429 with Retry-After, 404 for good. PagerDuty: 202, 429 without, 400 for good."""
    async with receiver() as server, prime(tmp_path) as agent, delivering(agent, pagerduty_url=f"{server.url}/pd"):
        server.answers = {
            "/slack": [says(429, Retry_After="2"), says(200), says(404)],
            "/pd": [says(429), says(202), says(400)],
        }
        await agent.ok("PUT", "/api/v1/projects/p", {})
        await secret(agent, "NOTIFY_SLACK", f"{server.url}/slack\n")
        await secret(agent, "NOTIFY_PAGERDUTY", "e93facc04764012d7bfb002500d5d1a6\n")
        await apply(agent, job("job", "  notify: [{on: success, channels: ['slack://#x', 'pagerduty://#y']}]\n"))
        rows = agent.replica.table.rows
        for _ in range(2):
            await run(agent, "job")
        await agent.until(lambda: (len(rows.delivered), len(rows.given_up)) == (2, 2))
        errors = {event.endpoint.partition(": ")[2]: event.error for event in rows.given_up.values()}
        assert errors.keys() == {"slack://#x", "pagerduty://#y"}
        assert "404" in errors["slack://#x"]
        assert SLACK_REFUSALS[404] in errors["slack://#x"]
        assert "400" in errors["pagerduty://#y"]
        assert PAGERDUTY_REFUSALS[400] in errors["pagerduty://#y"]
        assert json.loads(server.got["/pd"][0][1])["routing_key"] == "e93facc04764012d7bfb002500d5d1a6"
        asked_s = server.times["/slack"]
        assert asked_s[1] - asked_s[0] >= 2 - 0.1
        assert asked_s[2] - asked_s[1] >= 1 - 0.1, "a webhook of Slack takes one a second"


# -- endpoints that fail -----------------------------------------------------------------------------------------------


@in_loop
async def test_every_event_comes_from_an_endpoint_that_fails_breaks_and_asks_for_time_under_one_key(
    tmp_path: Path,
) -> None:
    async with receiver() as server, prime(tmp_path) as agent, delivering(agent):
        server.answers["/a"] = [says(500), breaks, says(429, Retry_After="1"), says(200)]
        await apply(agent, job("job", hook_to(f"{server.url}/a")))
        began_s = time.monotonic()
        await run(agent, "job")
        await agent.until(lambda: not waiting(agent))
        assert len(server.keys("/a")) == 4
        assert len(set(server.keys("/a"))) == 1
        assert time.monotonic() - began_s >= 1 + 2 + 4 - 0.1  # each try later than the one before
        assert agent.replica.table.rows.events_given_up == 0


@in_loop
async def test_endpoints_that_hang_or_are_dead_delay_no_other(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """More of them than there are places."""
    monkeypatch.setattr(due_requests, "CONCURRENT_MAX", 8)
    monkeypatch.setattr(outbound_http, "TIMEOUT_S", 0.5)
    with closed_port() as closed:
        await _deliver_beside_slow_endpoints(tmp_path, f"{closed}/dead")


async def _deliver_beside_slow_endpoints(tmp_path: Path, dead: str) -> None:
    async with receiver() as server, prime(tmp_path) as agent, delivering(agent):
        paths = [f"/hangs{n}" for n in range(20)]
        server.answers = {path: [hangs] for path in paths}
        many = "".join(f"{{url: '{server.url}{path}'}}, " for path in paths)
        await apply(
            agent,
            job("bad-job", f"  webhook:\n    - on: success\n      endpoints: [{many}{{url: '{dead}'}}]\n"),
            job("good-job", hook_to(f"{server.url}/good")),
        )
        await run(agent, "bad-job")
        await server.until(lambda: all(server.got[path] for path in paths))  # each was tried; now they are suspects
        for number in range(5):
            await run(agent, "good-job")
            await server.until(partial(taken, server, "/good", number + 1))
        await agent.until(lambda: waiting(agent) == 21)
        assert len(set(server.keys("/good"))) == 5
        errors = {event["error"] for event in await listed(agent) if event["tries"]}
        assert len(errors) <= 2
        assert all("0.5 s" in error or "Connection refused" in error for error in errors)


@in_loop
async def test_one_event_that_is_not_taken_holds_up_none_behind_it(tmp_path: Path) -> None:
    async with receiver() as server, prime(tmp_path) as agent, delivering(agent):
        first: list[str] = []

        async def not_the_first(request: web.Request) -> web.StreamResponse:
            first[:] = first or [request.headers["Idempotency-Key"]]
            return web.Response(status=500 if request.headers["Idempotency-Key"] == first[0] else 200)

        server.answers["/a"] = [not_the_first]
        await apply(agent, job("job", hook_to(f"{server.url}/a")))
        for _ in range(3):
            await run(agent, "job")
        await agent.until(lambda: waiting(agent) == 1 and len(set(server.keys("/a"))) == 3)
        (left,) = await listed(agent)
        assert left["id"] == first[0]
        assert "500" in left["error"]


@pytest.mark.parametrize(("answer", "status"), [(says(404), "404"), (says(302, Location="/elsewhere"), "302")])
def test_an_answer_that_no_other_try_would_change_ends_it_and_is_shown_p11(
    tmp_path: Path, answer: Handler, status: str
) -> None:
    @in_loop
    async def body() -> None:
        async with receiver() as server, prime(tmp_path) as agent, delivering(agent):
            server.answers["/a"] = [answer]
            await apply(agent, job("job", hook_to(f"{server.url}/a")))
            run_id = await run(agent, "job")
            await agent.until(lambda: agent.replica.table.rows.events_given_up)
            answered = await agent.ok("GET", f"/api/v1/events?run={run_id[:8]}")
            (event,) = answered["events"]
            assert status in event["error"]
            assert (event["tries"], event["next"], answered["given_up"]) == (1, None, 1)
            assert (event["state"], event["run"]) == ("given_up", run_id)
            assert event["ended_at"] is not None
            assert len(server.got["/a"]) == 1
            assert "/elsewhere" not in server.got

    body()


@in_loop
async def test_what_cannot_be_sent_warns_at_apply_and_says_why_p11(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    reserve(monkeypatch)
    async with receiver() as server, prime(tmp_path) as agent, delivering(agent, pagerduty_url=server.url):
        behavior = (
            "  notify:\n    - {on: success, channels: ['slack://#x', 'pagerduty://y']}\n"
            + hook_to(f"{server.url}/{{{{.proj.NONE}}}}")
            + f"    - on: job_success\n      endpoints: [{{url: '{server.url}/latest'}}]\n"
        )
        warnings = await apply(agent, job("job", behavior))
        assert len(warnings) == 3
        await run(agent, "job")
        await agent.until(lambda: agent.replica.table.rows.events_given_up == 2)
        await agent.until(lambda: all(event.tries for event in agent.replica.table.rows.events.values()))
        assert waiting(agent) == 2  # for their secrets
        errors = [event["error"] for event in await listed(agent)]
        values = ("NOTIFY_PAGERDUTY_Y", "NOTIFY_SLACK_X", " NONE", "address")
        assert [sum(value in error for error in errors) for value in values] == [1, 1, 1, 1]
        assert server.got == {}


@in_loop
async def test_what_was_not_delivered_when_the_agent_stopped_is_delivered_by_the_next_under_the_same_key(
    tmp_path: Path,
) -> None:
    async with receiver() as server:
        server.answers["/a"] = [hangs, says(200)]
        async with prime(tmp_path) as agent:
            async with delivering(agent):
                await apply(agent, job("job", hook_to(f"{server.url}/a")))
                await run(agent, "job")
                await server.until(lambda: server.got["/a"])  # it has it; its answer never comes
            async with delivering(agent):
                await agent.until(lambda: not waiting(agent))
        assert len(server.keys("/a")) == 2
        assert len(set(server.keys("/a"))) == 1


# -- what a run and a replay say of them -------------------------------------------------------------------------------


@in_loop
async def test_a_run_and_its_explanation_say_who_was_told_who_waits_and_who_never_was(tmp_path: Path) -> None:
    async with receiver() as server, prime(tmp_path) as agent, delivering(agent):
        server.answers = {"/down": [says(503, Retry_After="600")], "/gone": [says(404)]}
        hooks = "".join(f"{{url: '{server.url}{path}'}}, " for path in ("/good", "/down", "/gone"))
        await apply(agent, job("job", f"  webhook:\n    - on: success\n      endpoints: [{hooks}]\n"))
        run_id = await run(agent, "job")
        rows = agent.replica.table.rows
        await agent.until(lambda: (len(rows.delivered), len(rows.given_up), len(rows.endpoints)) == (1, 1, 1))
        shown, explained = [await agent.ok("GET", f"/api/v1/runs/{run_id}{what}") for what in ("", "/explain")]
        assert shown["events"] == explained["events"]
        assert (shown["events_forgotten"], explained["events_forgotten"]) == (False, False)
        told = {one["state"]: one for one in shown["events"]}
        assert {state: event["tries"] for state, event in told.items()} == {"delivered": 0, "waiting": 1, "given_up": 1}
        assert told["delivered"]["error"] is None
        assert "503" in told["waiting"]["error"]
        assert "404" in told["given_up"]["error"]
        left = datetime.fromisoformat(told["waiting"]["next"]) - datetime.fromisoformat(told["waiting"]["at"])
        assert timedelta(seconds=600) <= left < timedelta(seconds=660)
        second = await run(agent, "job")
        await agent.until(lambda: (len(rows.delivered), len(rows.given_up)) == (2, 2))
        (behind,) = [
            one for one in (await agent.ok("GET", f"/api/v1/runs/{second}"))["events"] if one["state"] == "waiting"
        ]
        assert (behind["tries"], behind["error"]) == (0, told["waiting"]["error"]), "it waits for its endpoint"
        assert time_at(behind, "next") >= time_at(told["waiting"], "next").replace(microsecond=0)


@in_loop
async def test_what_was_given_up_is_sent_again_under_its_key_when_somebody_asks_for_that(tmp_path: Path) -> None:
    async with receiver() as server, prime(tmp_path) as agent, delivering(agent):
        server.answers["/a"] = [says(404), says(200)]
        await apply(agent, job("job", hook_to(f"{server.url}/a")))
        run_id = await run(agent, "job")
        rows = agent.replica.table.rows
        await agent.until(lambda: rows.given_up)
        (event_id,) = rows.given_up
        retry = f"/api/v1/events/{event_id[:8]}/retry"
        assert (await agent.ok("POST", retry, headers={"Prime-User": "anna"}))["names"] == [event_id]
        await agent.until(lambda: rows.delivered)
        assert server.keys("/a") == [event_id, event_id]
        (told,) = (await agent.ok("GET", f"/api/v1/runs/{run_id}"))["events"]
        (entry,) = told["audit"]
        assert (told["state"], entry["who"], entry["what"], entry["address"]) == (
            "delivered",
            "anna",
            "retry",
            "127.0.0.1",
        )
        assert await agent.refused("POST", retry) == (409, "event_delivered")
        for unknown in ("abcd0000", "a"):
            assert await agent.refused("POST", f"/api/v1/events/{unknown}/retry") == (404, "unknown_event")


@in_loop
async def test_an_id_that_is_short_for_several_events_is_refused(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        rows = agent.replica.table.rows
        await apply(agent, job("job", hook_to("http://127.0.0.1/")))  # nothing delivers it
        await run(agent, "job")
        (event,) = rows.events.values()
        twin = msgspec.structs.replace(event, id=event.id[:8] + "x", ended_ms=1)
        rows.delivered[twin.id] = twin
        assert await agent.refused("POST", f"/api/v1/events/{event.id[:8]}/retry") == (409, "ambiguous_event")


@in_loop
async def test_a_replay_says_who_was_told_of_it_and_whether_that_is_still_known(tmp_path: Path) -> None:
    async with receiver() as server, prime(tmp_path) as agent, delivering(agent):
        spec = job("job", hook_to(f"{server.url}/a", "replay"))
        spec["yaml"] += "  window: {size: 24h}\nschedule: {start_date: 2024-01-01, interval: '@daily'}\n"
        await apply(agent, spec)
        asked = {"project": "p", "job": "job", "start": "2024-01-02"}
        replay_id = (await agent.ok("POST", "/api/v1/replays", asked))["replay"]["id"]
        rows = agent.replica.table.rows
        await agent.until(lambda: len(rows.delivered) == 2)
        shown = await agent.ok("GET", f"/api/v1/replays/{replay_id}")
        assert [(one["event"], one["state"], one["run"]) for one in shown["events"]] == [
            ("replay", "delivered", replay_id)
        ] * 2
        assert (await agent.ok("GET", f"/api/v1/events?run={replay_id}"))["events"] == []
        assert not shown["events_forgotten"]
        rows.delivered.clear()
        assert (await agent.ok("GET", f"/api/v1/replays/{replay_id}"))["events_forgotten"]


# -- addresses ---------------------------------------------------------------------------------------------------------


@in_loop
async def test_addresses_that_are_not_asked(monkeypatch: pytest.MonkeyPatch) -> None:
    reserve(monkeypatch)
    async with receiver() as server, WebhookClient.open(1) as client:
        refused = await client.send(Message(server.url, {}, b"{}"))
        assert refused.final
        port = server.url.rpartition(":")[2]
        assert await client.send(Message(f"http://2130706433:{port}/", {}, b"{}")) == refused  # the same address
        for url in (f"ftp://127.0.0.1:{port}/", "", "http://127.0.0.1:99999/"):
            result = await client.send(Message(url, {}, b"{}"))
            assert result.final, url
            assert result.error not in {"", refused.error}, url
        assert server.got == {}


@in_loop
async def test_a_name_that_leads_to_a_reserved_address_is_not_asked(monkeypatch: pytest.MonkeyPatch) -> None:
    def resolve(_host: str, port: int, *_options: object, flags: int = 0) -> list[tuple[Any, ...]]:
        if flags & socket.AI_NUMERICHOST:
            raise socket.gaierror(socket.EAI_NONAME, "a name")
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (address, port)) for address in ("127.0.0.1", "127.0.0.2")]

    reserve(monkeypatch, "127.0.0.2")
    async with receiver() as server, WebhookClient.open(1) as client:
        monkeypatch.setattr(socket, "getaddrinfo", resolve)
        result = await client.send(Message(server.url.replace("127.0.0.1", "metadata.example"), {}, b"{}"))
        assert (result.final, server.got) == (True, {})


@in_loop
async def test_what_cannot_be_reached_may_be_tried_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def resolve(*_arguments: object, **_options: object) -> None:
        raise socket.gaierror(socket.EAI_NONAME, "no such name")

    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(*certificates.make(tmp_path))
    stranger = TestServer(web.Application())  # nobody has signed its certificate
    await stranger.start_server(ssl=tls)
    with closed_port() as closed:
        async with receiver() as server, stranger, WebhookClient.open(1) as client:
            urls = [closed, str(stranger.make_url("/")), server.url.replace("http", "https")]
            results = [await client.send(Message(url, {}, b"{}")) for url in urls]
            monkeypatch.setattr(socket, "getaddrinfo", resolve)
            results.append(await client.send(Message("http://no-such-name.invalid/", {}, b"{}")))
    assert not any(result.final for result in results)
    refused, unsigned, without_tls, unnamed = [result.error for result in results]
    assert len({refused, unsigned, unnamed}) == 3
    assert unsigned == without_tls


@pytest.mark.parametrize(
    ("asked", "wait_ms"),
    [
        ({"Retry_After": "7"}, 7000),
        ({"Retry_After": "Wed, 21 Oct 2026 07:28:09 GMT", "Date": "Wed, 21 Oct 2026 07:28:00 GMT"}, 9000),
        ({"Retry_After": "Wed, 21 Oct 2026 07:28:00 GMT", "Date": "Wed, 21 Oct 2026 07:28:09 GMT"}, 0),
        ({"Retry_After": "-7"}, 0),
        ({"Retry_After": "soon"}, 0),
        ({}, 0),
    ],
)
def test_what_an_answer_says_of_the_next_try(asked: dict[str, str], wait_ms: int) -> None:
    @in_loop
    async def body() -> None:
        async with receiver() as server, WebhookClient.open(1) as client:
            server.answers["/a"] = [says(503, **asked)]
            result = await client.send(Message(f"{server.url}/a", {}, b"{}"))
            assert (result.final, result.wait_ms) == (False, wait_ms)
            assert "503" in result.error

    body()


@in_loop
async def test_an_alert_waits_for_its_missing_secret(tmp_path: Path) -> None:
    async with receiver() as server, prime(tmp_path) as agent, delivering(agent):
        await apply(agent, job("job", WEBHOOK.format(url=f"{server.url}/taken")))
        await run(agent, "job")
        await agent.until(lambda: any(event.tries for event in agent.replica.table.rows.events.values()))
        await secret(agent, "TOKEN", "s3cret")
        await server.until(lambda: server.got["/taken"])
