"""Doubtful days in the console and on the command line, from a real leader's judgement to both remedies."""

from __future__ import annotations

import json
import shlex
from pathlib import Path

from playwright.sync_api import Page, expect

from tests.cli.terminal import prime
from tests.e2e.agents import AgentProcess
from tests.e2e.console.browser import cramped
from tests.framework.waiting import until


def test_empty_days_are_marked_and_are_reloaded_or_dismissed(agent: AgentProcess, page: Page, tmp_path: Path) -> None:
    script = f"""rows=1200; [ -e {tmp_path}/{{{{ .DSTART | Date }}}} ] && rows=0
    echo "{{\\"rows\\": $rows}}" > "$JOB_DIR/out/outputs.json" """
    for day in range(8, 12):
        (tmp_path / f"2024-01-{day:02}").touch()
    job = {
        "version": 2,
        "name": "load",
        "owner": "tests",
        "schedule": {"start_date": "2024-01-01", "end_date": "2024-01-13", "interval": "0 2 * * *"},
        "behavior": {"catch_up": True, "max_active_runs": 1},
        "task": {"name": "shell", "window": {"size": "24h", "truncate_to": "d"}, "config": {"SCRIPT": script}},
        "writes": ["raw.orders"],
    }
    client = agent.client()
    client.post("/api/v1/projects/p/namespaces/n/jobs", {"specs": [{"path": "job.yaml", "yaml": json.dumps(job)}]})

    def wait_for_doubts(count: int) -> None:
        until(lambda: client.get("/api/v1/problems")["doubtful_tick_count"] == count, f"{count} doubtful days")

    wait_for_doubts(4)
    page.goto(f"{agent.url}/ui/days?until=2024-01-13")
    expect(page.locator("td.doubtful")).to_have_count(4)

    shown = prime("--host", agent.url, "problems", "--check", folder=tmp_path)
    eleventh, tenth, *_older = client.get("/api/v1/problems")["doubtful_ticks"]
    assert (shown.code, eleventh["command"] in shown.out, tenth["dismiss_command"] in shown.out) == (0, True, True)
    (tmp_path / "2024-01-11").unlink()
    for command in (f"{eleventh['command']} --yes --wait", tenth["dismiss_command"]):
        done = prime("--host", agent.url, *shlex.split(command)[1:], folder=tmp_path)
        assert done.code == 0, done
    wait_for_doubts(2)

    page.goto(f"{agent.url}/ui/")
    entries = page.get_by_role("region", name="Low row counts").get_by_role("listitem")
    expect(entries).to_contain_text(["Tue 9 Jan", "Mon 8 Jan"])
    page.set_viewport_size({"width": 360, "height": 900})
    assert cramped(page) == []
    dialog = page.get_by_role("dialog")
    entries.first.get_by_role("button", name="Dismiss").click()
    dialog.get_by_label("Reason").fill("a holiday")
    dialog.get_by_role("button", name="Dismiss").click()
    expect(entries).to_have_count(1)
    (tmp_path / "2024-01-08").unlink()
    entries.get_by_role("button", name="Reload").click()
    dialog.get_by_role("button", name="Backfill").click()
    expect(page.locator("h1 + .state")).to_have_text("Succeeded")
    wait_for_doubts(0)
