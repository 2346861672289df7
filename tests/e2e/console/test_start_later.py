"""The form that runs a job can start it later."""

from __future__ import annotations

from datetime import datetime, timedelta
from zoneinfo import ZoneInfo

from playwright.sync_api import Browser, expect

import prime
from tests.e2e.agents import AgentProcess
from tests.e2e.console.browser import clean_page

ZONE = "Asia/Tokyo"


def test_a_run_starts_later_in_the_browsers_time_zone(agent: AgentProcess, browser: Browser) -> None:
    agent.apply("reload", "true")
    start = datetime.now(ZoneInfo(ZONE)).replace(second=0, microsecond=0) + timedelta(days=2)
    with clean_page(browser, timezone_id=ZONE) as page:
        page.goto(f"{agent.url}/ui/jobs/p/reload")
        page.get_by_role("button", name="Run now").click()
        dialog = page.get_by_role("dialog")
        dialog.get_by_text("Start later").click()
        for days, reason in ((-3, "in the past"), (40, "at most 31 days"), (0, ZONE)):
            dialog.get_by_label("Start time").fill(f"{start + timedelta(days=days):%FT%R}")
            expect(dialog.locator(".effect")).to_contain_text(reason)
        dialog.get_by_role("button", name="Run later").click()
        expect(page.locator(".why")).to_contain_text("Starts on")
    (run,) = prime.Client("p", agent.url).runs("reload")
    times = {datetime.fromisoformat(run[name]) for name in ("start_at", "scheduled_at")}
    assert (run["state"], times) == ("queued", {start})
