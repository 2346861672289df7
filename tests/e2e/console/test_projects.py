"""The console with two projects that have a job of the same name."""

from __future__ import annotations

import pytest
from playwright.sync_api import Page, expect

from tests.e2e.agents import AgentProcess
from tests.e2e.console.browser import cramped
from tests.e2e.console.daily_jobs import apply, wait_for
from tests.framework.waiting import until


@pytest.fixture(scope="module", autouse=True)
def _failures(agent: AgentProcess) -> None:
    apply(agent, {"orders": "exit 1"}, project="shop")
    apply(agent, {"orders": "echo no file; exit 2"}, project="finance")
    wait_for(agent, open_ticks=2)


def test_jobs_have_their_project_unless_it_is_chosen(agent: AgentProcess, page: Page) -> None:
    for screen in ("runs", "jobs", ""):
        page.goto(f"{agent.url}/ui/{screen}")
        for name in ("shop/orders", "finance/orders"):
            expect(page.locator("main .what", has_text=name)).to_be_visible()
    page.get_by_role("button", name="Repair all").click()
    for name in ("shop/orders", "finance/orders"):
        expect(page.get_by_role("list", name="Plan")).to_contain_text(name)
    page.goto(f"{agent.url}/ui/?project=shop")
    expect(page.locator(".attention .what > p").first).to_have_text("orders")


def test_the_search_field_has_room_beside_the_choice_of_a_project(agent: AgentProcess, page: Page) -> None:
    page.goto(f"{agent.url}/ui/runs")
    expect(page.get_by_label("Project", exact=True)).to_be_visible()
    for width in (320, 360, 500, 700, 900, 1100):
        page.set_viewport_size({"width": width, "height": 900})
        assert page.locator("#find").evaluate("(field) => field.offsetWidth") >= 112, width
        assert cramped(page) == [], width


def test_dismiss_keeps_to_the_chosen_project(agent: AgentProcess, page: Page) -> None:
    page.goto(f"{agent.url}/ui/?project=shop")
    with page.expect_request("**/problems/dismiss") as asked:
        page.get_by_role("button", name="Dismiss orders").click()
    assert '"project":"shop"' in (asked.value.post_data or "")
    expect(page.get_by_role("dialog")).to_contain_text("Dismiss this problem in shop")


def test_the_overview_is_not_healthy_while_runs_wait_for_an_absent_agent(agent: AgentProcess, page: Page) -> None:
    apply(agent, {"fine": "true"}, project="calm")
    until(lambda: agent.client().get("/api/v1/runs", project="calm", state="success")["runs"], "its tick has run")
    finding = {"kind": "notes", "count": 1, "verdict": "Some jobs are waiting for a lost agent or a deleted job"}
    note = {"notes": ["agent a2 is lost, and 1 run waits for it"], "findings": [finding]}
    page.route("**/api/v1/problems?*", lambda route: route.fulfill(json=route.fetch().json() | note))
    page.goto(f"{agent.url}/ui/?project=calm")
    expect(page.get_by_role("heading", level=1)).to_have_text("Some jobs are waiting for a lost agent or a deleted job")
    expect(page.get_by_text(note["notes"][0])).to_be_visible()
    page.unroute_all(behavior="wait")


def test_a_report_that_is_older_than_its_agent_is_read_again(agent: AgentProcess, page: Page) -> None:
    apply(agent, {"idle": "true"}, project="past", catch_up=False)
    old = agent.client().get("/api/v1/problems", project="past", consistent=True) | {"notes": ["old"]}
    old["meta"]["outdated"] = True
    answers = [old]
    page.route("**/api/v1/problems?*", lambda route: route.fulfill(json=answers.pop()) if answers else route.fallback())
    page.goto(f"{agent.url}/ui/?project=past")
    expect(page.get_by_role("heading", level=1)).to_have_text("All jobs are healthy")
    page.unroute_all(behavior="wait")


def test_an_outdated_overview_is_read_again(agent: AgentProcess, page: Page) -> None:
    apply(agent, {"idle": "true"}, project="earlier", catch_up=False)
    old = agent.client().get("/api/v1/overview", project="earlier", consistent=True) | {"counts": {}}
    old["meta"]["outdated"] = True
    answers = [old]
    page.route("**/api/v1/overview?*", lambda route: route.fulfill(json=answers.pop()) if answers else route.fallback())
    page.goto(f"{agent.url}/ui/?project=earlier")
    expect(page.get_by_role("heading", level=1)).to_have_text("All jobs are healthy", timeout=45_000)  # not a minute
    page.unroute_all(behavior="wait")
