"""Steps in the console: the graph, timeline and log of a run, the grid of a job, and the timeline of many runs."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

from playwright.sync_api import Page, expect

from tests.e2e.agents import AgentProcess
from tests.e2e.console.browser import cramped


def step(*after: str, script: str = 'echo "in $PRIME_INSTANCE"', **keys: Any) -> dict[str, Any]:
    return {"task": "shell", "executor": "process", "after": after, "config": {"SCRIPT": script}, **keys}


def started(agent: AgentProcess, name: str, steps: dict[str, Any]) -> str:
    """Apply a job with steps beside a job `plain`, and return the id of its run."""
    agent.apply("plain", "true")
    job = {"version": 3, "name": name, "owner": "o", "behavior": {"retry": {"count": 0}}, "steps": steps}
    specs = [{"path": f"{name}/job.yaml", "yaml": json.dumps(job)}]
    agent.client().post("/api/v1/projects/p/namespaces/n/jobs", {"specs": specs})
    return agent.submit(name)


def ran(agent: AgentProcess, name: str, steps: dict[str, Any]) -> str:
    """Return the id of the ended run of such a job."""
    return str(agent.wait_final(started(agent, name, steps))["id"])


def test_a_few_steps_are_a_graph_that_leads_to_their_logs(agent: AgentProcess, page: Page) -> None:
    steps = {"api": step(script="false", decides=False), "mirror": step("api", trigger_rule="one_failed")}
    run = ran(agent, "few", steps | {"load": step("mirror")})
    page.goto(f"{agent.url}/ui/runs/{run}")
    graph = page.get_by_role("region", name="Steps")
    expect(graph.locator(".node")).to_have_text(["api", "mirror", "load"])
    expect(graph.locator(".edge")).to_have_count(2)
    expect(page.locator(".why")).to_have_count(0)  # the run has succeeded
    graph.get_by_role("button", name="load").click()
    expect(page.get_by_role("log")).to_contain_text("in load")

    other = agent.wait_final(agent.submit("plain"))["id"]
    page.goto(f"{agent.url}/ui/runs")
    page.get_by_role("button", name="Timeline").click()
    lines = page.get_by_role("group", name="Runs over time").locator(".job")
    expect(lines.filter(has_text="few").locator(".run")).to_have_attribute("href", f"/ui/runs/{run}")
    lines.filter(has_text="plain").locator(".run").click()
    expect(page).to_have_url(re.compile(other))
    expect(page.get_by_role("region", name="Timeline")).to_be_visible()
    expect(graph).to_have_count(0)


def test_many_steps_fold_and_those_that_failed_stay_in_sight(agent: AgentProcess, page: Page) -> None:
    steps = {"api": step(script="false")} | {f"load{number}": step("api") for number in range(40)}
    page.goto(f"{agent.url}/ui/runs/{ran(agent, 'many', steps | {'last': step(script='false')})}")
    graph, lines = page.get_by_role("region", name="Steps"), page.locator(".timeline .line")
    expect(graph.locator(".node")).to_have_text(["api", "40 upstream failed", "last"])
    expect(lines).to_have_count(20)
    expect(lines.last).to_contain_text("last")
    graph.get_by_role("button", name="40 upstream failed").click()
    graph.get_by_role("button", name="load39").click()
    expect(lines.filter(has_text="load39")).to_contain_text("api failed")
    page.get_by_label("Find a step").fill("load3")
    expect(lines).to_have_count(11)
    page.set_viewport_size({"width": 390, "height": 800})
    assert cramped(page) == []

    page.goto(f"{agent.url}/ui/jobs/p/many")
    expect(page.locator(".grid tbody th").last).to_have_text("last")
    page.get_by_role("button", name="Show 22 more steps").click()
    expect(page.locator(".grid tbody tr")).to_have_count(42)
    page.get_by_role("button", name="Run now").click()
    expect(page.get_by_role("dialog")).to_contain_text("42 steps")


def test_the_logs_of_steps_are_merged_filtered_and_open_on_the_failure(agent: AgentProcess, page: Page) -> None:
    steps = {
        "fetch": step(script="echo 'INFO <i>fetched</i>'; echo 'DEBUG page 1' >&2; sleep 0.1; echo 'WARNING slow' >&2"),
        "load": step("fetch", script="seq 100; sleep 0.1; echo 'ERROR no column' >&2; echo '  in orders' >&2; exit 3"),
        "tidy": step("load", script="seq 200", trigger_rule="all_done"),
    }
    page.goto(f"{agent.url}/ui/runs/{ran(agent, 'merged', steps)}")
    log = page.get_by_role("log")
    expect(log.locator("> div")).to_have_count(306)
    log.scroll_into_view_if_needed()
    expect(log.get_by_text("ERROR no column")).to_be_in_viewport()
    expect(log.get_by_text("INFO <i>fetched</i>")).not_to_be_in_viewport()
    page.get_by_label("Level").select_option("Warnings and errors")
    expect(log.locator("> div > b")).to_have_text(["fetch", "load", "load", "load"])
    page.get_by_label("Level").select_option("Errors")
    errors = ["ERROR no column", "in orders"]
    expect(log.locator("> div > span")).to_have_text([*errors, "Attempt failed: exit code 3"])
    page.get_by_label("Instance and attempt").select_option("load/1")
    expect(log.locator("> div > span")).to_have_text(errors)
    page.get_by_label("Instance and attempt").select_option("All steps")
    expect(log.locator("> div")).to_have_count(3)


def test_a_merged_log_follows_steps_that_run_and_has_each_line_once(
    agent: AgentProcess, page: Page, tmp_path: Path
) -> None:
    script = f"echo $PRIME_INSTANCE begins; until [ -e {tmp_path}/go ]; do sleep 0.2; done; echo $PRIME_INSTANCE ends"
    steps = {"one": step(script=script), "two": step("one", script=script)}
    page.goto(f"{agent.url}/ui/runs/{started(agent, 'live', steps)}")
    lines = page.get_by_role("log").locator("> div > span")
    expect(lines).to_have_text(["one begins"])
    (tmp_path / "go").touch()
    expect(page.locator("h1 + .state")).to_have_text("Succeeded")
    expect(lines).to_have_text(["one begins", "one ends", "two begins", "two ends"])


def test_a_conditional_skip_and_discarded_outputs_are_explained(agent: AgentProcess, page: Page) -> None:
    broken = step(script='echo "not JSON" > "$JOB_DIR/out/outputs.json"; echo fetched')
    run = ran(
        agent, "optional", {"fetch": broken, "upload": step("fetch", when="{{ gt 1 2 }}"), "last": step("upload")}
    )
    page.goto(f"{agent.url}/ui/runs/{run}")
    expect(page.locator(".timeline .line").filter(has_text="upload")).to_contain_text("gt 1 2")
    expect(page.get_by_role("log").locator("> div > b")).to_have_text(["fetch", "last"])
    page.goto(f"{agent.url}/ui/jobs/p/optional")
    expect(page.locator(".why")).to_contain_text("outputs.json")
