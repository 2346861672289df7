"""The web UI shows a family once, and expands it into its keys."""

from __future__ import annotations

from playwright.sync_api import expect

from tests.e2e.console.browser import cramped
from tests.e2e.console.daily_jobs import MONDAY, apply, wait_for
from tests.framework.waiting import until


def test_a_failed_key_is_found_and_repaired_through_its_family(agent, page, tmp_path):
    fixed = tmp_path / "fixed"
    apply(agent, {"load": f'[ "$PRIME_PARTITION" != zenith ] || [ -e {fixed} ]'}, partitions="customers")
    page.goto(f"{agent.url}/ui/jobs/p/load")
    expect(page.get_by_text("prime partition add customers KEY")).to_be_visible()
    keys = [{"key": key} for key in ("acme", "birch", "zenith")]
    agent.client().post("/api/v1/projects/p/namespaces/n/partitions/customers", {"add": keys})
    until(lambda: len(agent.client().get("/api/v1/runs", state="success")["runs"]) == 2, "two keys are loaded")
    wait_for(agent, open_ticks=1)

    for path in ("", "jobs", "graph", f"days?until={MONDAY}"):
        page.goto(f"{agent.url}/ui/{path}")
        expect(page.locator("main")).to_contain_text("2 of 3")
        expect(page.locator("main")).not_to_contain_text("acme")

    page.get_by_role("link", name="2 of 3").click()
    rows = page.get_by_role("grid").get_by_role("rowheader")
    expect(rows).to_have_text(["zenith", "acme", "birch"])
    assert cramped(page) == []
    page.get_by_role("searchbox", name="Key").fill("bir")
    expect(rows).to_have_text(["birch"])

    dialog = page.get_by_role("dialog")
    page.get_by_role("button", name="Backfill").click()
    dialog.get_by_label("Rerun successful").check()
    expect(dialog).to_contain_text("3 runs of 1 job")
    dialog.get_by_label("Keys").fill("acme, birch")
    expect(dialog).to_contain_text("load (acme, birch)")
    dialog.get_by_role("button", name="Close").click()

    page.get_by_role("button", name="Run now").click()
    dialog.get_by_label("Key").select_option("birch")
    dialog.get_by_role("button", name="Run now").click()
    expect(page.get_by_role("heading", level=1)).to_contain_text("load.birch")

    fixed.touch()
    page.goto(f"{agent.url}/ui/days?until={MONDAY}")
    page.get_by_role("gridcell", name="1 key missing, 2 keys complete").click()
    page.get_by_role("button", name="Repair").click()
    expect(dialog).to_contain_text("load.zenith")
    dialog.get_by_role("button", name="Repair").click()
    wait_for(agent)
