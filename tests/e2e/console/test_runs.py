"""Runs in the console: the spec that a retry uses, the tabs of a run, and actions on a selection."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

from playwright.sync_api import Page, expect

from tests.api.harness import dag_yaml
from tests.api.periods import encoded
from tests.e2e.agents import AgentProcess
from tests.framework.waiting import until

ONCE = 'schedule: {start_date: "2024-01-01", end_date: "2024-01-02", interval: "0 2 * * *"}\n'
CATCH_UP = "retry: {count: 0}, catch_up: true"


def ended(agent: AgentProcess, **wanted: str) -> list[Any]:
    """The runs that match, once there are some and all have ended."""

    def look() -> list[Any]:
        runs = agent.client().get("/api/v1/runs", **wanted)["runs"]
        return runs if all(run["finished_at"] for run in runs) else []

    return until(look, "the runs end")


def test_a_failure_is_compared_with_the_last_success_noted_and_retried_with_the_fix(
    agent: AgentProcess, page: Page
) -> None:
    script = "cat $JOB_DIR/in/query.sql; ! grep -q eur $JOB_DIR/in/query.sql"
    runs = []
    for column in ("amount", "<b>eur</b>", "<b>eur</b>"):
        agent.apply("orders", script, assets={"query.sql": encoded(f"SELECT {column}\n")})
        runs.append(agent.wait_final(agent.submit("orders"))["id"])
    page.goto(f"{agent.url}/ui/runs/{runs[-1]}")
    panel, dialog = page.get_by_role("tabpanel"), page.get_by_role("dialog")
    page.get_by_role("tab", name="Changes since the last success").click()
    expect(panel.locator(".minus").first).to_have_text("-SELECT amount")
    expect(panel.get_by_role("link")).to_have_attribute("href", f"/ui/runs/{runs[0]}")
    page.get_by_role("tab", name="Rendered files").click()
    expect(panel.locator("pre").first).to_have_text("SELECT <b>eur</b>")
    assert panel.evaluate("(one) => one.clientWidth") == page.locator(".sheet").evaluate("(one) => one.clientWidth")
    page.get_by_role("tab", name="Notes").click()
    page.get_by_label("Note", exact=True).fill("<i>asked</i> the supplier")
    page.get_by_role("button", name="Add note").click()
    expect(panel.get_by_role("listitem")).to_contain_text("<i>asked</i> the supplier")

    page.get_by_role("button", name="Retry").click()
    expect(dialog).to_contain_text("The job has not changed")
    page.keyboard.press("Escape")
    agent.apply("orders", script, assets={"query.sql": encoded("SELECT total\n")})
    page.get_by_role("button", name="Retry").click()
    expect(dialog.get_by_label("Use the current job definition")).to_be_checked()
    expect(dialog.locator(".plus")).to_have_text("+SELECT total")
    dialog.get_by_role("button", name="Retry").click()
    expect(page.locator("h1 + .state")).to_have_text("Succeeded")
    expect(page.get_by_role("log")).to_contain_text("SELECT total")

    agent.apply("orders", script, assets={"query.sql": encoded("SELECT total, tax\n")})
    page.get_by_role("group", name="Actions").get_by_text("More").click()
    page.get_by_role("button", name="Clear").click()
    dialog.get_by_label("Use the current job definition").check()
    expect(dialog).to_contain_text("Starts a new run")
    dialog.get_by_role("button", name="Clear").click()
    expect(page.get_by_role("log")).to_contain_text("SELECT total, tax")


def test_a_dag_without_a_schedule_is_paused_and_enabled(agent: AgentProcess, page: Page) -> None:
    specs = [{"path": "job.yaml", "yaml": dag_yaml("mail")}]
    agent.client().post(["projects", "p", "namespaces", "n", "jobs"], {"specs": specs})
    page.goto(f"{agent.url}/ui/jobs/p/mail")
    dialog, main = page.get_by_role("dialog"), page.locator("main")
    page.get_by_role("button", name="Disable").click()
    dialog.get_by_label("Reason").fill("wrong prices")
    dialog.get_by_role("button", name="Disable").click()
    expect(main).to_contain_text(re.compile("The DAG is paused.*wrong prices"))
    page.get_by_role("button", name="Enable").click()
    dialog.get_by_role("button", name="Enable").click()
    expect(main).not_to_contain_text("The DAG is paused")


def test_a_retry_that_ends_before_it_starts_does_not_deny_the_earlier_attempts(agent: AgentProcess, page: Page) -> None:
    agent.apply("once", "false")
    run, client = agent.wait_final(agent.submit("once"))["id"], agent.client()
    drain = ["cluster", "agents", client.get(["me"])["meta"]["agent"], "drain"]
    client.post(drain, {"on": True})
    try:
        client.post(["runs", run, "retry"], {})
        client.post(["runs", run, "cancel"], {})
        assert agent.wait_final(run)["started_at"] is None  # as after `workspace_lost`
    finally:
        client.post(drain, {"on": False})
    page.goto(f"{agent.url}/ui/runs/{run}")
    expect(page.locator(".facts").first).to_contain_text("Not restarted")


def test_a_retry_of_a_selection_uses_the_fixes_and_undoes_no_repair(
    agent: AgentProcess, page: Page, tmp_path: Path
) -> None:
    jobs = ("mended", "repaired", "unchanged")
    for name in jobs:
        script = f"[ -e {tmp_path}/up ] && echo old >> {tmp_path}/{name}"
        agent.apply(name, script, extra=ONCE, behavior=CATCH_UP)
    for name in jobs:
        assert [run["state"] for run in ended(agent, job=name)] == ["failed"]
    (tmp_path / "up").touch()
    for name in jobs[:2]:
        agent.apply(name, f"echo new >> {tmp_path}/{name}", extra=ONCE, behavior=CATCH_UP)
    sent = {"project": "p", "job": "repaired", "start": "2024-01-02", "end": "2024-01-02"}
    agent.client().post("/api/v1/replays", sent)
    ended(agent, job="repaired", origin="replay")

    page.goto(f"{agent.url}/ui/runs?origin=schedule")
    page.get_by_label("State").select_option("failed")
    expect(page.locator("tbody tr", has_text="replaced")).to_contain_text("repaired")
    page.get_by_role("button", name="Select all 3").click()
    page.get_by_role("button", name="Retry").click()
    dialog = page.get_by_role("dialog")
    expect(dialog.get_by_role("listitem")).to_contain_text("repaired")
    dialog.get_by_role("button", name="Retry").click()
    expect(page.locator("#notices")).to_contain_text("2 runs")
    ended(agent)
    assert [(tmp_path / name).read_text() for name in jobs] == ["new\n", "new\n", "old\n"]


def test_a_run_shows_its_exception_and_the_files_that_it_lost(agent: AgentProcess, page: Page) -> None:
    script = r"""python3 -c '{}["<b>"]'
echo "warning: shop.db is deleted with the attempt's folder" >&2
printf '\r 50%%|###\n' >&2; exit 1"""
    agent.apply("n.barred", f"set +e\n{script}")
    page.goto(f"{agent.url}/ui/runs/{agent.wait_final(agent.submit('n.barred'))['id']}")
    expect(page.locator(".why samp")).to_have_text("KeyError: '<b>'")
    expect(page.locator(".why", has_text="Warning:")).to_contain_text("shop.db")
    page.get_by_role("link", name="Overview").click()
    expect(page.locator(".attention > li", has_text="n.barred")).to_contain_text("KeyError: '<b>'")


def test_a_failed_manual_run_shows_its_whole_name_and_its_last_error_as_text(agent: AgentProcess, page: Page) -> None:
    agent.apply("n.load", r"printf 'first\n\033[31mtry `prime x` <b>\033[0m\n\n' >&2; echo later; exit 1")
    page.goto(f"{agent.url}/ui/runs/{agent.wait_final(agent.submit('n.load'))['id']}")
    expect(page.get_by_role("heading", level=1)).to_contain_text("n.load, ")
    expect(page.locator(".facts")).to_contain_text(re.compile(r"Window \d+ \w+ [\d:]+ to \d+ \w+ [\d:]+"))
    expect(page.locator(".why samp")).to_have_text("try `prime x` <b>")
    page.get_by_role("link", name="Overview").click()
    expect(page.locator(".attention > li", has_text="n.load")).to_contain_text("try `prime x` <b>")


def test_the_list_of_jobs_says_in_words_what_starts_each(agent: AgentProcess, page: Page) -> None:
    crons = {
        "0 6 * * MON": "Mondays at 06:00",
        "0 6 * * mon-fri": "Weekdays at 06:00",
        "5 */6 * * *": "Every 6 hours at :05",
        "5 */7 * * *": "5 */7 * * *",
    }
    keys = [f'schedule: {{start_date: "2024-01-01", end_date: "2024-01-09", interval: "{cron}"}}' for cron in crons]
    for number, extra in enumerate((*keys, "trigger: {webhook: {secret: HOOK}}", "")):
        agent.apply(f"worded{number}", "true", extra=f"{extra}\n")
    page.goto(f"{agent.url}/ui/jobs?q=worded&sort=name")
    words = [re.compile(f"^{re.escape(text)}") for text in (*crons.values(), "On each event", "On demand")]
    expect(page.locator("#rows .plan")).to_have_text(words)
