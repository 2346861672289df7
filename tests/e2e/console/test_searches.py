"""The searches of the console: they open what they find, and report "nothing" only if there is nothing."""

from __future__ import annotations

import pytest
from playwright.sync_api import Browser, Locator, Page, Route, expect

from tests.e2e.agents import AgentProcess
from tests.e2e.console.browser import clean_page, hold, redraw

LINES = 7_000
SCRIPT = f"echo first needle; seq {LINES}; printf 'last \\033[31mnee\\033[0mdle\\nold (50%%)\\rnew\\n'"


@pytest.fixture(scope="module")
def run(agent: AgentProcess) -> str:
    agent.apply("load", SCRIPT)
    agent.apply("report", "true")
    run_id: str = agent.wait_final(agent.submit("load"))["id"]
    return run_id


def refuse(route: Route) -> None:
    route.fulfill(status=500, json={"detail": "disk trouble"})


def search_log(page: Page, text: str) -> Locator:
    """Search the log, and return the status."""
    page.get_by_label("Search the log").fill(text)
    return page.locator(".log").get_by_role("status")


def test_the_first_hit_opens_by_enter_and_by_a_click(agent: AgentProcess, run: str, page: Page) -> None:
    page.goto(f"{agent.url}/ui/")
    expect(page.get_by_role("heading", level=1)).to_be_visible()  # before that, the page may load again
    field = page.get_by_label("Search jobs, tables and runs")
    field.fill("load")
    expect(page.get_by_role("option")).to_contain_text("load")
    field.fill("report")
    field.press("Enter")  # while the hit for "load" is still shown
    expect(page).to_have_url(f"{agent.url}/ui/jobs/p/report")
    field.fill(run[:8].upper())
    page.get_by_role("listbox").get_by_role("option").click()
    expect(page).to_have_url(f"{agent.url}/ui/runs/{run}")
    expect(page.get_by_role("listbox")).to_be_hidden()


def test_the_whole_log_is_searched_and_an_old_match_has_its_context(agent: AgentProcess, run: str, page: Page) -> None:
    page.goto(f"{agent.url}/ui/runs/{run}")
    status, here = search_log(page, "NEEDLE"), page.locator(".lines .here > span")
    expect(status).to_have_text("2 of 2")
    expect(here.locator("mark")).to_have_text(["nee", "dle"])
    page.keyboard.press("Enter")
    expect(status).to_have_text("1 of 2")
    expect(here).to_have_text("first needle")
    expect(page.locator(".lines .here + div > span")).to_have_text("1")
    assert here.evaluate("(one) => one.offsetTop - one.closest('.lines').scrollTop") in range(300)
    many = sum("7" in str(number) for number in range(1, LINES + 1))
    expect(search_log(page, "7")).to_have_text(f"{many:,} of {many:,}")
    page.keyboard.press("Enter")
    expect(here).to_have_text("7")
    expect(search_log(page, "(50%)")).to_have_text("1 of 1")
    expect(here).to_have_text("old (50%) new")
    page.get_by_label("Stream").select_option("stderr")
    expect(status).to_have_text("No matches")


def test_earlier_lines_join_the_loaded_ones_although_many_share_a_time(
    agent: AgentProcess, run: str, page: Page
) -> None:
    page.goto(f"{agent.url}/ui/runs/{run}")
    lines = page.locator(".lines > div > span")
    for count in (4000, 6000):
        page.get_by_role("button", name="Show earlier lines").click()
        expect(lines).to_have_count(count)
    assert lines.all_text_contents()[:-2] == [str(number) for number in range(LINES - 5997, LINES + 1)]


def test_a_search_that_is_under_way_or_has_failed_says_so(agent: AgentProcess, run: str, browser: Browser) -> None:
    with clean_page(browser, "status of 500") as page:
        page.goto(f"{agent.url}/ui/runs/{run}")
        held = hold(page, "**/logs/search?*", lambda: search_log(page, "first"))
        status = page.locator(".log").get_by_role("status")
        expect(status).to_have_text("Searching…")
        refuse(held)
        expect(status).to_contain_text("disk trouble")
        page.keyboard.press("Enter")
        expect(status).to_have_text("1 of 1")
        page.route("**/api/v1/jobs?q=*", refuse)
        page.get_by_label("Search jobs, tables and runs").fill("report")
        expect(page.get_by_role("listbox")).to_contain_text("disk trouble")


@pytest.mark.usefixtures("run")
def test_the_jobs_stay_until_those_of_a_new_filter_are_there(agent: AgentProcess, page: Page) -> None:
    page.clock.install()
    page.goto(f"{agent.url}/ui/jobs")
    field, rows = page.get_by_label("Name, description or owner"), page.locator("tbody tr")
    held = hold(page, "**/api/v1/jobs?q=*", lambda: field.fill("nothing"))
    redraw(page)
    assert rows.count() == 2
    held.continue_()
    page.get_by_role("button", name="Clear filters").click()
    expect(rows).to_have_count(2)
    expect(field).to_have_value("")


@pytest.mark.usefixtures("run")
def test_the_graph_finds_a_job_by_a_part_of_its_name(agent: AgentProcess, page: Page) -> None:
    page.goto(f"{agent.url}/ui/graph")
    field = page.get_by_placeholder("Find a job")
    field.fill("nothing")
    field.press("Enter")
    expect(page.get_by_role("status").filter(has_text="“nothing”")).to_be_visible()
    field.fill("REP")
    field.press("Enter")
    expect(page.locator(".node[aria-current]")).to_have_attribute("data-id", "p/report")
