"""A new user's first steps do what their documents show."""

from __future__ import annotations

from pathlib import Path

import pytest

from agent.client.client import Client
from tests.e2e.documents.conftest import Agents
from tests.e2e.documents.reader import IN_CLONE, Shell, document, follow, section
from tests.e2e.ports import free_ports
from tests.framework.waiting import until

pytestmark = [pytest.mark.timeout(600)]


def test_the_readme_runs_a_script_and_repairs_a_failed_day(cold: Shell) -> None:
    """`make pages` also types the commands of the clone. The examples have a project `shop` already."""
    readme = document("README.md").replace("shop", "cart")
    # The shared `prime dev` watches another folder, so the test applies what the reader's own one would.
    for command in ("prime backfill", "prime repair"):
        readme = readme.replace(f"$ {command}", f"$ prime job apply\n$ {command}")
    follow(section(readme, "Run a script") + section(readme, "Load data by day"), cold)


def test_a_first_script_is_scheduled_and_its_failure_sends_an_alert(agents: Agents, empty: Shell) -> None:
    """The job runs every few seconds instead of every minute, and the shared agent also plays the server."""
    text = document("docs/tutorial.md").partition(IN_CLONE)[2]
    text = text.replace("* * * * *", "@every 5s").replace(r"\* \* \* \* \*", "@every 5s")
    text = text.replace("8898", str(free_ports(1)[0]))
    scheduled, broken, fixed = text.split("Wait for the next minute")
    client = Client([f"http://{agents.address}"])

    def states() -> set[str]:
        return {run["state"] for run in client.get(["runs"], project="chores")["runs"]}

    try:
        follow(scheduled, empty)
        until(lambda: "success" in states(), "the schedule has run the script")
        follow(broken, empty)
        until(lambda: "slack://#data-alerts" in empty.run("prime event list")[1], "the alert is being sent")
        follow(fixed, empty)
    finally:
        empty.run("prime job delete export")


def test_a_pipeline_is_built_backfilled_and_repaired(cold: Shell, tmp_path: Path) -> None:
    (port,) = free_ports(1)
    text = document("docs/load-by-day.md")
    follow(text.replace("/tmp/cafe", str(tmp_path / "data")).replace("8899", str(port)), cold)
