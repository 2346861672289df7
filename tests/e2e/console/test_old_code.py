"""Old code on the screen Days: from the mark of a change to its diff and its repair."""

from __future__ import annotations

from playwright.sync_api import Page, expect

from tests.e2e.agents import AgentProcess
from tests.e2e.console.browser import cramped
from tests.e2e.console.daily_jobs import WEDNESDAY, apply
from tests.framework.waiting import until


def test_a_click_on_a_change_of_code_opens_its_diff_and_its_repair(agent: AgentProcess, page: Page) -> None:
    def ticks_by_code(job: str) -> dict[int, int]:
        found = agent.client().get(f"/api/v1/projects/p/jobs/{job}/codes")
        return {one["code"]: one["ticks"] for one in found["codes"]}

    apply(agent, {"load": "echo '<b>' 10", "report": "true"}, WEDNESDAY, chain=True)
    until(lambda: ticks_by_code("report") == {1: 3}, "three days of both jobs")
    apply(agent, {"load": "echo '<b>' 20", "report": "true"}, WEDNESDAY, chain=True)

    page.goto(f"{agent.url}/ui/days?until=2024-01-13")
    expect(page.locator("td.old-code")).to_have_count(3)
    page.get_by_role("button", name="diff from version 1 to 2").click()
    dialog = page.get_by_role("dialog")
    expect(dialog.locator(".minus")).to_have_text("-echo '<b>' 10")
    expect(dialog.locator(".plus")).to_have_text("+echo '<b>' 20")
    expect(dialog).to_contain_text("Sun 7 Jan to Tue 9 Jan")
    dialog.get_by_role("button", name="Close").click()

    page.locator("td.old-code").last.click(position={"x": 4, "y": 10})
    page.get_by_role("button", name="View code change").press("Enter")  # the keyboard reaches the same dialog
    dialog.get_by_role("button", name="Close").click()
    page.set_viewport_size({"width": 360, "height": 900})
    expect(page.locator("table.days thead [data-cell]")).to_have_count(7)
    assert cramped(page) == []
    page.get_by_role("button", name="diff from version 1 to 2").click()
    expect(dialog.locator(".plus")).to_be_visible()
    assert cramped(page) == []
    dialog.get_by_role("button", name="Repair old days").click()
    expect(dialog).to_contain_text("6 runs of 2 jobs")
    dialog.get_by_role("button", name="Repair", exact=True).click()
    expect(page.locator("h1 + .state")).to_have_text("Succeeded")
    assert ticks_by_code("load") == {1: 0, 2: 3}

    page.goto(f"{agent.url}/ui/days?until=2024-01-13")
    expect(page.locator("td.complete")).to_have_count(6)
    expect(page.locator("td.old-code, .code-mark")).to_have_count(0)
