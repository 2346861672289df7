"""A watcher as part of its job, in the web UI and the terminal."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from playwright.sync_api import Page, expect

from tests.e2e.agents import AgentProcess
from tests.e2e.watchers.shop import Shop

JOBS: Final = """
def orders():
    yield from read("orders")

@prime.job(trigger={"watch": {"function": orders, "every": 1}})
def ship(event): ...

@prime.job(trigger={"success": [ship]})
def report(): ...

@prime.job(trigger={"files": {"pattern": str(DATA / "*.csv"), "settle": "0s"}})
def load(event):
    raise KeyError("amount")

@prime.job(cron="@continuous")
def poll():
    raise ConnectionError("the API is down")
"""


def test_a_watcher_is_shown_and_switched_with_its_job(agent: AgentProcess, page: Page, tmp_path: Path) -> None:
    shop = Shop(agent, tmp_path)
    shop.send("orders", "1")
    (shop.data / "sales.csv").touch()
    shop.apply(JOBS)
    shop.wait_runs("load", "failed")
    (event,) = shop.wait_runs("ship", "success")
    shop.wait_runs("poll", "failed")
    shop.wait_watcher("ship", "watching")

    listed = [line.split()[0] for line in shop("job", "list").splitlines()]
    assert listed == ["NAME", "load", "poll", "report", "ship"]
    assert "jobs:orders" in shop("job", "list", "--watchers")
    assert "sales.csv" in shop("problems")
    assert event["id"] in shop("job", "show", "ship")

    page.goto(f"{agent.url}/ui/")
    expect(page.get_by_role("listitem").filter(has_text="The job is failing")).to_contain_text("the API is down")
    page.goto(f"{agent.url}/ui/jobs")
    expect(page.get_by_role("row").filter(has_text="report")).to_contain_text("When ship succeeds")
    expect(page.get_by_role("row").filter(has_text="Watches jobs.")).to_contain_text("ship")
    expect(page.get_by_text("ship--watch")).to_have_count(0)

    page.goto(f"{agent.url}/ui/jobs/shop/ship")
    page.get_by_role("button", name="Disable").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Reason").fill("the queue moves")
    dialog.get_by_role("button", name="Disable").click()
    expect(page.get_by_role("region", name="Watcher")).to_contain_text("Disabled")
    assert "--watch" not in shop("job", "disable", "--all", "--reason", "done")
    page.goto("about:blank")
    shop.end()
