"""Staying on a page: what the user has done there outlasts its refreshes, and each page is readable at any width."""

from __future__ import annotations

from dataclasses import dataclass

import pytest
from playwright.sync_api import Browser, Page, expect

from tests.e2e.agents import AgentProcess
from tests.e2e.console.browser import clean_page, cramped, redraw, reread
from tests.framework.waiting import until

DAILY = 'schedule: {start_date: "2024-01-01", end_date: "2024-01-03", interval: "0 2 * * *"}\n'
NOTE = "the supplier has sent the file of the day before once more, so that this result is of no use to anybody"
STATE = """() => ({
  focus: document.activeElement === window.focused,
  removed: window.removed,
  selection: getSelection().toString(),
  typed: [...document.querySelectorAll('main input')].map((one) => one.value),
  open: [...document.querySelectorAll('main details')].map((one) => one.open),
  scroll: [document.scrollingElement, ...document.querySelectorAll('main *')]
    .filter((one) => one.scrollTop || one.scrollLeft).map((one) => [one.className, one.scrollTop, one.scrollLeft]),
})"""
SETTLE = """(focused) => {
  for (const one of document.querySelectorAll('main *')) one.scrollTo(30, 30);
  scrollTo(0, 40);
  const line = document.querySelector('.panel:not([hidden]) .lines > div > span');
  getSelection().selectAllChildren(line ?? document.querySelector('h1'));
  (window.focused = focused).focus({ preventScroll: true });
  window.removed = [];
  new MutationObserver((changes) => window.removed.push(
    ...changes.flatMap((change) => [...change.removedNodes])
      .filter((one) => one instanceof HTMLElement).map((one) => one.tagName),
  )).observe(document.querySelector('main'), { childList: true, subtree: true });
}"""


@dataclass(frozen=True)
class Scene:
    """The address of the console, and the ids of a failed run and a replay."""

    url: str
    run: str
    replay: str


@pytest.fixture(scope="module")
def scene(agent: AgentProcess) -> Scene:
    agent.apply("load", "true")
    agent.wait_final(agent.submit("load"))
    agent.apply("load", f"seq 300; echo {'wide' * 80}; false", extra=DAILY)
    for number in range(6):
        agent.apply(f"report-{number:02d}", "true", extra="dependencies: [{job: load}]\n")
    client = agent.client()
    sent = {"project": "p", "job": "load", "start": "2024-01-01", "end": "2024-01-02"}
    replay = client.post("/api/v1/replays", sent)["replay"]["id"]
    until(lambda: client.get(f"/api/v1/replays/{replay}")["replay"]["finished_at"], "the replay ends")
    runs = [agent.wait_final(agent.submit("load"))["id"] for _ in range(2)]
    client.post(f"/api/v1/runs/{runs[-1]}/note", {"note": NOTE})
    return Scene(f"{agent.url}/ui/", runs[-1], replay)


def visit(page: Page, scene: Scene, path: str) -> None:
    """Open a page with all its sections."""
    page.goto(scene.url + path.format(run=scene.run, replay=scene.replay))
    expect(page.locator("main h1")).to_be_visible()
    for _level in range(2):
        page.evaluate("for (const one of document.querySelectorAll('main details')) one.open = true")
        expect(page.get_by_text("Loading…")).to_have_count(0)


PAGES = {
    "": ".attention button",
    "jobs": "tbody .name",
    "jobs/p/load": ".grid tbody a",
    "runs/{run}": ".timeline .line",
    "runs/{run}?tab=diff": "[role=tab]",
    "runs": "tbody input",
    "graph": ".node",
    "replays": "tbody .name",
    "replays/{replay}": "a.cell",
    "cluster": "tbody button",
}


@pytest.mark.parametrize(("path", "focused"), PAGES.items())
def test_a_page_keeps_scroll_position_focus_selection_and_open_sections(
    scene: Scene, page: Page, path: str, focused: str
) -> None:
    page.set_viewport_size({"width": 390, "height": 300})
    page.clock.install()
    visit(page, scene, path)
    if path == "runs/{run}":
        expect(page.get_by_role("log")).to_contain_text("widewide")
        page.get_by_label("Search the log").fill("2")
    page.locator(focused).first.evaluate(SETTLE)
    before = page.evaluate(STATE)
    assert (before["focus"], bool(before["selection"]), bool(before["scroll"])) == (True, True, True)
    redraw(page)
    reread(page)
    assert page.evaluate(STATE) == before


@pytest.mark.parametrize(
    ("path", "field"),
    [
        ("", "Search jobs, tables and runs"),
        ("jobs", "Name, description or owner"),
        ("runs/{run}", "Search the log"),
        ("runs/{run}?tab=notes", "Note"),
        ("runs", "Job"),
        ("graph", "Job"),
    ],
)
def test_typing_goes_on_across_refreshes(scene: Scene, page: Page, path: str, field: str) -> None:
    page.clock.install()
    visit(page, scene, path)
    page.get_by_label(field, exact=True).focus()
    for letters, refresh in (("re", redraw), ("po", reread), ("rt", redraw)):
        page.keyboard.type(letters)
        refresh(page)
    expect(page.get_by_label(field, exact=True)).to_have_value("report")


def test_a_log_keeps_its_place_when_the_reason_above_it_goes(agent: AgentProcess, page: Page) -> None:
    agent.apply("marked", "seq 300; false")
    run = agent.wait_final(agent.submit("marked"))["id"]
    page.goto(f"{agent.url}/ui/runs/{run}")
    log = page.get_by_role("log")
    expect(log).to_contain_text("300")
    page.get_by_label("Search the log").fill("150")
    top = log.evaluate("(one) => one.scrollTop")
    agent.client().post(f"/api/v1/runs/{run}/mark", {"state": "success", "reason": "by hand"})
    reread(page)
    expect(page.locator("h1 + .state")).to_have_text("Succeeded")
    assert log.evaluate("(one) => one.scrollTop") == top > 0
    expect(page.get_by_label("Search the log")).to_be_focused()


def test_a_row_keeps_the_focus_when_it_moves_up(scene: Scene, agent: AgentProcess, page: Page) -> None:
    agent.apply("zebra", "false")
    page.goto(f"{scene.url}jobs")
    page.get_by_label("Select zebra").check()
    agent.wait_final(agent.submit("zebra"))
    expect(page.locator("tbody tr").last).not_to_contain_text("zebra")
    expect(page.get_by_label("Select zebra")).to_be_focused()
    expect(page.get_by_label("Select zebra")).to_be_checked()


def test_a_bar_leads_to_its_own_run_after_a_refresh(scene: Scene, page: Page) -> None:
    page.goto(f"{scene.url}jobs?q=load")
    strip = page.locator(".strip")
    strip.hover(position={"x": 128, "y": 15})
    aimed = strip.get_attribute("href") or ""
    assert scene.run not in aimed
    reread(page)
    page.mouse.down()
    page.mouse.up()
    expect(page).to_have_url(scene.url + aimed.removeprefix("/ui/"))


def test_a_failed_refresh_keeps_the_page_and_says_so(scene: Scene, browser: Browser) -> None:
    with clean_page(browser, "status of 500") as page:
        visit(page, scene, "runs/{run}")
        page.route("**/explain", lambda route: route.fulfill(status=500, json={"detail": "disk trouble"}))
        reread(page)
        expect(page.locator("#notices")).to_contain_text("disk trouble")
        expect(page.get_by_role("log")).to_be_visible()
        page.unroute("**/explain")
        reread(page)
        expect(page.locator("#notices")).to_be_hidden()


@pytest.mark.parametrize("path", ["runs/0000000000000000", "jobs/p/load/more"])
def test_a_page_that_does_not_exist_keeps_saying_so(scene: Scene, browser: Browser, path: str) -> None:
    with clean_page(browser, "status of 404") as page:
        page.clock.install()
        visit(page, scene, path)
        redraw(page)
        expect(page.get_by_role("heading", level=1)).to_have_text("Not found")


def test_no_page_has_text_in_a_column_of_a_few_letters(scene: Scene, page: Page) -> None:
    found = {}
    for path in PAGES:
        visit(page, scene, path)
        for width in (1360, 800, 360):
            page.set_viewport_size({"width": width, "height": 900})
            found[path, width] = cramped(page)
    assert {where: texts for where, texts in found.items() if texts} == {}
