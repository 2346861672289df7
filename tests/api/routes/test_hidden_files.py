"""Viewers cannot read the files of `files: [.]` that may contain a password (P8)."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from agent.jobspec.file_archive import pack
from agent.jobspec.file_entries import IMPLIED_PROJECT
from tests.api.backfilling import daily, days
from tests.api.harness import in_loop
from tests.api.repairing import warehouse
from tests.api.tokens import TOKENS, bearer
from tests.project.trees import sent

NAMESPACE = "/api/v1/projects/p/namespaces/n"
LOAD = "/api/v1/projects/p/jobs/load"
DBT = "name: dbt\nplugintype: task\nimage: none\nentrypoint: run\nexecutor: mock\n"


def request(version: int, plugin: str = "container", entry: str = ".") -> dict[str, Any]:
    """Return a job whose files have a version. Only dbt jobs have changed lines in their plans."""
    files = {
        ".env.production": f"TOKEN=sesame{version}",
        "tests/conftest.py": f"password = 'sesame{version}'",
        "model.sql": f"select 'shown{version}'",
    }
    archive = pack({name: text.encode() for name, text in files.items()}, set())[0]
    spec = daily("load", files=[entry], task={"name": plugin})
    return {"specs": [{"path": "load/job.yaml", "yaml": json.dumps(spec), **sent({entry: archive})}]}


@in_loop
async def test_only_users_read_settings_and_code_with_passwords(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        agent = house.agent
        await agent.ok("POST", "/api/v1/projects/p/plugins", {"plugins": [{"path": "dbt.yaml", "yaml": DBT}]})
        runs = []
        for version in (1, 2):
            await agent.ok("POST", f"{NAMESPACE}/jobs", request(version))
            await house.repair(**days(version, version, jobs=["load"]))
            runs.append((await house.run("load", version))["id"])
        old, new = (f"/api/v1/runs/{run}" for run in runs)
        for role in ("viewer", "operator", "user"):
            token = bearer((await agent.ok("POST", TOKENS, {"name": role, "grants": [f"{role}@p/n"]}))["token"])
            is_hidden = role != "user"
            for code in (f"{LOAD}/code", f"{old}/code"):
                names = (".env.production", "tests/conftest.py", "model.sql")
                files = [(await agent.ok("GET", f"{code}?file={name}", headers=token))["file"] for name in names]
                assert [file["text"] is None for file in files] == [is_hidden, is_hidden, False]
                assert [file["hidden"] for file in files] == [is_hidden, is_hidden, False]
            paths = (f"{old}/spec", f"{new}/diff?against={runs[0]}", f"{LOAD}/code-diff?code=1")
            diffs = [await agent.ok("GET", path, headers=token) for path in paths]
            diffs.append(await agent.ok("POST", f"{NAMESPACE}/plan", request(3, "dbt"), headers=token))
            texts = [json.dumps(diff) for diff in diffs]
            assert ["shown2" in text for text in texts] == [True] * 4
            assert ["sesame2" in text for text in texts] == [not is_hidden] * 4


@in_loop
async def test_only_users_read_the_files_that_a_job_got_without_listing_them(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        agent = house.agent
        for version in (1, 2):
            await agent.ok("POST", f"{NAMESPACE}/jobs", request(version, entry=IMPLIED_PROJECT))
            await house.repair(**days(version, version, jobs=["load"]))
        for role in ("viewer", "operator", "user"):
            token = bearer((await agent.ok("POST", TOKENS, {"name": role, "grants": [f"{role}@p/n"]}))["token"])
            for path in (f"{LOAD}/code?file=model.sql", f"{LOAD}/code-diff?code=1"):
                assert ("shown2" in json.dumps(await agent.ok("GET", path, headers=token))) == (role == "user")
