"""A deadlock on the overview."""

from __future__ import annotations

import json
import sys

from playwright.sync_api import Page, expect

from tests.e2e.agents import AgentProcess
from tests.framework.waiting import until

WAIT = "import prime; client = prime.Client(); client.value(client.run('child'))"


def test_a_deadlock_is_shown_until_its_pool_grows(agent: AgentProcess, page: Page) -> None:
    client = agent.client()
    client.put("/api/v1/projects/nest", {"config": {"pool.db": "1"}})
    shared = {"version": 3, "owner": "me", "api": True, "metadata": {"scheduler": {"pool": "db"}}}
    scripts = {"parent": f'{sys.executable} -c "{WAIT}"', "child": "true"}
    jobs = [{"name": name, "task": {"name": "shell", "config": {"SCRIPT": text}}} for name, text in scripts.items()]
    specs = [{"path": f"{job['name']}/job.yaml", "yaml": json.dumps(shared | job)} for job in jobs]
    client.post("/api/v1/projects/nest/namespaces/n/jobs", {"specs": specs})
    run_id = client.post("/api/v1/projects/nest/jobs/parent/runs", {})["run"]["id"]
    until(lambda: client.get("/api/v1/problems")["deadlocks"], "the deadlock")
    page.goto(f"{agent.url}/ui/")
    expect(page.get_by_role("heading", level=1)).to_contain_text("deadlocked")
    expect(page.get_by_text("pool.db")).to_be_visible()
    client.put("/api/v1/projects/nest/pools/db", {"slots": 2})
    assert agent.wait_final(run_id)["state"] == "success"
    page.reload()
    expect(page.get_by_role("heading", level=1)).to_contain_text("healthy")
