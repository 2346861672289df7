"""The web UI asks before it retries an older run, and lists the alerts that were not delivered."""

from __future__ import annotations

from playwright.sync_api import Page, expect

from tests.e2e.agents import AgentProcess
from tests.e2e.console.daily_jobs import MONDAY, TUESDAY, apply, wait_for
from tests.framework.waiting import until


def test_an_older_run_is_retried_only_after_a_confirmation(agent: AgentProcess, page: Page) -> None:
    fails_once = f'[[ "$SCHEDULED_AT" != {MONDAY}* || "$PRIME_ATTEMPT" != 1 ]]'
    apply(agent, {"load": fails_once}, TUESDAY)
    wait_for(agent, open_ticks=1)
    until(lambda: agent.client().get(["runs"], job="load", state="success")["runs"], "the second day is loaded")
    apply(agent, {"load": fails_once}, TUESDAY, catch_up=False)
    (failed,) = agent.client().get(["runs"], job="load", state="failed")["runs"]

    page.goto(f"{agent.url}/ui/runs/{failed['id']}")
    page.get_by_role("button", name="Retry").click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("needs your confirmation")
    expect(dialog.get_by_role("button", name="Retry")).to_be_disabled()
    dialog.get_by_label("Use the run's original definition").check()
    dialog.get_by_label("Rerun although a later run").check()
    dialog.get_by_role("button", name="Retry").click()
    expect(page.locator("h1 + .state")).to_have_text("Succeeded")


def test_an_undelivered_alert_is_shown_and_resent(agent: AgentProcess, page: Page) -> None:
    client = agent.client()
    apply(agent, {"told": "false"}, behavior={"notify": [{"on": "failure", "channels": ["slack://#data"]}]})
    client.put(["projects", "p", "secrets", "NOTIFY_SLACK"], {"value": "neither a token nor a URL"})
    agent.wait_final(agent.submit("told"))
    page.goto(f"{agent.url}/ui/")
    alerts = page.get_by_role("region", name="Undelivered alerts")
    expect(alerts).to_contain_text("slack://#data")
    alerts.get_by_role("button", name="Resend").click()
    until(lambda: any(event["audit"] for event in client.get(["events"])["events"]), "it was sent again")
