"""`prime mcp`, with the official client."""

from __future__ import annotations

import asyncio
import json
import sys

import click
import pytest

from agent.cli.assistant.pages import page_of
from agent.cli.assistant.results import BYTES_MAX, as_json, log_end
from agent.cli.assistant.tools import Tools
from agent.client.client import Client
from tests.cli.server import says, serving
from tests.cli.terminal import prime
from tests.plugins.attempts import write

JOB = """{version: 3, name: load, owner: me, writes: [raw.orders],
  schedule: {start_date: 2024-01-01, interval: 0 2 * * *},
  task: {name: shell, window: {size: 1d}, config: {SCRIPT: "seq 20000; echo {{ .secret.KEY }} refused; exit 1"}}}"""


@pytest.mark.system
def test_an_assistant_finds_a_failure_and_starts_runs_only_if_allowed(agent, ask, folder):
    from mcp import Client as Assistant
    from mcp import StdioServerParameters

    write(folder, {"jobs/load/job.yaml": JOB})
    assert (ask("job", "apply", "jobs/load").code, ask("secret", "set", "KEY", stdin="open-sesame\n").code) == (0, 0)
    assert ask("backfill", "load", "--from", "2024-03-01", "--to", "2024-03-01", "--yes", "--wait").code == 1

    def connect(*options):
        words = ["-m", "agent.cli.main", "mcp", "--host", agent.url, *options]
        return Assistant(StdioServerParameters(command=sys.executable, args=words, cwd=folder))

    async def call(client, tool, *, fails=False, **arguments):
        result = await client.call_tool(tool, arguments)
        assert (bool(result.is_error), len(result.content[0].text.encode()) <= BYTES_MAX) == (fails, True), result
        return result.content[0].text

    async def story():
        async with connect() as client:
            assert [tool.annotations.read_only_hint for tool in (await client.list_tools()).tools] == [True] * 12
            for tool, arguments in {
                **{tool: {} for tool in ("problems", "repair_plan", "job_list", "table_list")},
                "job_show": {"job": "load"},
                "table_show": {"table": "raw.orders"},
                "run_list": {"state": "failed"},
                "run_show": {"run": "load"},
            }.items():
                assert "load" in str(json.loads(await call(client, tool, **arguments)))
            assert "failed" in await call(client, "run_explain", run="load")
            assert json.loads(await call(client, "approval_list"))["total"] == 0
            assert json.loads(await call(client, "partition_list"))["keys"] == []
            log = await call(client, "run_logs", run="load")
            assert ("omitted" in log, log.endswith("20000\n*** refused\n")) == (True, True)
            assert "unknown_job" in await call(client, "job_show", job="nothing", fails=True)
            await call(client, "run_retry", run="load", fails=True)
        async with connect("--allow-runs") as client:
            assert json.loads(await call(client, "run_retry", run="load"))["run"]["job"] == "load"
            request = {"job": "load", "request_id": "a", "day": "2024-03-05"}
            first, second = [json.loads(await call(client, "job_run", **request))["run"] for _ in range(2)]
            assert (first["id"], first["data"]["label"]) == (second["id"], "2024-03-05")

    asyncio.run(story())


@pytest.mark.parametrize("tool", ["run_show", "run_explain", "run_logs", "run_retry"])
@pytest.mark.parametrize(("job", "project"), [("orders", "shop"), ("/orders", "shop"), ("pay/orders", "pay")])
def test_a_job_name_refers_to_the_chosen_project_and_not_the_folders(tmp_path, monkeypatch, tool, job, project):
    write(tmp_path, {"optimus.yaml": "{version: 1, project: {name: ads}, namespaces: [{name: n}]}"})
    monkeypatch.chdir(tmp_path)
    with serving(says({"runs": [], "notes": []})) as server, click.Context(click.Command("mcp")):
        with pytest.raises(SystemExit):
            getattr(Tools(Client([server.url]), "shop"), tool)(job)
        assert [request.path for request in server.asked] == [f"/api/v1/runs?job=orders&project={project}&limit=1"]


def test_without_the_extra_the_command_names_it(monkeypatch):
    monkeypatch.setitem(sys.modules, "mcp.server", None)
    done = prime("mcp")
    assert (done.code, "[mcp]" in done.err) == (2, True)


@pytest.mark.parametrize(
    "large", [[{"why": "é" * 500}] * 5000, "x" * 10**6, dict.fromkeys(map(str, range(10**4)))], ids="abc"
)
def test_a_large_result_stays_json_and_says_what_it_omits(large):
    text = as_json({"large": large, "total": 7})
    assert (len(text.encode()) <= BYTES_MAX, "omitted" in text, json.loads(text)["total"]) == (True, True, 7)


def test_a_log_of_invalid_bytes_keeps_the_limit():
    assert len(log_end("head", [b"\xff" * BYTES_MAX]).encode()) <= BYTES_MAX


@pytest.mark.parametrize("limit", [20, 200, 1000])
def test_a_list_is_paged_to_its_end_with_each_item_once(limit):
    tables = [{"name": number, "about": "x" * (10**5 if number == 7 else 300)} for number in range(500)]

    def fetch(cursor):
        start = int(cursor or 0)
        end = start + limit
        return {"tables": tables[start:end], "next_cursor": str(end) if end < len(tables) else None}

    pages = [page_of(fetch, "tables", None)]
    while cursor := json.loads(pages[-1])["next_cursor"]:
        pages.append(page_of(fetch, "tables", cursor))
    assert [table["name"] for page in pages for table in json.loads(page)["tables"]] == list(range(500))
    assert max(map(len, pages)) <= BYTES_MAX
