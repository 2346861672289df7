"""One failed load in the web UI: what it blocks looks different, and a long graph stays legible."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, expect

from tests.api.blocked_shop import PARENTS, blocked_shop
from tests.api.harness import Prime
from tests.api.repairing import LATEST, REPLAYS, day, job, warehouse
from tests.e2e.console.browser import clean_page, cramped
from tests.e2e.console.threaded import in_thread


@pytest.fixture(scope="module")
def url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with in_thread(blocked_shop(tmp_path_factory.mktemp("blocked"))) as dbt:
        yield str(dbt.house.agent.client.make_url("/ui"))


def test_days_shows_blocked_days_months_and_only_the_symbols_in_use(url: str, page: Page) -> None:
    page.goto(f"{url}/days?until=2024-01-05")
    expect(page.locator("td.missing")).to_have_count(1)
    expect(page.locator("td.blocked")).to_have_count(6)
    expect(page.locator(".days thead b")).to_have_text(["Dec", "Jan"])
    expect(page.locator(".legend .cell")).to_have_text(["✓", "✕", "↑", "·"])
    page.goto(f"{url}/tables")
    expect(page.locator(".tables .is-failed.state")).to_have_count(1)
    expect(page.locator(".tables .state", has_text="Blocked")).to_have_count(len(PARENTS))


def test_a_long_graph_runs_down_the_window_and_only_the_failure_is_red(url: str, page: Page) -> None:
    page.goto(f"{url}/graph")
    expect(page.locator(".node.is-failed")).to_have_attribute("data-id", "p/load_orders")
    expect(page.locator(".node.is-upstream_failed .note")).to_have_count(len(PARENTS))
    first, last = (page.locator(f'.node[data-id="p/{name}"]') for name in ("load_orders", "mail"))
    expect(last).to_be_in_viewport(ratio=1)
    top, bottom = first.bounding_box(), last.bounding_box()
    assert top is not None
    assert bottom is not None
    assert bottom["y"] - top["y"] > 450
    assert bottom["width"] > 170  # its text is at least 12 pixels high
    assert cramped(page) == []
    last.press("ArrowUp")
    expect(page.locator('.node[data-id="p/report"]')).to_be_focused()


def test_models_are_collapsed_if_neither_direction_is_legible(url: str, page: Page) -> None:
    page.set_viewport_size({"width": 720, "height": 900})
    page.goto(f"{url}/graph")
    expect(page.locator(".node")).to_have_count(5)
    expect(page.locator('.node[data-id="p/mail"]')).to_be_in_viewport(ratio=1)


@asynccontextmanager
async def with_three_failures(root: Path) -> AsyncIterator[Prime]:
    async with warehouse(root) as house:
        await house.apply(job("export", days=3, behavior=LATEST))
        house.down = {"export"}
        await house.agent.ok("POST", REPLAYS, {"project": "p", "job": "export", "start": day(1), "end": day(3)})
        await house.agent.until(lambda: len(house.agent.replica.table.rows.finished) == 3)
        await house.rest()
        yield house.agent


def test_a_plan_does_not_list_the_runs_that_a_later_one_covers(browser: Browser, tmp_path: Path) -> None:
    with in_thread(with_three_failures(tmp_path)) as agent, clean_page(browser) as page:
        page.goto(str(agent.client.make_url("/ui/")))
        page.get_by_role("button", name="Repair export").click()
        dialog = page.get_by_role("dialog")
        expect(dialog.get_by_role("list", name="Plan")).to_contain_text("2 earlier runs")
        assert dialog.locator(".effect").inner_text().count("export") == 1
