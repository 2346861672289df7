"""The message to an approver, through each channel to receivers on loopback."""

from __future__ import annotations

import json
from pathlib import Path
from urllib.parse import parse_qsl

from aiohttp import web

from agent.runtable import levels
from agent.runtable.notify.notification_delivery import TEXT_MAX
from agent.runtable.notify.notifications import CUT
from tests.api.harness import in_loop, prime
from tests.leader.mail_server import mail_server
from tests.leader.receivers import apply, delivering, hook_to, job, receiver, secret, waiting

TEXT = "Publish ~12~ *rows* <!channel> & more?\nBcc: other@example.com"
CHANNELS = "['slack://#hook', 'slack://#app', 'pagerduty://#duty', 'mail://ann@example.com']"


def asking(text: str, behavior: str) -> dict[str, str]:
    return job("report", behavior, f"  approval: {json.dumps({'text': text})}\n")


async def accepts(_request: web.Request) -> web.StreamResponse:
    return web.json_response({"ok": True})


@in_loop
async def test_each_channel_gets_each_question_once_as_text_with_a_link(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent, receiver() as server, mail_server() as mails:
        await agent.apply()
        server.answers["/chat.postMessage"] = [accepts]
        await secret(agent, "NOTIFY_SLACK_HOOK", f"{server.url}/slack")
        await secret(agent, "NOTIFY_SLACK_APP", "xoxb-1")
        await secret(agent, "NOTIFY_PAGERDUTY", "k" * 32)
        await secret(agent, "NOTIFY_MAIL", f"smtp://127.0.0.1:{mails.port}?from=prime@example.com&tls=no")
        rules = f"  notify: [{{on: approval, channels: {CHANNELS}}}, {{on: retry, channels: {CHANNELS}}}]\n"
        assert await apply(agent, asking(TEXT, rules + hook_to(f"{server.url}/hook", "approval"))) == []
        async with delivering(agent, public_url=server.url, slack_url=server.url, pagerduty_url=f"{server.url}/duty"):
            run_id = (await agent.submit("report"))["id"]
            for option in ("Reject", "Approve"):
                await agent.until(lambda: agent.replica.table.asking and not waiting(agent))
                told = json.loads(server.got["/hook"][-1][1])
                path = f"/api/v1/runs/{told['run']}/instances/{told['instance']}/decision"
                await agent.ok("POST", path, {"options": [option], "attempt": told["attempt"]})
                if (await agent.ended(run_id))["state"] == "failed":
                    await agent.ok("POST", f"/api/v1/runs/{run_id}/retry", {})
            await agent.until(lambda: not waiting(agent))
    assert [*map(len, (mails.mails, *server.got.values()))] == [2] * 5
    link = f"{server.url}/ui/runs/{run_id}?question=approve-container"
    assert (told["event"], told["message"], told["url"], told["error"]) == ("approval", TEXT, link, None)
    for post in json.loads(server.got["/slack"][0][1]), dict(parse_qsl(server.got["/chat.postMessage"][0][1].decode())):
        assert post["mrkdwn"] in {False, "false"}
        assert "~12~ *rows* &lt;!channel&gt; &amp; more?" in post["text"]
        assert post["text"].endswith(link)
    incident = json.loads(server.got["/duty"][0][1])
    assert (incident["payload"]["severity"], incident["payload"]["class"]) == ("info", "approval")
    assert run_id not in incident["dedup_key"], "that is the key of the run's failure"
    mail = mails.mails[0]
    assert (mail["Bcc"], set(mails.recipients)) == (None, {"ann@example.com"})
    assert mail["Subject"].endswith("waiting for approval")
    assert all(part in mail.get_content() for part in (*TEXT.splitlines(), link, "until"))


@in_loop
async def test_a_message_says_that_its_question_is_cut_or_no_longer_open(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent, receiver() as server:
        await agent.apply()
        await secret(agent, "NOTIFY_SLACK", f"{server.url}/slack")
        await apply(agent, asking("x" * (TEXT_MAX + 1), "  notify: [{on: approval, channels: ['slack://#a']}]\n"))
        run_id = (await agent.submit("report"))["id"]
        await agent.until(lambda: waiting(agent))
        await agent.ok("POST", f"/api/v1/runs/{run_id}/cancel", {})
        async with delivering(agent):
            await agent.until(lambda: not waiting(agent))
    text = json.loads(server.got["/slack"][0][1])["text"]
    assert all(part in text for part in (CUT, "no longer open", f"prime run show {run_id}"))


@in_loop
async def test_a_mixed_cluster_notifies_of_an_approval(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent, receiver() as server:
        agent.replica.table.rows.level = levels.PREVIOUS
        await apply(agent, asking(TEXT, hook_to(f"{server.url}/hook", "approval")))
        async with delivering(agent):
            await agent.submit("report")
            await agent.until(lambda: agent.replica.table.asking and not waiting(agent))
    assert json.loads(server.got["/hook"][0][1])["event"] == "approval"


@in_loop
async def test_slack_gets_no_control_characters(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent, receiver() as server:
        await agent.apply()
        await secret(agent, "NOTIFY_SLACK_HOOK", f"{server.url}/slack")
        await apply(agent, asking("a\x1bb\u202ec", "  notify: [{on: approval, channels: ['slack://#hook']}]\n"))
        async with delivering(agent):
            await agent.submit("report")
            await agent.until(lambda: agent.replica.table.asking and not waiting(agent))
    assert "a b c" in json.loads(server.got["/slack"][0][1])["text"]
