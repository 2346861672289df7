"""A group of similar jobs in the graph, and the form that runs a job with them."""

from __future__ import annotations

from playwright.sync_api import Page, expect

from tests.e2e.agents import AgentProcess
from tests.e2e.console.browser import cramped

JOIN = """\
dependencies: [{job: "ingest.*"}]
params:
  since: {type: date}
  mode: {choices: [append, replace], default: replace}
  days: {type: integer, choices: [1, 7]}
"""


def test_a_job_runs_with_its_upstream_jobs_which_the_graph_folds(agent: AgentProcess, page: Page) -> None:
    for name in "abc":
        agent.apply(f"ingest.{name}", "true")
    agent.apply("join", "echo {{ .params.since }} {{ .params.mode }} {{ .params.days }}", extra=JOIN)
    page.goto(f"{agent.url}/ui/jobs/p/join")
    page.get_by_role("button", name="Run now").click()
    dialog = page.get_by_role("dialog")
    fields = ["since (required)", "mode", "days (required)", "Scheduled time", "Jobs to run", "Start time"]
    expect(dialog.locator(".field > span")).to_have_text(fields)
    dialog.get_by_label("since").fill("2026-03-01")
    dialog.get_by_label("days").select_option("7")
    dialog.get_by_label("Jobs to run").select_option("upstream")
    expect(dialog.locator(".effect")).to_contain_text("3 other jobs")
    expect(dialog.get_by_label("Wait for dependencies")).to_be_disabled()
    dialog.get_by_role("button", name="Run now").click()
    expect(page.locator("h1 + .state")).to_have_text("Succeeded")
    expect(page.get_by_role("log")).to_contain_text("2026-03-01 replace 7")
    assert len(agent.client().get(["runs"])["runs"]) == 4

    page.goto(f"{agent.url}/ui/graph?project=p")
    expect(page.locator(".node")).to_have_count(4)
    page.get_by_label("Group jobs", exact=True).fill("ingest.*")
    page.keyboard.press("Enter")
    expect(page.locator(".node")).to_have_text(["ingest.* (3 jobs)", "join"])
    expect(page.locator(".stage .edge")).to_have_count(1)
    page.set_viewport_size({"width": 360, "height": 900})
    assert cramped(page) == []
    page.get_by_role("button", name="ingest.* (3 jobs)").click()
    expect(page.locator(".node")).to_have_count(4)
    expect(page.get_by_label("Group jobs", exact=True)).to_have_value("")
