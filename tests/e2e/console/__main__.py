"""`python -m tests.e2e.console`: the pictures in docs/console.md, of the example warehouse with a made-up past.

As root on Linux, so that the agents can have host names of their own.
"""

from __future__ import annotations

import tempfile
from contextlib import chdir
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

from playwright.sync_api import Page, expect

from agent.cli.main import cli
from tests.e2e.cluster import Cluster
from tests.e2e.console import past
from tests.e2e.console.browser import chromium, clean_page
from tests.waiting import until

ROOT: Final = Path(__file__).parents[3]
PICTURES: Final = ROOT / "docs" / "pictures"
EXAMPLE: Final = ROOT / "examples" / "warehouse"
HOSTS: Final = ("berlin", "potsdam", "dresden")
FAILING: Final = ("core.refunds", "ingestion.campaigns")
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


def take(page: Page, address: str, name: str) -> None:
    """Write a picture of a screen."""
    page.goto(address)
    expect(page.locator("main h1")).to_be_visible()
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
            agents.start()
            add_past(agents)
            agents.start()
            take_all(agents)
        finally:
            agents.stop()


def add_past(agents: Cluster) -> None:
    """Apply the example, and stop the agents to write its past."""
    first = agents.members[0]
    with chdir(EXAMPLE):
        for what in ("plugin", "job"):
            cli(["--host", first.url, what, "apply"], standalone_mode=False)
    jobs: list[Any] = first.client().get("/api/v1/jobs", limit=1000)["jobs"]
    agents.stop()
    rows = past.past_of(jobs, datetime.now(UTC), 40, FAILING)
    past.write([member.data_dir for member in agents.members], rows)


def take_all(agents: Cluster) -> None:
    """Take the pictures while a run with a live log is at its second attempt."""
    first = agents.members[0]
    spec = {"path": "job.yaml", "yaml": INDEX}
    first.client().post("/api/v1/projects/warehouse/namespaces/reports/jobs", {"specs": [spec]})
    run = first.client().post("/api/v1/projects/warehouse/jobs/reports.search-index/runs", {})["run"]["id"]
    until(lambda: len(first.run(run)["instances"][0]["attempts"]) == 2, "the second attempt")
    with chromium() as browser, clean_page(browser) as page:
        take(page, f"{first.url}/ui/", "overview")
        take(page, f"{first.url}/ui/jobs/warehouse/core.refunds", "job")
        take(page, f"{first.url}/ui/runs/{run}", "run")
    first.client().post(f"/api/v1/runs/{run}/cancel", {})
    until(lambda: first.run(run)["finished_at"], "the run ends")


if __name__ == "__main__":
    main()
