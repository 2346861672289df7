"""The code of jobs and runs, as the console reads it."""

from __future__ import annotations

import base64
import json
from pathlib import Path
from typing import Any

from agent.days.board.job_code import TEXT_BYTES_MAX
from prime._dag_contract import DAG_FILE
from tests.api.asking import JOBS
from tests.api.dags import dag_file
from tests.api.harness import Prime, in_loop, prime
from tests.project.trees import lib

CODE = "/api/v1/projects/p/jobs/load/code"


async def apply(agent: Prime, steps: dict[str, dict[str, str]], files: dict[str, str], **assets: bytes) -> None:
    """Apply a job whose steps have these configs."""
    mock = {"task": "container", "executor": "mock"}
    configs = {name: {**mock, "config": {"IMAGE": "none", **config}} for name, config in steps.items()}
    job = {"version": 3, "name": "load", "owner": "o", "steps": configs, **({"files": ["lib"]} if files else {})}
    sent = {name: base64.b64encode(data).decode() for name, data in assets.items()}
    spec = {"path": "job.yaml", "yaml": json.dumps(job), "assets": sent, **(lib(files) if files else {})}
    await agent.ok("POST", JOBS, {"specs": [spec]})


async def file(agent: Prime, path: str) -> Any:
    return (await agent.ok("GET", f"{CODE}?file={path}"))["file"]


@in_loop
async def test_each_step_begins_at_its_function_query_or_dag_file(tmp_path: Path) -> None:
    steps = {
        "call": {"PRIME_CALL": '{"function": "lib.jobs:orders"}'},
        "dag": {"PRIME_AIRFLOW": "task extract"},
        "file": {"FILE": "query.sql"},
        "image": {},
        "inline": {"QUERY": "SELECT '{{ .secret.KEY }}'"},
    }
    dag = json.loads(base64.b64decode(dag_file("load")["assets"][DAG_FILE])) | {"dags": "lib"}
    assets = {"query.sql": b"SELECT 1", DAG_FILE: json.dumps(dag).encode()}
    async with prime(tmp_path) as agent:
        await agent.ok("PUT", "/api/v1/projects/p", {})
        await agent.ok("PUT", "/api/v1/projects/p/secrets/KEY", {"value": "hidden-value"})
        await apply(agent, steps, {"a.csv": "", "jobs.py": "def orders(): ...", "dag.py": ""}, **assets)
        code = await agent.ok("GET", CODE)
        assert [tuple(entry.values()) for entry in code["entries"]] == [
            ("call", "lib/jobs.py", "orders"),
            ("dag", "lib/dag.py", "extract"),
            ("file", "query.sql", ""),
            ("inline", "steps.inline.config.QUERY", ""),
        ]
        assert code["paths"] == [*(entry["path"] for entry in code["entries"]), "lib/a.csv"]
        assert (code["file"]["text"], code["file"]["language"]) == ("def orders(): ...", "python")
        inline = await file(agent, "steps.inline.config.QUERY")
        assert (inline["text"], inline["language"], inline["template"]) == (steps["inline"]["QUERY"], "sql", True)


@in_loop
async def test_a_run_keeps_its_code_and_only_the_texts_of_the_job_are_read(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, {"one": {}}, {})
        assert (await agent.ok("GET", CODE))["file"] is None
        await apply(agent, {"one": {}}, {"old.py": "old"})
        run = await agent.ended((await agent.submit("load"))["id"])
        await apply(agent, {"one": {}}, {"large.py": "#" * (TEXT_BYTES_MAX + 1), "image.png": "\0"})
        assert (await agent.ok("GET", f"/api/v1/runs/{run['id']}/code"))["file"]["text"] == "old"
        assert [(await file(agent, f"lib/{name}"))["text"] for name in ("large.py", "image.png")] == [None, None]
        for path in ("lib/old.py", "../job.yaml", "lib"):
            assert await agent.refused("GET", f"{CODE}?file={path}") == (404, "unknown_file")
        imported = {"scheduled_at": "2024-01-02T00:00:00Z", "state": "success"}
        run = (await agent.ok("POST", "/api/v1/projects/p/jobs/load/imported", imported))["run"]
        assert (await agent.ok("GET", f"/api/v1/runs/{run['id']}/code"))["paths"] == []
