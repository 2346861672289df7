"""The button "Repair all" of the overview has the plan and the risks of `prime repair --all`."""

from __future__ import annotations

from pathlib import Path

from playwright.sync_api import Page, expect

from tests.e2e.agents import AgentProcess
from tests.e2e.console.browser import cramped
from tests.e2e.console.daily_jobs import apply, wait_for
from tests.framework.waiting import until


def run_of(agent: AgentProcess, job: str, state: str) -> str:
    """Return the id of a job's only run, once it has a state."""
    until(lambda: agent.client().get("/api/v1/runs", job=job, state=state)["runs"], f"a {state} run of {job}")
    return str(agent.client().get("/api/v1/runs", job=job, state=state)["runs"][0]["id"])


def test_one_button_repairs_missing_and_stale_days_and_names_each_risk(
    agent: AgentProcess, page: Page, tmp_path: Path
) -> None:
    apply(agent, {"rates": "true", "prices": "true"}, chain=True)
    apply(agent, {"fees": f"[ -e {tmp_path}/up ] || sleep 60"})
    agent.client().post(f"/api/v1/runs/{run_of(agent, 'fees', 'running')}/cancel", {})
    run_of(agent, "prices", "success")
    agent.client().post(f"/api/v1/runs/{run_of(agent, 'rates', 'success')}/clear", {"instances": ["shell"]})
    wait_for(agent, open_ticks=1, stale_ticks=1)
    (tmp_path / "up").touch()

    page.goto(f"{agent.url}/ui/")
    page.get_by_role("button", name="Repair all").click()
    dialog = page.get_by_role("dialog")
    risks = dialog.get_by_role("list", name="Risks").get_by_role("listitem")
    expect(dialog).to_contain_text("1 run of 1 job")
    expect(risks).to_contain_text(["prices", "fees"])
    expect(risks).to_contain_text(["in this plan", "excluded"])
    assert cramped(page) == []

    dialog.get_by_role("checkbox", name="fees").check()
    expect(dialog).to_contain_text("2 runs of 2 jobs")
    expect(risks).to_contain_text(["in this plan", "in this plan"])
    dialog.get_by_role("button", name="Repair").click()
    wait_for(agent)
