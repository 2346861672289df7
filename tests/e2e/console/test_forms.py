"""A colleague who is an operator, and in another time zone, starts jobs and finds their runs."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from playwright.sync_api import Browser, Page, expect

from tests.cli.terminal import on_terminal
from tests.e2e.console.browser import clean_page, cramped
from tests.e2e.value_jobs import Project
from tests.plugins.attempts import write

JOBS = """
import json
from datetime import date, datetime
from pathlib import Path
from typing import Literal

REGIONS = ["eu", "us"]

@prime.job(timezone="Europe/Berlin")
def export(
    sheet: prime.File,
    since: datetime,
    day: date,
    ids: list[int],
    rate: float = 1.5,
    limit: int | None = 100,
    dry_run: bool = True,
    mode: Literal["append", "replace"] = "append",
    regions: list[Literal["eu", "us"]] = REGIONS,
    title: str = "Monthly export",
    tags: list[str] = ["finance"],
    options: dict | None = None,
):
    received = {**locals(), "sheet": [sheet.path.name, sheet.path.read_text()]}
    Path("@ROOT@/received.json").write_text(json.dumps(received, default=str))

@prime.job(cron="0 2 1 1 *", start="2200-01-01")
def cleanup(): ...

@prime.job(for_each=[{"entity": name, "open": False} for name in ("invoices", "invoice_lines")])
def sync(item): ...
"""


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Project]:
    found = Project(tmp_path_factory.mktemp("forms"), JOBS)
    defaults = {"task": {"config": {"INSTALL": "false", "PYTHON": sys.executable}}}
    write(found.root, {"jobs/this.yaml": json.dumps(defaults)})
    found.start()
    try:
        found.apply()
        yield found
    finally:
        found.agent.leave()


@contextmanager
def operator(project: Project, browser: Browser, name: str) -> Iterator[Page]:
    token = project.client.request("tokens", {"name": name, "grants": ["operator@p"]})["token"]
    with clean_page(browser, timezone_id="Asia/Kolkata") as page:
        page.add_init_script(f"sessionStorage.setItem('prime-token', '{token}')")
        yield page


def test_a_task_receives_what_an_operator_enters(project: Project, browser: Browser) -> None:
    received = project.root.parent / "received.json"
    with operator(project, browser, "omar") as page:
        dialog, state = page.get_by_role("dialog"), page.locator("h1 + .state")

        def choose(name: str, text: str) -> None:
            dialog.get_by_label("sheet").set_input_files(
                {"name": name, "mimeType": "text/csv", "buffer": text.encode()}
            )

        page.goto(f"{project.agent.url}/ui/jobs/p/export#run")
        for name in ("title", "tags", "options"):
            expect(dialog.locator(f'[name="param {name}"]')).to_be_disabled()
        expect(dialog.locator(".locked")).to_contain_text("title, tags and options")
        choose("北京.csv", "north")
        dialog.get_by_label("since").fill("2026-03-03T00:00")
        dialog.locator('[name="param day"]').fill("2026-03-04")
        dialog.get_by_label("ids").fill("7\n8")
        dialog.get_by_label("rate").fill("2.5")
        dialog.get_by_label("limit").fill("")
        dialog.get_by_label("dry_run").uncheck()
        dialog.get_by_label("mode").select_option("replace")
        expect(dialog.locator(".effect")).to_contain_text("default for limit, regions, title, tags and options")
        dialog.get_by_role("button", name="Run now").click()
        expect(state).to_have_text("Succeeded")
        first = {
            "sheet": ["__.csv", "north"],
            "since": "2026-03-03 00:00:00+05:30",
            "day": "2026-03-04",
            "ids": [7, 8],
            "rate": 2.5,
            "limit": 100,
            "dry_run": False,
            "mode": "replace",
            "regions": ["eu", "us"],
            "title": "Monthly export",
            "tags": ["finance"],
            "options": None,
        }
        assert json.loads(received.read_text()) == first
        expect(page.locator(".facts")).to_contain_text("sheet = 北京.csv")

        first_url = page.url
        actions = page.get_by_role("group", name="Actions")
        expect(actions.get_by_role("button")).to_have_text(["Run again"])
        actions.get_by_role("button", name="Run again").click()
        expect(dialog.get_by_label("Reuse 北京.csv")).to_be_checked()
        choose("上海.csv", "north")  # the same upload, because its safe name and its content are the same
        dialog.get_by_label("us", exact=True).check()
        dialog.get_by_role("button", name="Run again").click()
        page.wait_for_url(lambda url: url != first_url)
        expect(page.locator(".facts")).to_contain_text("sheet = 上海.csv")
        expect(state).to_have_text("Succeeded")
        assert json.loads(received.read_text()) == first | {"regions": ["us"]}

        page.goto(f"{project.agent.url}/ui/jobs/p/export")
        recent = page.get_by_role("region", name="Run history").get_by_role("listitem")
        expect(recent).to_contain_text(["上海.csv", "北京.csv"])
        expect(recent.first).to_contain_text("Succeeded")
        page.set_viewport_size({"width": 360, "height": 700})
        assert cramped(page) == []

    newer, older = project.client.request("runs?project=p&job=export")["runs"]
    assert newer["params"]["sheet"] == older["params"]["sheet"]
    words = "--host", project.agent.url, "run"
    assert "上海.csv" in on_terminal(*words, "list", "export", folder=project.root)
    assert "北京.csv" in project("run", "show", older["id"])


def test_a_job_without_a_window_asks_for_no_time(project: Project, page: Page) -> None:
    dialog = page.get_by_role("dialog")
    page.goto(f"{project.agent.url}/ui/jobs/p/cleanup#run")
    expect(dialog.locator(".effect")).to_contain_text("Starts a run")
    expect(dialog.get_by_label("Scheduled time")).to_be_hidden()
    dialog.get_by_text("Run as of another time").click()
    dialog.get_by_label("Scheduled time").fill("2020-03-01T12:00")
    dialog.get_by_role("button", name="Run now").click()
    expect(page.locator("h1 + .state")).to_have_text("Succeeded")
    assert project.client.request(f"runs/{project.latest('cleanup')}")["run"]["scheduled_at"].startswith("2020-03-0")


def test_a_scheduled_job_without_a_window_runs_as_of_the_current_minute(project: Project, page: Page) -> None:
    page.goto(f"{project.agent.url}/ui/jobs/p/cleanup#run")
    dialog = page.get_by_role("dialog")
    expect(dialog.locator(".effect")).to_contain_text("Starts a run")
    with page.expect_request("**/jobs/cleanup/runs") as sent:
        dialog.get_by_role("button", name="Run now").click()
    assert json.loads(sent.value.post_data or "")["scheduled_at"].endswith(":00.000Z")
    expect(page.locator("h1 + .state")).to_have_text("Succeeded")


def test_items_that_are_maps_are_labelled_by_what_differs(project: Project, page: Page) -> None:
    page.goto(f"{project.agent.url}/ui/runs/{project.client.run('sync')}")
    expect(page.locator("h1 + .state")).to_have_text("Succeeded")
    expect(page.locator(".timeline .line")).to_contain_text(["entity=invoices", "entity=invoice_lines"])
