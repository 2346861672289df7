"""People see one wording of a failure everywhere, while scripts keep the released one."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

import pytest

from agent.days.problems.survey.causes import Cause
from agent.runtable.rows.messages import Message
from tests.api.harness import in_loop
from tests.api.incidents import problems
from tests.api.repairing import PLANS, settle
from tests.cli import terminal
from tests.days.problems.alerting import Alerted, alerted
from tests.leader.mail_server import mail_server
from tests.leader.receivers import secret

pytestmark = pytest.mark.system

RELEASED = "nobody has decided in time; a retry asks again"
SHOWN = Message.APPROVAL_EXPIRED.text


async def let_approval_expire(told: Alerted, on: str, *channels: str) -> str:
    spec = told.job("report", on=on, task={"approval": {"within": "1ms"}})
    spec["behavior"]["notify"][0]["channels"] += channels
    await settle(told.house, spec, ticks=1)
    (problem,) = (await problems(told.house.agent))["problems"]
    return str(problem["roots"][0]["run"])


@pytest.mark.parametrize("on", ["failure", "problem"])
@in_loop
async def test_slack_and_mail_bodies_reword_an_expired_approval_but_not_subjects(tmp_path: Path, on: str) -> None:
    async with alerted(tmp_path) as told, mail_server() as mails:
        await secret(told.house.agent, "NOTIFY_MAIL", f"smtp://127.0.0.1:{mails.port}?from=prime@example.com&tls=no")
        await let_approval_expire(told, on, "mail://ann@example.com")
        (slack,), (webhook,), (pager,) = [await told.news(path) for path in ("/slack", "/hook", "/pager")]
    (mail,) = mails.mails
    for text in (slack["text"], mail.get_content()):
        assert (SHOWN in text, RELEASED in text) == (True, False)
    for text in (json.dumps(webhook), json.dumps(pager), mail["Subject"]):
        assert (SHOWN in text, RELEASED in text) == (False, True)


@in_loop
async def test_a_terminal_rewords_an_expired_approval_and_scripts_still_find_it(tmp_path: Path) -> None:
    async with alerted(tmp_path) as told:
        agent = told.house.agent
        run_id = await let_approval_expire(told, "problem")
        host = ("--host", str(agent.client.make_url("")))
        for command in (["run", "show", run_id], ["run", "explain", run_id], ["problems"]):
            words = (await asyncio.to_thread(terminal.on_terminal, *host, *command)).split()
            assert "approval request timed out" in " ".join(words), command
            assert "nobody" not in words, command

        assert RELEASED in (await asyncio.to_thread(terminal.prime, *host, "problems")).out
        (problem,) = (await problems(agent))["problems"]
        assert (problem["why"], problem["why_text"]) == (f"not approved: {RELEASED}", f"not approved: {SHOWN}")
        approval = (await agent.ended(run_id))["instances"][0]
        for view in (approval, approval["attempts"][-1]):
            assert (view["message"], view["message_text"]) == (RELEASED, SHOWN)
        for text, ticks in ((RELEASED, 1), (SHOWN, 1), ("something else", 0)):
            assert len((await agent.ok("POST", PLANS, {"project": "p", "match": text}))["plan"]["ticks"]) == ticks


@in_loop
async def test_slack_names_a_family_once_while_a_webhook_lists_its_members(tmp_path: Path) -> None:
    keys = ["bonn", "jena", "kiel", "ulm"]
    async with alerted(tmp_path) as told:
        await settle(told.house, told.job("load", query="broken", partitions=keys), ticks=len(keys))
        (slack,), (webhook,) = await told.news("/slack"), await told.news("/hook")
    assert slack["text"].startswith("p/load (4 keys) (")
    assert webhook["problem"]["jobs"] == [f"p/load.{key}" for key in keys]


def test_causes_that_were_reworded_before_keep_that_wording_for_scripts() -> None:
    reworded = {cause for cause in Cause if cause.released != cause.value}
    assert reworded == {Cause.FREED, Cause.NOT_FOLLOWED}
