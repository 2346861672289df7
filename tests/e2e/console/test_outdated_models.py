"""An incremental dbt model after a late load: from the overview, the graph and Days to its full refresh."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from tests.api.dbt_jobs import Dbt
from tests.api.dbt_shop import dbt_shop
from tests.e2e.console.browser import cramped
from tests.e2e.console.threaded import in_thread


@asynccontextmanager
async def loaded_late(root: Path) -> AsyncIterator[Dbt]:
    async with dbt_shop(root) as dbt:
        await dbt.house.act("load", "clear", 2, older=True)
        await dbt.house.repair(stale=True)
        dbt.house.written.clear()
        yield dbt


@pytest.fixture
def dbt(tmp_path: Path) -> Iterator[Dbt]:
    with in_thread(loaded_late(tmp_path)) as found:
        yield found


def visit(page: Page, dbt: Dbt, screen: str = "") -> None:
    page.goto(str(dbt.house.agent.client.make_url(f"/ui/{screen}")))


def test_an_outdated_model_leads_to_its_refresh_and_that_of_its_report(dbt: Dbt, page: Page) -> None:
    page.set_viewport_size({"width": 390, "height": 900})
    visit(page, dbt)
    problem = page.get_by_role("region", name="2 out-of-date models")
    expect(problem).to_contain_text("m.orders, Tue 2 Jan")
    expect(page.get_by_role("heading", level=1)).not_to_contain_text("healthy")
    assert cramped(page) == []
    problem.get_by_role("link", name="m.orders").click()
    expect(page.locator(".facts li")).to_contain_text(["incremental", "70 rows", "7 rows written"])

    page.get_by_role("button", name="Full refresh").click()
    dialog = page.get_by_role("dialog")
    expect(dialog.get_by_role("list", name="Models").locator("b")).to_have_count(2)
    assert dbt.house.written == []
    dialog.get_by_role("button", name="Repair").click()
    expect(page.locator("h1 + .state")).to_have_text("Succeeded")
    assert dbt.refreshed == ["orders", "margin"]
    assert sorted(dbt.house.written) == ["models.dbt 3 v1", "report 2 v1", "report 3 v1"]


def test_days_offers_the_refresh_unchecked_and_a_dismissal_ends_the_problem(dbt: Dbt, page: Page) -> None:
    visit(page, dbt, "days?until=2024-01-03")
    row = page.locator(".days tbody tr", has_text="models")
    expect(row.locator(".complete")).to_have_count(2)
    row.locator(".stale").click()
    page.get_by_role("button", name="Repair").click()
    dialog = page.get_by_role("dialog")
    expect(dialog.get_by_label("Full refresh")).not_to_be_checked()
    expect(dialog.get_by_role("button", name="Repair")).to_be_disabled()
    dialog.get_by_label("Full refresh").check()
    expect(dialog.get_by_role("button", name="Repair")).to_be_enabled()

    visit(page, dbt, "jobs/p/report")
    expect(page.get_by_role("button", name="Full refresh of models")).to_be_visible()
    visit(page, dbt)
    page.get_by_role("button", name="Dismiss models").click()
    dialog.get_by_label("Reason").fill("the rows were the same")
    dialog.get_by_role("button", name="Dismiss").click()
    expect(page.get_by_role("heading", level=1)).to_have_text("1 job has stale data")  # the repair left out the report
    expect(page.get_by_role("region", name="out-of-date models")).to_have_count(0)
    assert dbt.house.written == []


def test_a_graph_opens_with_all_its_jobs_and_a_narrow_lineage_with_its_model(dbt: Dbt, page: Page) -> None:
    for width in (1280, 800):  # from left to right, and from top to bottom
        page.set_viewport_size({"width": width, "height": 900})
        visit(page, dbt, "graph")
        expect(page.locator(".stage .node")).to_have_count(7)
        for job in ("load:", "report:"):
            expect(page.locator(".stage").get_by_role("button", name=job)).to_be_in_viewport(ratio=1)

    page.set_viewport_size({"width": 1280, "height": 900})
    page.get_by_label("Search jobs, tables and runs").fill("m.margin")
    page.get_by_role("option", name="m.margin").first.click()
    expect(model := page.locator(".stage").get_by_role("button", name="m.margin:")).to_be_visible()
    page.set_viewport_size({"width": 390, "height": 1400})
    expect(model).to_be_in_viewport(ratio=1)


def test_the_graph_has_the_models_between_load_and_report_and_tables_has_their_kinds(dbt: Dbt, page: Page) -> None:
    visit(page, dbt, "graph")
    names = ("load:", "stage: Complete, table", "orders: Out of date, incremental", "margin:", "report:")
    places = [page.locator(".stage").get_by_role("button", name=name).bounding_box()["x"] for name in names]
    assert places == sorted(set(places))
    expect(page.locator(".stage .edge")).to_have_count(5)
    page.get_by_role("button", name="Collapse models").click()
    expect(page.locator(".stage .node")).to_have_count(3)
    page.get_by_role("button", name="models: Stale, 4 models").click()
    page.get_by_role("button", name="orders: Out of date").click()
    expect(page.get_by_role("heading", level=1)).to_have_text("m.orders")

    visit(page, dbt, "tables")
    page.get_by_role("button", name="Group by job").click()
    expect(page.locator(".of-job")).to_have_text(["load", "models", "External tables"])
    page.get_by_label("Type").select_option("incremental")
    expect(page.locator(".tables .what a")).to_have_text(["m.margin", "m.orders"])
    expect(page.locator(".tables td.right")).to_have_text(["70", "7"] * 2)
