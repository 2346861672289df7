"""What `prime run import --capture` does with assets, and what it says about those that it cannot import."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from agent.client.client import path
from tests.api.dags import dag_files
from tests.cli.terminal import Answer, prime
from tests.e2e.agents import AgentProcess
from tests.project.captures import captured

pytestmark = [pytest.mark.system, pytest.mark.e2e]

PASSWORD = "Hush-0f-the-shop"
ORDERS = {"name": "orders", "uri": "orders", "group": "asset", "extra": {}}
ON_ORDERS = {"timetable": "AssetTriggeredTimetable", "on_assets": True, "condition": "orders"}


def event(number: int, extra: str = "{}") -> dict[str, Any]:
    return {"id": number, "uri": "orders", "at": f"2026-03-01T00:00:0{number}Z", "extra": extra}


def test_an_import_names_all_that_it_leaves_behind_and_stores_no_password(agent: AgentProcess, tmp_path: Path) -> None:
    tasks = {"load": {"assets": [ORDERS], "inlets": ["orders"]}}
    specs = dag_files("report", tasks=tasks, schedule=ON_ORDERS, starts_paused=True)
    agent.client().post(path("projects", "shop", "namespaces", "n", "jobs"), {"specs": specs})
    file = tmp_path / "airflow.capture"
    file.touch(0o600)
    (folder := tmp_path / "shop").mkdir()

    def imported(*words: str, paused: bool = True, **content: Any) -> Answer:
        dags = {"report": {"paused": paused}, "draft": {"paused": True}}
        file.write_text(captured(dags=dags, connections={"shop": {"password": PASSWORD}}, **content))
        options = ("--capture", file, "--project", "shop", "-o", "json")
        return prime("--host", agent.url, "run", "import", *words, *options, folder=folder)

    events = [event(1), event(2, f'{{"login": "{PASSWORD}"}}')]
    assets = {
        "states": {"orders": {"row": 10, "url": f"https://u:{PASSWORD}@shop"}, "retired": {"row": 1}},
        "histories": {"orders": {"events": events}},
        "consumers": {dag: {"condition": "orders", "queued": events} for dag in ("report", "draft")},
    }
    notes = [{"dag": "report", "what": "its backfill"}, {"dag": "draft", "what": "its deadline"}]
    running = imported("report", paused=False, assets=assets).json()
    assert [one["kind"] for one in running["assets"]] == ["state", "history"]
    assert any("no runs were created" in text for text in running["left_behind"])

    done = imported(assets=assets, left_behind=notes)
    assert [(one["kind"], one["result"]) for one in done.json()["assets"]] == [
        ("state", "unchanged"),
        ("run", "imported"),
        ("history", "unchanged"),
    ]
    named = ("backfill", "key url", "waiting event", "past event", "retired", "draft")
    assert all(word in text and text in done.err for word, text in zip(named, done.json()["left_behind"], strict=True))
    stored = b"".join(one.read_bytes() for one in agent.data_dir.rglob("*") if one.is_file())
    assert (done.code, b'{"row":10}' in stored, PASSWORD.encode() in stored + done.err.encode()) == (0, True, False)

    outdated = imported("report", assets=assets, captured_at="2026-03-04T10:00:00Z")
    assert (outdated.code, len(outdated.json()["left_behind"]), outdated.json()["assets"]) == (4, 1, [])


def test_an_import_names_assets_whose_name_or_uri_has_changed(agent: AgentProcess, tmp_path: Path) -> None:
    tasks = {"load": {"assets": [ORDERS], "inlets": ["orders"], "outlets": ["unread"], "aliases": ["daily"]}}
    specs = dag_files("edited", tasks=tasks, starts_paused=True)
    agent.client().post(path("projects", "moved", "namespaces", "n", "jobs"), {"specs": specs})

    def history(uri: str, dag_id: str = "edited", **more: Any) -> dict[str, Any]:
        return {"events": [{**event(1), "uri": uri, "source": [dag_id, "run", "load", -1], **more}]}

    at_run_time = history("s3://day1", aliases=["daily"])
    histories = {uri: history(uri) for uri in ("orders", "unread")}
    histories |= {"s3://day1": at_run_time, "AssetAlias:daily": at_run_time}
    histories |= {"s3://old": history("s3://old", name="cursor"), "foreign": history("foreign", "other")}
    file = tmp_path / "airflow.capture"
    file.touch(0o600)
    assets = {"states": {"cursor": {"row": 1}, "rates": {"row": 2}}, "histories": histories}
    file.write_text(captured(dags={"edited": {"paused": True}}, assets=assets))
    (folder := tmp_path / "moved").mkdir()

    def named(*job: str) -> list[str]:
        options = ("--capture", file, "--project", "moved", "-o", "json")
        answer = prime("--host", agent.url, "run", "import", *job, *options, folder=folder)
        text = " ".join(answer.json()["left_behind"])
        return [name for name in ("cursor", "rates", *histories) if name in text]

    assert named() == ["cursor", "rates", "s3://old", "foreign"]
    assert named("edited") == ["cursor", "s3://old"]
