"""The state of a job on its page, and before and after a run."""

from __future__ import annotations

from playwright.sync_api import Page, expect

from tests.e2e.agents import AgentProcess


def test_the_job_shows_its_state_and_the_run_its_change(agent: AgentProcess, page: Page) -> None:
    script = """echo '{"_state": {"last": "<b>new</b>"}}' > "$JOB_DIR/out/outputs.json"; echo polled"""
    agent.apply("poll", script, extra="state: {last: old}\n")
    page.goto(f"{agent.url}/ui/jobs/p/poll")
    state = page.get_by_role("region", name="State")
    expect(state).to_contain_text('"old"')
    agent.wait_final(agent.submit("poll"))
    expect(state).to_contain_text("<b>new</b>")
    state.get_by_role("link").click()
    expect(page.get_by_role("log")).to_contain_text("polled")
    page.get_by_role("tab", name="State").click()
    expect(page.get_by_role("tabpanel").locator("pre")).to_contain_text(['"old"', "<b>new</b>"])
