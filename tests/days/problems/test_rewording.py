"""Rewording every cause, risk and remedy changes no problem ID, alert decision or repair plan."""

import pytest
from msgspec.structs import replace

from agent.days.problems.report.reports import Reports
from agent.days.risk_kinds import RiskKind
from agent.util.phrases import Phrase
from agent.util.suggested_commands import SuggestedCommand
from tests.api.backfilling import days
from tests.api.harness import in_loop
from tests.api.incidents import problems
from tests.api.repairing import BAD, PLANS, dismiss, job, settle, short
from tests.days.problems.alerting import alerted, apply_in, stops
from tests.leader.receivers import receiver

pytestmark = pytest.mark.system

NEW = "reworded"


def reword(monkeypatch):
    """Give all causes and risks the same text, reverse all advice, and render commands differently."""
    for enum in Phrase.__subclasses__():
        for phrase in enum:
            monkeypatch.setattr(phrase, "text", NEW)
    monkeypatch.setattr(RiskKind, "short_text", NEW)
    render = SuggestedCommand.__str__
    monkeypatch.setattr(SuggestedCommand, "__str__", lambda command: f"{NEW} {render(command)}".replace(" ", "  "))
    report_of = Reports.of

    async def with_reversed_advice(*arguments):
        report = await report_of(*arguments)
        return replace(report, problems=list(map(reverse, report.problems)), stale=list(map(reverse, report.stale)))

    monkeypatch.setattr(Reports, "of", with_reversed_advice)


def reverse(view):
    fields = [name for name in view.__struct_fields__ if name.endswith("advice")]
    return replace(view, **{name: [text[::-1] for text in getattr(view, name)] for name in fields})


async def incidents(told):
    """Cause and fix problems, and yield after each step."""
    house = told.house

    def subscribed(*arguments, **keys):
        spec = told.job(*arguments, **keys)
        spec["behavior"]["webhook"] += told.job("", on="stale")["behavior"]["webhook"]
        return spec

    house.slow = {"fees"}
    await house.apply(subscribed("fees"))
    await house.agent.until(lambda: house.written)
    await house.act("fees", "cancel", reason="too slow")
    house.down = {"load", "foreign"}
    await apply_in(house.agent, "other", [job("foreign")])
    failing = subscribed("load", days=2), subscribed("report", stops("load"), days=2)
    healthy = subscribed("rates"), subscribed("prices", "rates")
    await settle(house, *failing, *healthy, subscribed("reader", stops("foreign")), ticks=9)
    yield
    await house.repair(**days(1, 1, jobs=["rates"], again=True))
    yield
    await house.act("load", "mark", state="success", reason="loaded by hand")
    yield
    await dismiss(house, "load")
    await house.act("rates", "mark", **BAD)
    yield
    house.down = set()
    await house.repair(all=True)
    yield


async def observe(told):
    """Return prime's decisions, and the causes and risks that it displays."""
    agent = told.house.agent
    report = await problems(agent)
    plan = (await agent.ok("POST", PLANS, {"all": True}))["plan"]
    groups = report["problems"] + report["stale"]
    alerts = [(alert["problem"], alert["state"]) for alert in await told.news()]
    decisions = {
        "problems": [(group["id"], group.get("why"), group["remedy"], len(group["advice"])) for group in groups],
        "offers_repair_all": report["offers_repair_all"],
        "alerts": sorted((facts["kind"], facts["jobs"], facts["key"], state) for facts, state in alerts),
        "ticks": [short(tick) for tick in plan["ticks"]],
        "left_out": [(short(tick), tick["reason"], tick["options"]) for tick in plan["left_out"]],
        "risks": [(risk["risk"], risk["jobs"], risk["needs"]) for risk in plan["risks"]],
        "plans": [await told.house.plan(problems=[group["id"]]) for group in groups],
    }
    causes = [group["why_text"] for group in report["problems"]]
    return decisions, causes + [risk["description"] for risk in plan["risks"]]


async def play(root, server):
    root.mkdir()
    async with alerted(root) as told:
        told.server = server  # an alert's key depends on its endpoint
        steps = [await observe(told) async for _ in incidents(told)]
    return [decisions for decisions, _texts in steps], {text for _decisions, texts in steps for text in texts}


@in_loop
async def test_new_wording_leads_to_the_same_decisions(tmp_path, monkeypatch):
    async with receiver() as server:
        before, old_texts = await play(tmp_path / "before", server)
        reword(monkeypatch)
        after, new_texts = await play(tmp_path / "after", server)
    assert after == before
    assert old_texts.isdisjoint(new_texts)
    assert all(text.startswith(NEW) for text in new_texts)
    sent = {(kind, state) for step in before for kind, _jobs, _key, state in step["alerts"]}
    assert sent >= {("failed", "open"), ("cancelled", "open"), ("stale", "open"), ("failed", "gone")}
