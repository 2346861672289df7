"""A backfill in batches: the console shows both days and executions, and any day leads to the batch's log."""

from __future__ import annotations

import json
from pathlib import Path

from playwright.sync_api import Page, expect

from tests.e2e.agents import AgentProcess
from tests.e2e.console.browser import hold

SCRIPT = """
echo "loads $PRIME_BATCH_TICKS days"
until [ -e {folder}/go ]; do sleep 0.2; done
python3 -c 'raise ConnectionError("the source is down")'
"""


def test_a_batch_counts_once_and_each_day_leads_to_its_log(agent: AgentProcess, page: Page, tmp_path: Path) -> None:
    job = {
        "version": 3,
        "name": "orders",
        "owner": "tests",
        "schedule": {"start_date": "2024-01-01", "end_date": "2024-02-01", "interval": "0 2 * * *"},
        "behavior": {"batch_size": 3},
        "task": {"name": "shell", "window": {"size": "1d"}, "config": {"SCRIPT": SCRIPT.format(folder=tmp_path)}},
    }
    agent.client().post(
        "/api/v1/projects/p/namespaces/n/jobs", {"specs": [{"path": "job.yaml", "yaml": json.dumps(job)}]}
    )
    page.goto(f"{agent.url}/ui/jobs/p/orders")
    page.get_by_role("button", name="Backfill").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("First day").fill("2024-01-08")
    dialog.get_by_label("Last day").fill("2024-01-10")
    expect(dialog).to_contain_text("3 runs of 1 job in 1 execution")
    dialog.get_by_role("button", name="Backfill").click()
    expect(page.get_by_label("orders, Mon 8 Jan: 1 running")).to_be_visible()
    expect(page.locator(".facts")).to_contain_text("3 started in 1 execution")
    page.get_by_role("button", name="Cancel", exact=True).click()
    expect(dialog).to_contain_text("3 unfinished runs")
    dialog.get_by_role("button", name="Close").click()
    (lead,) = agent.client().get("/api/v1/overview", consistent=True)["running"]

    cancel = page.get_by_role("button", name="Cancel", exact=True)
    opening = hold(page, "**/api/v1/runs/**", page.get_by_label("orders, Mon 8 Jan: 1 running").click)
    expect(cancel).to_have_css("pointer-events", "none")  # it would cancel the whole backfill
    opening.continue_()
    expect(page.get_by_role("tabpanel")).to_be_visible()
    cancel.click()
    expect(dialog).to_contain_text("All runs in its batch")
    dialog.get_by_role("button", name="Close").click()
    (tmp_path / "go").touch()
    expect(page.locator(".why")).to_contain_text("ConnectionError: the source is down")
    page.get_by_role("tabpanel").get_by_role("link").click()
    expect(page.get_by_role("log")).to_contain_text("loads 3 days")
    expect(page.locator(".facts")).to_contain_text("batch of 3 runs")
    assert lead["id"] in page.url
