"""Requests in the form of each sender, signed by the sender's own library where it has one."""

import asyncio
import base64
import hmac
import json
import urllib.request
from datetime import UTC, datetime
from pathlib import Path

import pytest
from slack_sdk.signature import SignatureVerifier
from standardwebhooks import Webhook
from stripe import WebhookSignature

from tests.api.harness import Prime, in_loop, prime
from tests.api.webhooks import apply, send, signed

pytestmark = pytest.mark.system


SECRET = "whsec_" + base64.b64encode(b"0123456789abcdef" * 2).decode()
OTHER = "whsec_" + base64.b64encode(b"x" * 32).decode()


def stripe(body: str, at: int, secret: str) -> dict[str, str]:
    earlier, present = (WebhookSignature._compute_signature(f"{at}.{body}", key) for key in ("rolled", secret))
    header = f"t={at},v1={earlier},v1={present},v0=00"
    assert WebhookSignature.verify_header(body, header, secret, tolerance=None)
    return {"Stripe-Signature": header}


def slack(body: str, at: int, secret: str) -> dict[str, str]:
    signature = SignatureVerifier(secret).generate_signature(timestamp=str(at), body=body)
    return {"X-Slack-Request-Timestamp": str(at), "X-Slack-Signature": signature}


def standard(body: str, at: int, secret: str) -> dict[str, str]:
    name = json.loads(body)["id"]
    signature = Webhook(secret).sign(name, datetime.fromtimestamp(at, UTC), body)
    return {"webhook-id": name, "webhook-timestamp": str(at), "webhook-signature": f"v1,AAAA {signature}"}


def svix(body: str, at: int, secret: str) -> dict[str, str]:
    return {name.replace("webhook", "svix"): value for name, value in standard(body, at, secret).items()}


async def with_job(agent: Prime) -> int:
    """Apply the job, and return the cluster's time in seconds."""
    await apply(agent)
    await agent.ok("PUT", "/api/v1/projects/p/secrets/HOOK", {"value": SECRET})
    return agent.replica.clock_ms() // 1000


@pytest.mark.parametrize("sign", [stripe, slack, standard, svix])
@in_loop
async def test_p2_a_signed_id_is_the_key_and_a_signed_time_expires(tmp_path: Path, sign) -> None:
    async with prime(tmp_path) as agent:
        now = await with_job(agent)

        async def deliver(name: str, at: int = now, secret: str = SECRET, tries: int = 1, **headers: str):
            body = json.dumps({"id": name, "event_id": name, "tries": tries, "text": "ü"}, ensure_ascii=False)
            return await send(agent, body.encode(), sign(body, at, secret) | headers)

        status, first = await deliver("e1")
        assert (status, first["duplicate"]) == (202, False)
        again = await deliver("e1", now + 5, tries=2, **{"Idempotency-Key": "new"})
        assert again == (202, first | {"duplicate": True})
        assert not (await deliver("e2"))[1]["duplicate"]
        refused = await asyncio.gather(
            deliver("e3", secret=OTHER), deliver("e3", now - 3600), deliver("e3", now + 3600)
        )
        assert [status for status, _answer in refused] == [401] * 3
        assert len((await agent.ok("GET", "/api/v1/runs"))["runs"]) == 2


@in_loop
async def test_the_secret_itself_is_a_token_of_gitlab_or_the_password_of_basic(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await with_job(agent)

        def forms(secret: str) -> list[dict[str, str]]:
            basic = base64.b64encode(f"anyone:{secret}".encode()).decode()
            return [{"X-Gitlab-Token": secret}, {"Authorization": f"Basic {basic}"}]

        requests = [*forms(SECRET), *forms(OTHER), {"Authorization": "Basic ü"}, {"Stripe-Signature": "t=,,=,v1"}]
        answers = await asyncio.gather(*(send(agent, b"{}", headers) for headers in requests))
        assert [status for status, _answer in answers] == [202, 202, 401, 401, 401, 401]


@in_loop
async def test_a_ping_and_a_handshake_need_the_proof_and_start_no_run(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        now = await with_job(agent)
        ping = {"X-GitHub-Event": "ping"}
        assert await send(agent, b"{}", signed(b"{}", SECRET) | ping) == (200, {"challenge": ""})
        body = json.dumps({"type": "url_verification", "challenge": "say this"})
        assert await send(agent, body.encode(), slack(body, now, SECRET)) == (200, {"challenge": "say this"})
        assert (await send(agent, body.encode(), slack(body, now, OTHER)))[0] == 401
        assert (await agent.ok("GET", "/api/v1/runs"))["runs"] == []


@in_loop
async def test_a_burst_of_300_events_loses_none(tmp_path: Path) -> None:
    async with prime(tmp_path, slots=0) as agent:
        await with_job(agent)
        bodies = [str(number).encode() for number in range(300)]
        answers = await asyncio.gather(*(send(agent, body, signed(body, SECRET)) for body in bodies))
        assert {status for status, _answer in answers} == {202}
        assert len({answer["run_id"] for _status, answer in answers}) == 300


@in_loop
async def test_a_job_names_the_header_and_the_encoding_of_a_signed_body(tmp_path: Path) -> None:
    mac = hmac.digest(SECRET.encode(), b"{}", "sha256")
    async with prime(tmp_path) as agent:
        for header, encoding, text in (
            ("Authorization", "hex", mac.hex()),
            ("X-Fivetran-Signature-256", "hex", mac.hex().upper()),
            ("X-Shopify-Hmac-Sha256", "base64", base64.b64encode(mac).decode()),
        ):
            assert (await send(agent, b"{}", {header: text}))[0] == 401
            await apply(agent, secret=f"HOOK, signature: {{header: {header}, encoding: {encoding}}}")
            await agent.ok("PUT", "/api/v1/projects/p/secrets/HOOK", {"value": SECRET})
            assert [(await send(agent, body, {header: text}))[0] for body in (b"{}", b"[]")] == [202, 401]


@in_loop
async def test_a_sender_that_needs_a_challenge_gets_one_for_basic(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await with_job(agent)
        async with agent.client.post("/api/v1/projects/p/jobs/order/webhook", data=b"{}") as refused:
            url, passwords = str(refused.url), urllib.request.HTTPPasswordMgrWithDefaultRealm()
        passwords.add_password(None, url, "sns", SECRET)
        client = urllib.request.build_opener(urllib.request.HTTPBasicAuthHandler(passwords))
        with await asyncio.to_thread(client.open, url, b"{}") as response:
            assert response.status == 202
