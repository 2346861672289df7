"""What an agent refuses in plain mode, and on a disk that ignores case."""

from __future__ import annotations

from pathlib import Path

import pytest

from agent.config.plain_mode import why_plain
from agent.config.settings import AgentConfig
from agent.errors import ConfigError
from agent.executor_registry import executors_of
from agent.leases.watchdog import fenceable
from tests.api.harness import in_loop
from tests.api.repairing import job, warehouse

pytestmark = pytest.mark.system


def test_p3_containers_cannot_be_fenced_without_a_watchdog(tmp_path: Path) -> None:
    executors = executors_of(AgentConfig(data_dir=tmp_path, executors=("process", "docker"), plain=True))
    assert {name: fenceable(one) for name, one in executors.items()} == {"process": True, "docker": False}


def test_another_user_is_refused(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="--run-as"):
        executors_of(AgentConfig(data_dir=tmp_path, executors=("process",), run_as="nobody", plain=True))


def test_the_variable_chooses_plain_mode_and_must_be_valid() -> None:
    assert why_plain({"PRIME_PLAIN": "true"}) != why_plain({"PRIME_PLAIN": "false"}) == why_plain({})
    with pytest.raises(ConfigError, match="PRIME_PLAIN"):
        why_plain({"PRIME_PLAIN": "maybe"})


@in_loop
async def test_steps_that_would_share_a_folder_do_not_run(tmp_path: Path) -> None:
    (tmp_path / "IDENTITY.JSON").touch()  # as such a disk shows identity.json
    file = job("dag")
    task = file.pop("task")
    step = {"task": "container", "executor": "mock", "config": task["config"]}
    async with warehouse(tmp_path) as house:
        steps = {name: {**step, "after": [] if name == "first" else ["first"]} for name in ("first", "load", "Load")}
        await house.apply({**file, "window": task["window"], "steps": steps})
        await house.agent.until(lambda: house.agent.replica.table.rows.finished)
        assert (await house.run("dag"))["state"] == "failed"
        assert [line.split()[0] for line in house.written] == ["dag.first"]
