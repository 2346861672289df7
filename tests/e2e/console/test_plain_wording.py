"""A project without windows never hears of ticks, windows, `DSTART` or the default start date."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
from playwright.sync_api import Page, expect

from tests.cli.terminal import on_terminal, prime
from tests.e2e.agents import AgentProcess
from tests.e2e.console.threaded import in_thread
from tests.framework.waiting import until
from tests.leader.receivers import Receiver, receiver

JARGON = re.compile(r"(?i)\b(ticks?|windows?|DSTART|DEND|2000-01-0\d|Jan 2000)\b")
PROJECT = """\
project: {{name: shop, config: {{executor: process}}}}
jobs:
  export:
    cron: "@every 3s"
    run: test -e {folder}/fixed
    retries: 0
    notify: ["slack://#data"]
  report: {{after: export, run: "true"}}
  mail:
    cron: "@every 3s"
    run: "true"
    needs: [export]
  audit:
    cron: "@every 3s"
    run: "true"
    dependencies: [{{job: export, on_failure: fail}}]
    behavior: {{notify: [{{on: failure, channels: ["slack://#data"]}}]}}
  yearly: {{cron: "{yearly}", run: "true"}}
  adhoc: {{run: "false", retries: 0}}
"""
PAGE_TEXT = """() => [
  document.body.innerText,
  ...[...document.querySelectorAll('[data-hint], [aria-label]')].flatMap((node) => [node.dataset.hint, node.ariaLabel]),
].join('\\n')"""


@dataclass
class Walk:
    """A user of the project, and the lines with jargon that they have seen."""

    agent: AgentProcess
    page: Page
    folder: Path
    heard: list[str] = field(default_factory=list)

    def read(self, place: str, text: str) -> None:
        self.heard += [f"{place}: {line}" for line in text.splitlines() if JARGON.search(line)]

    def run(self, *commands: str) -> str:
        """Type some commands, and return the output of the last one."""
        for command in commands:
            output = on_terminal("--host", self.agent.url, *command.split(), folder=self.folder)
            assert "Usage:" not in output
            self.read(command, output)
        return output

    def visit(self, *paths: str) -> None:
        for path in paths:
            self.page.goto(f"{self.agent.url}/ui/{path}")
            expect(self.page.get_by_role("heading", level=1)).to_be_visible()
            expect(self.page.get_by_text("Loading…").filter(visible=True)).to_have_count(0)
            self.read(f"/ui/{path}", self.page.evaluate(PAGE_TEXT))

    def preview(self, button: str) -> None:
        """Read the dialog of a button, without confirming it."""
        self.page.get_by_role("button", name=button).first.click()
        expect(self.page.locator("dialog .effect")).not_to_have_text("…")
        self.read(button, self.page.evaluate(PAGE_TEXT))
        self.page.keyboard.press("Escape")

    def runs(self, job: str, state: str, count: int = 1) -> list[str]:
        """Wait for a job's runs in a state, and return their IDs, newest first."""

        def found() -> Any:
            runs = self.agent.client().get(["runs"], project="shop", job=job, state=state)["runs"]
            return len(runs) >= count and [run["id"] for run in runs]

        return until(found, f"{count} {state} runs of {job}")


@pytest.fixture
def slack() -> Iterator[Receiver]:
    with in_thread(receiver()) as server:
        yield server


def test_everyday_output_has_no_jargon(agent: AgentProcess, page: Page, slack: Receiver, tmp_path: Path) -> None:
    walk = Walk(agent, page, tmp_path)
    (tmp_path / "prime.yaml").write_text(PROJECT.format(folder=tmp_path, yearly="30 2 29 2 *"))
    assert "next run" in walk.run("job validate", "job plan")
    walk.run("project apply")
    prime("--host", agent.url, "secret", "set", "NOTIFY_SLACK", folder=tmp_path, stdin=f"{slack.url}/slack")
    assert "applied 6 jobs" in walk.run("job apply")
    walk.run("job run yearly --follow", "job run adhoc --wait", "job list", "job graph", "job next yearly")
    walk.run("job show export", "job show report", "job show adhoc", "schedule list")
    assert "SCRIPT" in walk.run("job exec yearly", "job compile yearly")

    walk.runs("audit", "upstream_failed", 2)
    walk.run("job disable export mail audit --reason maintenance")
    failed, *_, oldest = walk.runs("export", "failed", 2)
    waiting, stopped = walk.runs("mail", "queued")[-1], walk.runs("audit", "upstream_failed")[0]
    for run in (failed, waiting, stopped):
        walk.run(f"run show {run}", f"run explain {run}")
    walk.run("run list", f"run logs {failed}", f"run assets {failed}", f"run diff {failed}", "days")
    walk.run(
        "repair --dry-run",
        "backfill yearly --day 2024-02-29 --dry-run",
        "problems dismiss mail --reason unused --dry-run",
    )
    assert "missing runs" in walk.run("problems --job mail", "problems")
    walk.visit("jobs", "runs", "days", "graph", *(f"jobs/shop/{job}" for job in ("report", "mail", "audit", "yearly")))
    walk.preview("Run now")
    walk.preview("Disable")
    walk.visit("jobs/shop/adhoc", "jobs/shop/export", f"runs/{waiting}", f"runs/{stopped}")
    walk.visit(f"runs/{failed}?tab=files", f"runs/{failed}")
    expect(page.locator(".why")).to_contain_text("Retry reruns this run. Repair also")
    walk.preview("Retry")
    walk.visit("")
    walk.preview("Repair")
    walk.preview("Dismiss")

    def alerts() -> list[str]:
        return [json.loads(body)["text"] for _headers, body in slack.got["/slack"]]

    until(lambda: any("repair: " in text for text in alerts()), "the problem's alert")
    (tmp_path / "fixed").touch()
    walk.run(f"run retry {oldest}", f"run wait {oldest}", f"run retry {oldest}", "repair --all --yes --wait")
    walk.run("problems", "replay list", f"run mark {oldest} failed --reason wrong", "problems", "job enable export")
    walk.run("job run export --downstream --wait", "job disable export --reason done")
    walk.visit("", "replays", "jobs/shop/export")
    (tmp_path / "prime.yaml").write_text(PROJECT.format(folder=tmp_path, yearly="30 3 29 2 *"))
    assert "next run" in walk.run("job plan")
    walk.run("job apply", "job delete yearly")
    walk.read("alert", "\n".join(alerts()))
    page.goto("about:blank")
    assert walk.heard == []

    agent.apply("older", "true", project="classic")
    older = prime("--host", agent.url, "problems", "-p", "classic")
    assert older.out.startswith("no missing ticks")
    assert "LAST TICK" in on_terminal("--host", agent.url, "schedule", "list")
    assert "LAST RUN" in on_terminal("--host", agent.url, "schedule", "list", "-p", "shop")
