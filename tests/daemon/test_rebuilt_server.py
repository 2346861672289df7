"""A server that has lost its disk: it founds no second cluster, and a restore gives it back to its operator."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest

from agent.daemon.components import Components
from agent.errors import ConfigError
from agent.service.auth.tokens import new_token
from agent.util.files import create_private
from tests.api.harness import in_loop
from tests.cli.terminal import prime
from tests.daemon.whole_agent import running

pytestmark = pytest.mark.system

PROJECT = """
project: p
jobs:
  export: {run: "true", metadata: {scheduler: {constraints: {host: web1-abc}}}}
  load: {run: "true", behavior: {max_active_runs: 1}, trigger: {files: INBOX}}
"""


async def typed(daemon: Components, token: str, *words: object) -> Any:
    return await asyncio.to_thread(prime, *words, env={"PRIME_HOST": daemon.http, "PRIME_TOKEN": token})


async def new_admin(daemon: Components, token: str, name: str) -> str:
    answer = await typed(daemon, token, "token", "new", name, "--role", "admin", "-o", "json")
    return json.loads(answer.out)["token"]


@in_loop
async def test_a_restore_names_labels_holds_watchers_and_reopens_the_bootstrap_token(tmp_path: Path) -> None:
    old, new, file, project = (tmp_path / name for name in ("old", "new", "saved", "project"))
    project.mkdir()
    (project / "prime.yaml").write_text(PROJECT.replace("INBOX", json.dumps(f"{tmp_path}/inbox/*.csv")))
    bootstrap = new_token()
    create_private(tmp_path / "bootstrap", bootstrap)
    settings = {"bootstrap_token": str(tmp_path / "bootstrap")}
    async with running(old, **settings) as daemon:
        admin = await new_admin(daemon, bootstrap, "lost")
        applied = await typed(daemon, admin, "job", "apply", project)
        assert applied.code == 0, applied.err
        assert (await typed(daemon, bootstrap, "token", "list")).code != 0
        assert (await typed(daemon, admin, "cluster", "snapshot", "save", file)).code == 0
    assert prime("cluster", "snapshot", "inspect", file, "-o", "json").json()["history"]

    options = ("--data-dir", new, "--secret-key", old / "secret.key", "--assume-stopped")
    restored = await asyncio.to_thread(prime, "cluster", "snapshot", "restore", file, *options)
    assert "host=web1-abc: p/export" in restored.out
    assert "disabled jobs: none" in restored.out
    async with running(new, new_cluster=False, **settings) as daemon:
        (waiting,) = (await typed(daemon, admin, "problems", "-o", "json")).json()["failing_jobs"]
        assert waiting["watcher_of"] == "load"
        assert (await typed(daemon, bootstrap, "cluster", "resume")).code == 0
        assert daemon.replica.table.rows.triggered["p/load--watch"].off is None
        assert (await typed(daemon, bootstrap, "token", "new", "reader", "--role", "viewer")).code == 0
        await new_admin(daemon, bootstrap, "found")
        assert (await typed(daemon, admin, "token", "delete", "found")).code == 0
        assert (await typed(daemon, bootstrap, "token", "list")).code != 0


@in_loop
async def test_an_agent_that_may_not_found_a_cluster_leaves_an_empty_directory_alone(tmp_path: Path) -> None:
    with pytest.RaisesGroup(ConfigError):
        async with running(tmp_path, new_cluster=False):
            pass
    assert list(tmp_path.iterdir()) == []
    assert prime("cluster", "init", "--data-dir", tmp_path).code == 0
    async with running(tmp_path, new_cluster=False) as daemon:
        assert daemon.replica.table.rows.generation == 1
