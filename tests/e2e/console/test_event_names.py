"""An operator finds out whether a file was processed, in the terminal, the web UI and alerts."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any, Final

from playwright.sync_api import Page, expect

from tests.cli.terminal import on_terminal
from tests.e2e.agents import AgentProcess
from tests.e2e.console.threaded import in_thread
from tests.e2e.watchers.shop import Shop
from tests.framework.waiting import until
from tests.leader.receivers import receiver

JOBS: Final = """
ALERTS = {"webhook": [{"on": on, "endpoints": [{"url": "@URL@/" + on}]} for on in ("failure", "problem")]}

def orders():
    yield from read("orders")

@prime.job(trigger={"watch": {"function": orders, "every": 1}}, behavior=ALERTS)
def ship(event):
    raise KeyError("address")

@prime.job(trigger={"files": {"pattern": str(DATA / "*.csv"), "settle": "0s", "every": 1}}, behavior=ALERTS)
def load(event):
    assert "north" not in event["path"]
"""


def test_a_file_or_key_names_its_run(agent: AgentProcess, page: Page, tmp_path: Path) -> None:
    shop = Shop(agent, tmp_path)
    north, south = shop.data / "north.csv", shop.data / "south.csv"
    north.touch()
    shop.send("orders", "order-12")
    with in_thread(receiver()) as server:
        shop.apply(JOBS.replace("@URL@", server.url))
        (failed,) = shop.wait_runs("load", "failed")
        (shipment,) = shop.wait_runs("ship", "failed")

        def alerts(kind: str) -> dict[str, Any]:
            until(lambda: len(server.got[f"/{kind}"]) == 2, f"two {kind} alerts")
            return {alert["job"]: alert for alert in (json.loads(body) for _headers, body in server.got[f"/{kind}"])}

        assert alerts("failure")["load"]["event_file"] == str(north)
        assert alerts("failure")["ship"]["event_key"] == "order-12"
        assert alerts("problem")["load"]["problem"]["advice"][-1].endswith(f"file {north}")
        assert alerts("problem")["ship"]["problem"]["advice"][-1].endswith("order-12")
    south.touch()
    (loaded,) = shop.wait_runs("load", "success")

    assert shop("run", "list", "load", "--param", f"event.path={south}", "-o", "name").split() == [loaded["id"]]
    assert shop("run", "list", "load", "--param", "event.path=north.csv", "-o", "name").split() == [failed["id"]]
    assert "event.path=" in shop("run", "list", "load", "--param", f"event={south}")
    assert "north.csv" not in shop("run", "list", "load")  # a pipe has fixed columns
    words = "--host", agent.url, "run"
    assert "north.csv" in on_terminal(*words, "list", "load", folder=shop.folder)
    assert "event: order-12" in on_terminal(*words, "show", shipment["id"], folder=shop.folder)

    page.goto(f"{agent.url}/ui/")
    expect(page.get_by_role("heading", level=1)).to_have_text("2 of 2 jobs need attention")
    page.goto(f"{agent.url}/ui/jobs/shop/load")
    expect(page.get_by_role("region", name="Run history").get_by_role("listitem")).to_contain_text(
        [str(south), str(north)]
    )
    expect(page.get_by_role("region", name="Watcher")).to_contain_text("No files")
    page.get_by_label("File", exact=True).fill("south.csv")
    page.get_by_role("button", name="Find its runs").click()
    expect(page.locator(".runs tbody tr")).to_have_text([re.compile(f"Succeeded.*{re.escape(str(south))}")])
    page.locator(".runs tbody").get_by_role("link").first.click()
    expect(page.locator(".facts")).to_contain_text(f"File {south}")
    page.goto("about:blank")
    shop.end()
