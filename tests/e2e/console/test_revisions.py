"""The overview shows the revisions of one deployment as one entry."""

from __future__ import annotations

from playwright.sync_api import Page, expect

from tests.e2e.agents import AgentProcess
from tests.e2e.console.browser import cramped
from tests.e2e.console.daily_jobs import apply, wait_for
from tests.framework.waiting import until

TOTALS = {f"{customer}.total": "true" for customer in ("alder", "birch", "cedar", "elm", "fir")}


def test_one_entry_repairs_all_revised_jobs_and_their_shared_report(agent: AgentProcess, page: Page) -> None:
    apply(agent, TOTALS)
    apply(agent, {"report": "true"}, dependencies=[{"job": name} for name in TOTALS])
    until(lambda: agent.client().get("/api/v1/runs", job="report", state="success")["runs"], "the report succeeds")
    apply(agent, TOTALS, revision=2)
    wait_for(agent, stale_ticks=6)

    page.goto(f"{agent.url}/ui/")
    entry = page.get_by_role("region", name="6 stale days in 6 jobs").locator(".attention > li")
    expect(entry).to_have_count(1)
    expect(entry).to_contain_text("revisions of alder.total, birch.total, cedar.total and 2 more")
    entry.locator("summary").click()
    expect(entry.locator("details")).to_contain_text("fir.total")
    assert cramped(page) == []

    entry.get_by_role("button", name="Repair").click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("6 runs of 6 jobs")
    dialog.get_by_role("button", name="Repair").click()
    wait_for(agent)
