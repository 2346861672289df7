"""The console for callers with grants. `pay.report` waits for `ads.clicks`, the failed job of another team."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest
from playwright.sync_api import Browser, Locator, Page, expect

from agent.security import token_file
from agent.service.auth.tokens import new_token
from tests.e2e.agents import AgentProcess
from tests.e2e.console.browser import clean_page, cramped
from tests.framework.waiting import until

ONCE = {"start_date": "2024-01-01", "end_date": "2024-01-02", "interval": "0 2 * * *"}
PARAMS = {"note": {"default": "none"}, "country": {"default": "ID", "pattern": "[A-Z]{2}"}}
FOREIGN = "printed-by-ads"


def apply(agent: AgentProcess, name: str, script: str, **keys: object) -> None:
    job = {"version": 2, "name": name, "owner": f"{name[:3]}@example.com", **keys}
    job |= {
        "behavior": {"catch_up": True, "retry": {"count": 0}},
        "task": {"name": "shell", "config": {"SCRIPT": script}},
    }
    specs = [{"path": "job.yaml", "yaml": json.dumps(job)}]
    agent.client().post(f"/api/v1/projects/shop/namespaces/{name[:3]}/jobs", {"specs": specs})


def last_run(agent: AgentProcess, job: str) -> Any:
    return agent.client().get("/api/v1/runs", project="shop", job=job)["runs"][0]


@pytest.fixture(scope="module")
def teams(tmp_path_factory: pytest.TempPathFactory) -> Iterator[AgentProcess]:
    secret = tmp_path_factory.mktemp("teams") / "bootstrap"
    token_file.create(secret, new_token())
    agent = AgentProcess(secret.parent / "agent", "--executors", "process", "--bootstrap-token", str(secret))
    agent.token = secret.read_text().strip()
    agent.start()
    try:
        apply(agent, "ads.clicks", f"echo {FOREIGN}; exit 3", schedule=ONCE)
        apply(agent, "pay.report", "true", schedule=ONCE, dependencies=[{"job": "ads.clicks"}])
        apply(agent, "pay.import", "exit 3", schedule=ONCE)
        apply(agent, "pay.export", "echo to {{ .params.country }}", params=PARAMS)

        def settled() -> bool:
            found = agent.client().get("/api/v1/problems")
            return (found["open_ticks"], found["unread"]) == (3, 0)

        until(settled, "three ticks are open")
        for job in ("ads.clicks", "pay.import"):
            agent.wait_final(last_run(agent, job)["id"])
        yield agent
    finally:
        agent.leave()


@contextmanager
def signed_in(agent: AgentProcess, browser: Browser, name: str, *grants: str) -> Iterator[Page]:
    """A page on which the agent refuses no request but those without a valid token."""
    token = agent.client().post("/api/v1/tokens", {"name": name, "grants": grants})["token"]
    with clean_page(browser, "401 (Unauthorized)") as page:
        page.goto(f"{agent.url}/ui/")
        for typed in ("wrong", token):
            page.get_by_label("Token").fill(typed)
            page.get_by_label("Token").press("Enter")
            if typed != token:
                expect(page.get_by_role("alert")).to_contain_text("token")
        expect(page.get_by_role("banner")).to_contain_text(name)
        yield page


def visit(page: Page, path: str) -> None:
    page.evaluate("path => import('/ui/js/session.js').then(({ session }) => session.go(path))", f"/ui/{path}")
    expect(page.locator("main:not([aria-busy]) h1")).to_be_visible()


def needs(button: Locator, grant: str) -> None:
    expect(button).to_be_disabled()
    expect(button).to_have_accessible_description(f"Requires the {grant} grant")


def test_a_viewer_of_one_namespace_has_every_screen_and_learns_which_grant_an_action_needs(
    teams: AgentProcess, browser: Browser
) -> None:
    failed, waiting = (last_run(teams, job)["id"] for job in ("pay.import", "pay.report"))
    actions = {
        "": ["Repair pay.import", "Dismiss pay.import", "Dismiss the days downstream of ads.clicks"],
        "jobs/shop/pay.report": ["Run now", "Backfill", "Disable"],
        f"runs/{failed}": ["Retry", "Repair"],
        **{path: [] for path in (f"runs/{waiting}", "days", "jobs", "runs", "graph", "replays", "cluster")},
    }
    with signed_in(teams, browser, "mira", "viewer@shop/pay") as page:
        expect(page.get_by_role("banner")).to_contain_text("viewer@shop/pay")
        for path, buttons in actions.items():
            visit(page, path)
            for name in buttons:
                needs(page.get_by_role("button", name=name, exact=True), "operator@shop/pay")
            expect(page.locator("#notices")).to_be_empty()
            expect(page.locator("main")).not_to_contain_text(FOREIGN)
            expect(page.get_by_role("link", name="ads.clicks")).to_have_count(0)
        needs(page.get_by_role("button", name="Drain"), "admin@*")
        visit(page, "jobs/shop/pay.report")
        expect(page.get_by_text("other team: ads@example.com")).to_be_visible()
        page.get_by_role("button", name="Run now").click(force=True)
        expect(page.locator("#notices")).to_contain_text("operator@shop/pay")
        expect(page.get_by_role("dialog")).to_have_count(0)
        visit(page, f"runs/{waiting}")
        page.reload()  # the tab keeps the token
        expect(page.locator(".why")).to_contain_text("ads@example.com")
        page.set_viewport_size({"width": 360, "height": 700})
        page.locator("#caller summary").click()
        assert cramped(page) == []


def test_an_operator_runs_retries_and_repairs_its_own_jobs_without_overrides(
    teams: AgentProcess, browser: Browser
) -> None:
    with signed_in(teams, browser, "omar", "operator@shop/pay", "viewer@shop/ads") as page:
        dialog = page.get_by_role("dialog")
        visit(page, "jobs/shop/pay.export")
        page.get_by_role("button", name="Run now").click()
        expect(dialog.get_by_label("note")).to_be_disabled()
        expect(dialog).to_contain_text("user@shop/pay")
        dialog.get_by_label("country").fill("SG")
        dialog.get_by_role("button", name="Run now").click()
        expect(page.get_by_role("log")).to_contain_text("to SG")
        teams.wait_final(last_run(teams, "pay.export")["id"])

        visit(page, f"runs/{last_run(teams, 'ads.clicks')['id']}")
        needs(page.get_by_role("button", name="Retry"), "operator@shop/ads")
        failed = last_run(teams, "pay.import")["id"]
        visit(page, f"runs/{failed}")
        page.get_by_role("button", name="Retry").click()
        dialog.get_by_role("button", name="Retry").click()
        expect(page.locator("#notices")).to_contain_text("Retrying")
        assert len(teams.wait_final(failed)["instances"][0]["attempts"]) == 2

        visit(page, "")
        page.get_by_role("button", name="Repair pay.import").click()
        dialog.get_by_role("button", name="Repair").click()
        expect(page.get_by_role("heading", level=1)).to_contain_text("Repair of")
        expect(page.locator("h1 + .state")).to_have_text("Failed")


def test_a_run_that_its_policy_holds_back_says_so(teams: AgentProcess, browser: Browser) -> None:
    policy = {"executors": ["process"], "run_as": "61001", "agents": {"zone": "pci"}}
    teams.client().put("/api/v1/access/file", {"yaml": json.dumps({"namespaces": {"shop/pay": policy}})})
    run = teams.client().post("/api/v1/projects/shop/jobs/pay.export/runs", {})["run"]["id"]
    try:
        with signed_in(teams, browser, "uma", "user@shop/pay") as page:
            visit(page, f"runs/{run}")
            expect(page.locator(".why")).to_contain_text(re.compile("policy.*zone=pci"))
    finally:
        teams.client().post(f"/api/v1/runs/{run}/cancel", {})
        teams.wait_final(run)
        teams.client().delete("/api/v1/access/file")
