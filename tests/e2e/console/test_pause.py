"""The console of a cluster that was restored with a pause."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from playwright.sync_api import Page, expect

from agent.backup.restore import restore
from agent.security.keyring import Keyring
from tests.cluster.left_behind import NOW_MS, a_file
from tests.e2e.agents import AgentProcess

JOB = "version: 2\nname: hello\nowner: me\ntask: {name: shell, config: {SCRIPT: 'true'}}\n"


def test_every_page_shows_the_pause_until_the_cluster_is_resumed(
    page: Page, start_agent: Callable[..., AgentProcess], tmp_path: Path
) -> None:
    (tmp_path / "saved").write_bytes(a_file())
    Keyring.open(tmp_path / "key", create=True)
    restore(tmp_path / "saved", tmp_path / "copy", tmp_path / "key", NOW_MS, paused=True)
    agent = start_agent("copy", "--executors", "process")
    agent.client().post("/api/v1/projects/p/namespaces/n/jobs", {"specs": [{"path": "job.yaml", "yaml": JOB}]})
    page.clock.install()
    page.goto(f"{agent.url}/ui/")
    expect(page.get_by_role("heading", level=1)).to_have_text("No jobs run while the cluster is paused")
    page.goto(f"{agent.url}/ui/cluster")
    expect(page.get_by_role("heading", level=1)).to_contain_text("paused")
    notice = page.locator(".notice", has_text="prime cluster resume")
    expect(notice).to_be_visible()
    agent.client().post("/api/v1/cluster/resume", {"assume_stopped": True})
    page.clock.fast_forward(10_000)
    expect(notice).to_be_hidden()
    page.close()  # before its agent
