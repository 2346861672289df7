"""`python -m tests.e2e.console`: the pictures in docs/console.md, of the example warehouse with a made-up past.

As root on Linux, so that the agents can have host names of their own.
"""

from __future__ import annotations

import json
import tempfile
from contextlib import chdir
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, Final

from playwright.sync_api import Page, expect

from agent.cli.main import cli
from tests.e2e.agents import AgentProcess
from tests.e2e.cluster import Cluster
from tests.e2e.console import past
from tests.e2e.console.browser import chromium, clean_page
from tests.waiting import until

ROOT: Final = Path(__file__).parents[3]
PICTURES: Final = ROOT / "docs" / "pictures"
EXAMPLE: Final = ROOT / "examples" / "warehouse"
HOSTS: Final = ("berlin", "potsdam", "dresden")
MARKED: Final = "ingestion.payments"
JOBS: Final = "/api/v1/projects/warehouse/jobs"
INDEX: Final = """\
version: 2
name: reports.search-index
owner: shop@example.com
description: Rebuilds the product search
schedule: {start_date: "2026-01-01", interval: "30 * * * *"}
behavior: {retry: {count: 2, delay: 2s}}
task:
  name: shell
  config:
    SCRIPT: |
      echo "reading 1,240,000 products"
      i=0
      while [ $i -lt 9000 ]; do
        i=$((i+1)); printf '\\033[2mbatch %04d\\033[0m shoes: 1414 products in 836 ms\\n' $i
        [ $((i % 10)) = 0 ] && printf '\\033[32m%s\\033[0m of 1,240,000 products\\n' $((i * 1414))
        [ $((i % 17)) = 0 ] && printf '\\033[33mWARN\\033[0m product %s has no price, skipped\\n' $((i + 48210)) >&2
        [ $i = 60 ] && [ "$PRIME_ATTEMPT" = 1 ] && { echo "connection to search-2 was reset" >&2; exit 1; }
        sleep 0.1
      done
"""


def take(page: Page, address: str, name: str, *clicked: str) -> None:
    """Write a picture of a screen. clicked: selectors of what is clicked first, with Shift."""
    page.goto(address)
    expect(page.locator("main h1")).to_be_visible()
    for selector in clicked:
        page.locator(selector).click(modifiers=["Shift"])
        page.mouse.move(0, 0)
    page.wait_for_timeout(1500)  # the first lines of a log
    page.screenshot(path=PICTURES / f"console-{name}.png")
    print(f"docs/pictures/console-{name}.png")


def main() -> None:
    """Take the pictures."""
    with tempfile.TemporaryDirectory() as folder:
        agents = Cluster(Path(folder))
        for host, member in zip(HOSTS, agents.members, strict=True):
            member.prefix = ["unshare", "--uts", "sh", "-c", f'hostname {host} && exec "$@"', "-"]
        try:
            add_past(agents, jobs_of_example(Path(folder)))
            add_failure(agents.members[0])
            take_all(agents)
        finally:
            agents.stop()


def apply(agent: AgentProcess, *kinds: str) -> None:
    """Apply the plugins or jobs of the example."""
    with chdir(EXAMPLE):
        for what in kinds:
            cli(["--host", agent.url, what, "apply"], standalone_mode=False)


def jobs_of_example(folder: Path) -> list[Any]:
    """Return the jobs as the API shows them, from an agent of their own."""
    agent = AgentProcess(folder / "lister", "--executors", "process")
    agent.start()
    try:
        apply(agent, "plugin", "job")
        jobs: list[Any] = agent.client().get("/api/v1/jobs", limit=1000)["jobs"]
    finally:
        agent.stop()
    return jobs


def add_past(agents: Cluster, jobs: list[Any]) -> None:
    """Write the past of the jobs and then apply them, so that their tick records are filled from it."""
    first = agents.members[0]
    agents.start()
    apply(first, "plugin")
    for job in jobs:  # only a job that has had a run gets its record filled
        sent = {"scheduled_at": "2020-01-01T00:00:00Z", "state": "success"}
        first.client().post(f"{JOBS}/{job['name']}/imported", sent)
    agents.stop()
    past.write([member.data_dir for member in agents.members], past.past_of(jobs, datetime.now(UTC), 40))
    agents.start()
    apply(first, "job")
    records = [f"{JOBS}/{job['name']}/record" for job in jobs if job["schedule"]]
    until(lambda: all(first.client().get(record)["complete"] for record in records), "the records are filled")
    bad = first.client().get("/api/v1/runs", job=MARKED, state="success")["runs"][5]["id"]
    first.client().post(f"/api/v1/runs/{bad}/mark", {"state": "failed", "reason": "half of the file was missing"})


def add_failure(agent: AgentProcess) -> None:
    """Apply a job that really fails for its last two ticks, and a report with a deadline that waits for it."""
    now = datetime.now(UTC)
    broken = f"[ $(date -d $DEND +%s) -gt {round((now - timedelta(days=2)).timestamp())} ]"
    error = """echo 'ERROR: column "return_reason" does not exist' >&2; exit 1"""
    late = {"on": "sla_miss", "config": {"by": "06:00"}, "channels": ["slack://#data"]}
    jobs: dict[str, tuple[str, dict[str, Any]]] = {
        "core.returns": (f"sleep 1; if {broken}; then {error}; fi", {"description": "Returned items by reason"}),
        "reports.returns": ("true", {"dependencies": [{"job": "core.returns"}]}),
    }
    for name, (script, more) in jobs.items():
        job = {
            "version": 2,
            "name": name,
            "owner": "shop@example.com",
            "schedule": {"start_date": f"{now - timedelta(days=20):%Y-%m-%d}", "interval": "0 2 * * *"},
            "behavior": {"catch_up": True, "notify": [late] if "dependencies" in more else []},
            "task": {"name": "shell", "window": {"size": "24h"}, "config": {"SCRIPT": script}},
            **more,
        }
        path = f"/api/v1/projects/warehouse/namespaces/{name.partition('.')[0]}/jobs"
        agent.client().post(path, {"specs": [{"path": "job.yaml", "yaml": json.dumps(job)}]})
    until(lambda: agent.client().get("/api/v1/problems", job="reports.returns")["open_ticks"], "the report waits")


def take_all(agents: Cluster) -> None:
    """Take the pictures while a run with a live log is at its second attempt."""
    first = agents.members[0]
    spec = {"path": "job.yaml", "yaml": INDEX}
    first.client().post("/api/v1/projects/warehouse/namespaces/reports/jobs", {"specs": [spec]})
    run = first.client().post(f"{JOBS}/reports.search-index/runs", {})["run"]["id"]
    until(lambda: len(first.run(run)["instances"][0]["attempts"]) == 2, "the second attempt")
    with chromium() as browser, clean_page(browser) as page:
        take(page, f"{first.url}/ui/", "overview")
        corners = (f'tr:has-text("core.returns") td:nth-last-child({place})' for place in (3, 1))
        take(page, f"{first.url}/ui/days", "days", *corners)
        take(page, f"{first.url}/ui/jobs/warehouse/core.returns", "job")
        take(page, f"{first.url}/ui/runs/{run}", "run")
    first.client().post(f"/api/v1/runs/{run}/cancel", {})
    until(lambda: first.run(run)["finished_at"], "the run ends")


if __name__ == "__main__":
    main()
