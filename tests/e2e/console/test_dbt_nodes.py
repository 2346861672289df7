"""The nodes of a dbt run in the console. A shell task leaves the outputs that the task `dbt` makes of its results."""

from __future__ import annotations

from pathlib import Path

from playwright.sync_api import Page, expect

from agent.plugins.programs.dbt.results import Progress, Result, outputs_of
from agent.plugins.programs.reporting import encode_outputs
from tests.e2e.agents import AgentProcess
from tests.e2e.console.browser import cramped


def test_the_failed_nodes_come_first_with_their_errors(agent: AgentProcess, page: Page, tmp_path: Path) -> None:
    results = [Result(f"model.shop.orders_{number}", "success", "OK", number) for number in range(25)]
    results += [Result("model.shop.later", "skipped"), Result("test.shop.unique_id.0123456789", "fail", "<b>2</b>", 1)]
    outputs = outputs_of(results, Progress(), resumable=True, host="", bytes_max=4000)
    (tmp_path / "outputs.json").write_text(encode_outputs(outputs))
    agent.apply("models", f"cp {tmp_path}/outputs.json $JOB_DIR/out; exit 65")
    page.goto(f"{agent.url}/ui/runs/{agent.wait_final(agent.submit('models'))['id']}")
    nodes = page.get_by_role("region", name="dbt nodes")
    rows = nodes.get_by_role("listitem")
    expect(rows).to_have_count(10)
    expect(rows).to_contain_text(["Failedunique_id test1.0 s<b>2</b>", "Skippedlater", "orders_24 model24 s"])
    expect(nodes).to_contain_text("1 failed, 1 skipped, 25 passed")
    nodes.get_by_role("button", name="Show more").click()
    expect(rows).to_have_count(27)
    nodes.get_by_label("Find a node").fill("ORDERS_2")
    expect(rows).to_have_count(6)
    page.set_viewport_size({"width": 390, "height": 800})
    assert cramped(page) == []
