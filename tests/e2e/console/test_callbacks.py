"""A DAG's failed callback on the overview."""

from __future__ import annotations

import json

from playwright.sync_api import Page, expect

from prime._contract import DAG_ROLE
from prime._dag_contract import CALLBACKS
from tests.e2e.agents import AgentProcess


def test_a_failed_callback_is_shown_and_dismissed(agent: AgentProcess, page: Page) -> None:
    step = {"task": "shell", "config": {"SCRIPT": "true", DAG_ROLE: "task load"}}
    failing = {"SCRIPT": "echo 'URLError: <urlopen error: refused>' >&2; exit 1"}
    hook = {"name": "shell", "instance": CALLBACKS, "hooktype": "teardown", "config": failing}
    job = {"version": 3, "name": "orders", "owner": "me", "steps": {"load": step}, "hooks": [hook]}
    agent.client().post(
        "/api/v1/projects/p/namespaces/n/jobs", {"specs": [{"path": "job.yaml", "yaml": json.dumps(job)}]}
    )
    agent.wait_final(agent.submit("orders"))
    page.goto(f"{agent.url}/ui/")
    callbacks = page.get_by_role("region", name="1 failed callback")
    expect(callbacks).to_contain_text("on_success_callback")
    callbacks.get_by_role("button", name="Dismiss").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Reason").fill("the URL is corrected")
    dialog.get_by_role("button", name="Dismiss").click()
    expect(callbacks).to_have_count(0)
