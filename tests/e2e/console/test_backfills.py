"""Days that were never loaded are backfilled in the console, which draws the progress as jobs by days."""

from __future__ import annotations

from pathlib import Path

from playwright.sync_api import Browser, Page, expect

from tests.e2e.agents import AgentProcess
from tests.e2e.console.browser import clean_page, cramped
from tests.e2e.console.daily_jobs import TUESDAY, WEDNESDAY, apply

DAY = "{{ .DSTART | Date }}"


def test_days_are_backfilled_cancelled_and_resumed(agent: AgentProcess, page: Page, tmp_path: Path) -> None:
    load = f"until [ -e {tmp_path}/go ]; do sleep 0.2; done; [ {DAY} != 2024-01-08 ]"
    scripts = {"load": load, "sum": f"echo {DAY} >> {tmp_path}/summed"}
    apply(agent, scripts, WEDNESDAY, chain=True, catch_up=False)
    page.goto(f"{agent.url}/ui/days?until={TUESDAY}")
    row, dialog = page.locator("tr", has_text="sum"), page.get_by_role("dialog")
    row.get_by_label(" 7 Jan: never loaded").drag_to(row.get_by_label(" 9 Jan: never loaded"))
    page.get_by_role("button", name="Backfill").click()
    dialog.get_by_label("Include upstream jobs").check()
    expect(dialog.get_by_role("list", name="Plan").get_by_text("3 runs, Sun 7 Jan to Tue 9 Jan 2024")).to_have_count(2)
    dialog.get_by_role("button", name="Backfill").click()
    expect(page.get_by_role("heading", level=1)).to_have_text("Backfill of 2 jobs, Sun 7 Jan to Tue 9 Jan")
    expect(page.get_by_label("load, Sun 7 Jan: 1 running")).to_be_visible()
    page.get_by_role("button", name="Cancel", exact=True).click()
    dialog.get_by_role("button", name="Cancel backfill").click()
    expect(page.locator("h1 + .state")).to_have_text("Cancelled")
    (tmp_path / "go").touch()
    page.get_by_role("button", name="Resume").click()
    dialog.get_by_role("button", name="Resume").click()
    expect(page.locator("h1 + .state")).to_have_text("Failed")
    expect(page.locator("a.cell")).to_have_text(["✓", "✕", "✓", "✓", "\N{EN DASH}", "✓"])
    expect(page.get_by_role("img", name="2 succeeded, 1 failed", exact=True).locator("rect")).to_have_count(3)
    assert sorted((tmp_path / "summed").read_text().split()) == ["2024-01-07", "2024-01-09"]
    page.set_viewport_size({"width": 360, "height": 900})
    assert cramped(page) == []
    page.get_by_role("link", name="sum", exact=True).click()
    expect(page.locator(".grid tbody a")).to_have_count(2)


def test_a_plan_asks_about_older_ticks_and_names_the_cure(agent: AgentProcess, page: Page, tmp_path: Path) -> None:
    schedule = f'schedule: {{start_date: "2024-01-07", end_date: "{WEDNESDAY}", interval: "0 2 * * *"}}'
    task = f"task: {{name: shell, window: {{size: 1d}}, config: {{SCRIPT: 'echo {DAY} >> {tmp_path}/loaded'}}}}"
    spec = {"path": "job.yaml", "yaml": f"version: 3\nname: guarded\nowner: tests\n{schedule}\n{task}\n"}
    agent.client().post("/api/v1/projects/p/namespaces/n/jobs", {"specs": [spec]})
    report = {"scheduled_at": f"{WEDNESDAY}T02:00:00Z", "state": "success"}
    agent.client().post("/api/v1/projects/p/jobs/guarded/imported", report)
    page.goto(f"{agent.url}/ui/days?search=guarded&until={TUESDAY}")
    page.get_by_label(" 8 Jan: never loaded").click()
    page.get_by_role("button", name="Backfill").click()
    dialog = page.get_by_role("dialog")
    expect(dialog.locator("code")).to_contain_text(["needs_ticks: all"])
    expect(dialog.get_by_role("button", name="Backfill")).to_be_disabled()
    dialog.get_by_label("older than the latest successful run").check()
    dialog.get_by_role("button", name="Backfill").click()
    expect(page.locator("h1 + .state")).to_have_text("Succeeded")
    assert (tmp_path / "loaded").read_text() == "2024-01-08\n"


def test_the_plan_of_a_replay_shows_the_windows(agent: AgentProcess, browser: Browser) -> None:
    apply(agent, {"windowed": "true"}, WEDNESDAY, catch_up=False)
    with clean_page(browser, "status of 422", timezone_id="UTC") as page:  # the first days are after the schedule's end
        page.goto(f"{agent.url}/ui/jobs/p/windowed")
        page.get_by_role("button", name="Backfill").click()
        page.get_by_role("button", name="Replay instead").click()
        for label in ("First scheduled date", "Last scheduled date"):
            page.get_by_label(label).fill(TUESDAY)
        times = ["8 Jan 2024 00:00", "9 Jan 2024 00:00", "9 Jan 2024 02:00"]
        expect(page.get_by_role("list", name="Windows").locator("time")).to_have_text(times)


def test_run_now_asks_for_the_day_of_the_data(agent: AgentProcess, page: Page) -> None:
    apply(agent, {"daily": "echo loads $DSTART"}, WEDNESDAY, catch_up=False)
    page.goto(f"{agent.url}/ui/jobs/p/daily")
    page.get_by_role("button", name="Run now").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Data date").fill("2020-01-01")
    expect(dialog.locator(".effect")).to_contain_text("No scheduled run")
    dialog.get_by_label("Data date").fill("2024-01-08")
    expect(dialog.locator(".effect")).to_contain_text("2024-01-08")
    dialog.get_by_role("button", name="Run now").click()
    expect(page.get_by_role("log")).to_contain_text("loads 2024-01-08")
