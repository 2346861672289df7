"""A failed day of a backfill has the same date and state on every screen, and in `prime problems`."""

from __future__ import annotations

import json
import re
from contextlib import chdir
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from agent.cli.main import cli
from tests.e2e.agents import AgentProcess
from tests.e2e.console.browser import cramped
from tests.e2e.console.daily_jobs import wait_for

PROJECT = "version: 1\nproject: {name: p, config: {executor: process}}\nnamespaces: [{name: n, job: {path: jobs}}]\n"
JOBS = '''\
import prime

DAYS = {"cron": "0 2 * * *", "start": "2024-01-07", "schedule": {"end_date": "2024-01-10"}, "window": "1d"}


@prime.job(**DAYS, writes=["raw.orders"], retries=0)
def orders(run):
    """<b>Loads</b> one day."""
    rows = {7: [1, 2], 9: [3]}
    return rows[run.day.day]


@prime.job(**DAYS, needs=[orders], reads=["raw.orders"], writes=["mart.daily"])
def daily(orders):
    return sum(orders)
'''
DAY = "Mon 8 Jan 2024"


def test_a_failed_day_has_one_date_and_one_state_everywhere(
    agent: AgentProcess, page: Page, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    def prime(*arguments: str) -> str:
        with chdir(tmp_path):
            cli(["--host", agent.url, *arguments], standalone_mode=False)
        return capsys.readouterr().out

    def screen(name: str) -> None:
        page.get_by_role("navigation").get_by_role("link", name=name).click()

    (tmp_path / "jobs").mkdir()
    (tmp_path / "optimus.yaml").write_text(PROJECT)
    (tmp_path / "jobs" / "jobs.py").write_text(JOBS)
    prime("job", "apply")
    page.goto(f"{agent.url}/ui/jobs/p/orders")
    expect(page.locator(".code .own")).to_have_text(JOBS.splitlines()[5:10])
    page.get_by_role("button", name="Backfill").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("First day").fill("2024-01-07")
    dialog.get_by_label("Last day").fill("2024-01-09")
    dialog.get_by_label("Include downstream jobs").check()
    expect(dialog).to_contain_text("Starts 6 runs of 2 jobs")
    dialog.get_by_role("button", name="Backfill").click()
    expect(page.locator("h1 + .state")).to_have_text("Failed")
    wait_for(agent, open_ticks=2)
    assert re.search(r"failed.*2024-01-08|2024-01-08.*failed", prime("problems"), re.DOTALL)

    screen("Overview")
    problem = page.locator(".attention > li")
    expect(problem.locator("> .state")).to_have_text(["Failed"])
    expect(problem.locator(".since time")).to_have_text(DAY)

    page.goto(f"{agent.url}/ui/days?until=2024-01-09")
    expect(page.locator(".days tbody th")).to_have_text(["orders", "daily"])
    expect(page.locator(".days tbody tr").first.locator(".missing")).to_have_attribute(
        "aria-label", "Mon 8 Jan: missing"
    )

    screen("Jobs")
    row = page.locator("#rows tr").first
    expect(row.locator(".status")).to_have_text("Failed")
    expect(row.locator(".lacking time")).to_have_text(DAY)
    expect(row.locator(".strip")).to_have_attribute("aria-label", "Last 3 runs: 2 succeeded, 1 failed")

    row.get_by_role("link", name="orders").click()
    expect(page.locator("h1 + .state")).to_have_text("Failed")
    expect(page.locator(".record > li", has_text="Failed").get_by_role("link")).to_have_text(DAY)
    columns = page.locator(".grid thead a")
    expect(columns.first).to_have_attribute("aria-label", "Run for Sun 7 Jan 2024: Succeeded")
    page.get_by_label(f"Run for {DAY}: Failed").click()

    expect(page.get_by_role("heading", level=1)).to_have_text(f"orders, {DAY}")
    expect(page.locator("h1 + .state")).to_have_text("Failed")
    expect(page.locator(".facts").get_by_role("link")).to_have_text("Backfill")
    page.get_by_role("button", name="jobs/jobs.py, line 10").click()
    expect(page.locator(".code .failed")).to_have_text("    return rows[run.day.day]")
    expect(page.locator(".code .string", has_text="Loads")).to_have_text('"""<b>Loads</b> one day."""')
    page.set_viewport_size({"width": 360, "height": 900})
    assert cramped(page) == []
    page.set_viewport_size({"width": 1280, "height": 900})

    screen("Graph")
    expect(page.get_by_role("button", name="orders: Failed").locator(".day")).to_have_count(7)

    screen("Tables")
    page.get_by_role("link", name="raw.orders").click()
    expect(page.get_by_role("button", name="raw.orders: Missing data")).to_be_visible()
    missing = page.locator(".tick-list tr", has=page.get_by_role("img", name="missing"))
    expect(missing.get_by_role("link")).to_have_text(DAY)

    screen("Runs")
    expect(page.locator(".runs tbody tr", has_text="Failed").locator(".next, .recent")).to_have_text([DAY, "Backfill"])
    page.locator(".runs tbody tr", has_text="Sun 7 Jan").get_by_role("link", name="orders").click()
    page.get_by_role("tab", name="Outputs").click()
    expect(page.locator(".value")).to_have_text(re.compile(r"^list.*, 2 items, \d+ bytes$"))
    with page.expect_download() as saved:
        page.get_by_role("button", name="Download result").click()
    assert len(json.loads(saved.value.path().read_text())) == 2
