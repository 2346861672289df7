"""What the pages of jobs and runs say while an operator works. Each test has its own project on one agent."""

from __future__ import annotations

import re
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, Final

import pytest
from playwright.sync_api import Page, expect

from agent.cli.terminal import formatting
from tests.cli.terminal import prime
from tests.e2e.agents import AgentProcess
from tests.e2e.console.browser import reread
from tests.e2e.console.daily_jobs import TUESDAY, apply
from tests.e2e.ports import free_ports
from tests.e2e.watchers.shop import Shop
from tests.framework.s3 import S3, s3
from tests.framework.waiting import until

STATE: Final = "h1 + .state"
BUCKET_JOB: Final = """
BUCKET = {{"pattern": "s3://logs/in/*.csv", "every": "1s"}}

@prime.job(trigger={{"files": BUCKET}}, env={environment}, task={task})  # not a secret
def load(event):
    assert "south" not in event["path"]
"""
KEEPERS: Final = """\
project: keepers
jobs:
  count: {run: "echo 1 >> seen.txt", keep: [seen.txt]}
  litter: {run: "echo 1 > '<b>stray.txt'"}
"""


def submit(agent: AgentProcess, project: str, job: str, **body: object) -> str:
    return agent.client().post(f"/api/v1/projects/{project}/jobs/{job}/runs", body)["run"]["id"]


def wait_run(agent: AgentProcess, project: str, job: str, state: str) -> Any:
    wanted = {"project": project, "job": job, "state": state}
    return until(lambda: agent.client().get("/api/v1/runs", **wanted)["runs"], f"{job} is {state}")[0]


def test_the_disabled_filter_lists_disabled_jobs_in_any_state(agent: AgentProcess, page: Page, tmp_path: Path) -> None:
    waits = f"until [ -e {tmp_path}/go ]; do sleep 0.2; done"
    apply(agent, {"healthy": "true", "broken": "exit 1", "busy": waits, "enabled": "true"}, project="off")
    runs = [
        wait_run(agent, "off", *pair) for pair in (("busy", "running"), ("healthy", "success"), ("broken", "failed"))
    ]
    agent.client().post(
        "/api/v1/projects/off/schedules/disable", {"jobs": [run["job"] for run in runs], "reason": "so"}
    )
    try:
        page.goto(f"{agent.url}/ui/jobs?project=off")
        page.get_by_role("button", name=re.compile(r"Disabled ?3")).click()
        expect(page.locator("#rows .name")).to_have_text(["broken", "busy", "healthy"])
        expect(page.locator("#rows .status")).to_have_text(["Failed", "Running", "Disabled"])
        expect(page.locator("#rows .next")).to_have_text(["Disabled"] * 3)
    finally:
        (tmp_path / "go").touch()
    expect(page.locator("#rows .result")).to_have_text(["Failed", "Succeeded", "Succeeded"])


def test_a_manual_success_points_to_the_repair_of_the_failed_run(
    agent: AgentProcess, page: Page, tmp_path: Path
) -> None:
    task = {"name": "shell", "config": {"SCRIPT": f"[ -e {tmp_path}/fixed ]"}}
    apply(agent, {"mail": ""}, project="fixed", task=task)
    wait_run(agent, "fixed", "mail", "failed")
    (tmp_path / "fixed").touch()
    page.goto(f"{agent.url}/ui/jobs/fixed/mail")
    page.get_by_role("button", name="Run now").click()
    page.get_by_role("dialog").get_by_role("button", name="Run now").click()
    expect(page.locator(STATE)).to_have_text("Succeeded")
    page.get_by_role("link", name="Repair").click()
    expect(page.locator(".why")).to_contain_text(re.compile("manual run succeeded.*Repair"))
    page.get_by_role("list", name="Problems").get_by_role("button", name="Repair").click()
    page.get_by_role("dialog").get_by_role("button", name="Repair").click()
    expect(page.get_by_role("heading", level=1)).to_contain_text("Repair of")
    page.goto(f"{agent.url}/ui/jobs/fixed/mail")
    expect(page.locator(STATE)).to_have_text("Succeeded")
    expect(page.locator(".why")).to_have_count(0)


def test_a_run_shows_each_param_and_that_it_is_being_cancelled(
    agent: AgentProcess, page: Page, monkeypatch: pytest.MonkeyPatch
) -> None:
    agent.apply("long", "sleep 600", project="stop", extra="params: {a: {default: x}, b: {default: y}}\n")
    run = submit(agent, "stop", "long")
    agent.wait_state(run, "shell", ["running"])
    explained = agent.client().get(f"/api/v1/runs/{run}/explain")
    stopping = agent.client().post(f"/api/v1/runs/{run}/cancel", {})["run"]
    # A task has only seconds to stop, so the page gets the run as it was at that moment.
    page.route("**/explain", lambda route: route.fulfill(json=explained | {"run": stopping}))
    page.set_viewport_size({"width": 360, "height": 700})
    page.goto(f"{agent.url}/ui/runs/{run}")
    expect(page.locator(STATE)).to_have_text("Cancelling")
    expect(page.locator(".param")).to_have_text(["a = x", "b = y"])
    first, second = (one.bounding_box() for one in page.locator(".param").all())
    assert second["y"] >= first["y"] + first["height"]
    page.unroute_all(behavior="ignoreErrors")
    agent.wait_final(run)
    reread(page)
    expect(page.locator(STATE)).to_have_text("Cancelled")

    assert formatting.state_of(stopping) == "running", "in a pipe"
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    assert formatting.state_of(stopping) == "cancelling"


def test_a_jobs_page_does_not_call_its_own_days_those_of_all_jobs(agent: AgentProcess, page: Page) -> None:
    apply(agent, {"source": "echo unreachable; exit 7", "summary": "true"}, TUESDAY, chain=True, project="shares")
    share = page.locator(".attention .since .small")
    page.goto(f"{agent.url}/ui/?project=shares")
    expect(share).to_have_text("4 days across all affected jobs")
    page.goto(f"{agent.url}/ui/jobs/shares/source")
    expect(share).to_have_text("2 days")


def test_a_run_that_starts_later_is_upcoming(agent: AgentProcess, page: Page) -> None:
    agent.apply("reload", "true", extra="params: {school: {default: north}}\n", project="later")
    run = submit(agent, "later", "reload", start_at=f"{datetime.now(UTC) + timedelta(days=2):%FT%TZ}")
    link = f"a[href^='/ui/runs/{run}']"
    page.goto(f"{agent.url}/ui/jobs/later/reload")
    expect(page.get_by_role("region", name="Upcoming runs").locator(link)).to_be_visible()
    expect(page.get_by_role("region", name="Upcoming runs")).to_contain_text("on request with school = north")
    expect(page.locator(".facts").first).to_contain_text("Next ")
    page.goto(f"{agent.url}/ui/?project=later")
    expect(page.locator(f".list.times {link}")).to_be_visible()
    page.goto(f"{agent.url}/ui/jobs?project=later")
    expect(page.locator(f".next {link}")).to_be_visible()
    agent.client().post(f"/api/v1/runs/{run}/cancel", {})
    expect(page.locator("#rows .next")).to_be_empty()


def test_kept_and_held_files_are_listed_and_a_run_names_its_deployment(
    agent: AgentProcess, page: Page, tmp_path: Path
) -> None:
    (tmp_path / "prime.yaml").write_text(KEEPERS)
    assert prime("--host", agent.url, "job", "apply", folder=tmp_path).code == 0
    runs = [agent.wait_final(submit(agent, "keepers", job)) for job in ("count", "litter")]
    assert [run["state"] for run in runs] == ["success", "failed"]
    page.goto(f"{agent.url}/ui/jobs/keepers/count")
    expect(page.get_by_role("region", name="Kept files").get_by_role("listitem")).to_contain_text(["seen.txt2 bytes"])
    expect(page.get_by_role("region", name="Held changes")).to_have_count(0)
    page.goto(f"{agent.url}/ui/jobs/keepers/litter")
    held = page.get_by_role("region", name="Held changes")
    expect(held.get_by_role("listitem")).to_contain_text(["<b>stray.txt"])
    held.get_by_role("link").click()
    expect(page.locator(".facts")).to_contain_text("Deployment 1 by")
    agent.wait_final(submit(agent, "keepers", "litter"))
    page.goto(f"{agent.url}/ui/jobs/keepers/litter")
    expect(page.locator("code").filter(has_text='keep: ["<b>stray.txt"]').first).to_be_visible()
    expect(page.locator(".reason").filter(has_text="`")).to_have_count(0)


def test_the_files_of_a_bucket_are_found_and_a_failed_one_stays_failed(
    agent: AgentProcess, page: Page, tmp_path: Path
) -> None:
    def search(text: str) -> None:
        page.goto(f"{agent.url}/ui/jobs/bucket/load")
        page.get_by_label("File", exact=True).fill(text)
        page.get_by_role("button", name="Find its runs").click()

    shop = Shop(agent, tmp_path, "bucket")
    with s3(free_ports(1)[0], tmp_path, S3) as server:
        task = {"config": {"INSTALL": "false", "PYTHON": sys.executable}}
        shop.apply(BUCKET_JOB.format(environment=server.environment, task=task))
        try:
            server.files().pipe("s3://logs/in/south.csv", b"x")
            (failed,) = shop.wait_runs("load", "failed")
            server.files().pipe("s3://logs/in/north.csv", b"x")
            shop.wait_runs("load", "success")
            shop("job", "disable", "load", "--reason", "the bucket moves")
            shop.wait_watcher("load", "disabled")
            server.files().pipe("s3://logs/in/west.csv", b"x")

            page.goto(f"{agent.url}/ui/?project=bucket")
            expect(page.get_by_role("region", name="1 failed event")).to_contain_text("south.csv")
            outcome = page.locator(".thirds li").filter(has_text="south.csv").locator(".state")
            expect(outcome).to_have_text("×1")  # noqa: RUF001
            agent.client().post("/api/v1/problems/dismiss", {"runs": [failed["id"]], "reason": "a test file"})
            expect(outcome).to_have_text("Dismissed")

            for text in ("north", "North.csv"):
                search(text)
                expect(page.locator(".runs tbody tr")).to_have_text([re.compile("Succeeded.*s3://logs/in/north.csv")])
            search("west.csv")
            expect(page.locator(".why")).to_contain_text(re.compile(r"watcher is disabled.*s3://logs/in/\*\.csv"))
            page.goto("about:blank")
        finally:
            shop.end()
