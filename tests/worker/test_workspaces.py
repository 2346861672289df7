"""Workspaces through the API, on a real disk, judged by the files that the instances found."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from agent.runtable.rows.workspace_rows import KEEP_MS
from agent.worker.workspace_disk import WorkspaceDisk
from executors.base import AttemptSpec, Started
from tests.api.harness import in_loop
from tests.api.incidents import problems
from tests.api.repairing import Warehouse, day, hook, job, warehouse
from tests.worker.fixtures import kill, start

pytestmark = pytest.mark.system


SHARING = {"catch_up": True, "max_active_runs": 10, "workspace": True}
ALL = ["load.get 1 v1", "load 1 v1", "load.send 1 v1"]


def load(*more: dict[str, Any], **keys: Any) -> dict[str, Any]:
    return job("load", hooks=[hook("get", "pre"), hook("send", "post"), *more], **{"behavior": SHARING, **keys})


@dataclass
class Sharing:
    """A warehouse whose attempts each leave a file. found: by instance, the files at its last start."""

    house: Warehouse
    root: Path
    found: dict[str, list[str]] = field(default_factory=dict)
    specs: dict[str, AttemptSpec] = field(default_factory=dict)

    async def folders(self) -> list[Path]:
        """The workspaces that are left after the worker has deleted those that are due."""
        worker = self.house.agent.worker
        while worker.attempts:  # noqa: ASYNC110  nothing reports that an attempt has left the worker
            await asyncio.sleep(0)
        await worker.workspaces.sweep()
        return sorted(self.root.iterdir())

    async def restart(self, **settings: Any) -> None:
        """Kill the worker, and start another one."""
        tasks = self.house.agent.tasks
        schedules = tasks.pop()
        await kill(self.house.agent)
        start(self.house.agent, **settings)
        tasks.append(schedules)

    def a_day_passes(self) -> None:
        replica = self.house.agent.replica
        clock_ms = replica.clock_ms
        replica.clock_ms = lambda: clock_ms() + KEEP_MS


@asynccontextmanager
async def sharing(root: Path, *down: str) -> AsyncIterator[Sharing]:
    async with warehouse(root) as house:
        shared, started = Sharing(house, root / "workspaces"), house.agent.engine.start
        house.down = set(down)

        def writing(spec: AttemptSpec) -> Started:
            name = spec.environment["PRIME_INSTANCE"]
            shared.specs[name] = spec
            if spec.workspace is not None:
                shared.found[name] = sorted(file.name for file in spec.workspace.iterdir())
                (spec.workspace / name).touch()
            return started(spec)

        house.agent.engine.start = writing  # type: ignore[method-assign]
        yield shared


@in_loop
async def test_each_tick_has_its_own_folder_which_is_deleted_after_a_success(tmp_path: Path) -> None:
    async with sharing(tmp_path, "load.send 2") as shared:
        await shared.house.begin(load(days=3), ticks=3)
        assert shared.found == {"get": [], "container": ["get"], "send": ["container", "get"]}
        assert [folder.name.split("-")[0] for folder in await shared.folders()] == [
            (await shared.house.run("load", 2))["id"]
        ]
        environment = shared.specs["get"].environment
        assert (environment["WORKSPACE"], environment["WORKSPACE_LOST"]) == ("/prime/workspace", "false")


@pytest.mark.parametrize("how", ["retry", "repair"])
@in_loop
async def test_successful_instances_are_kept_with_their_files_also_after_a_restart(tmp_path: Path, how: str) -> None:
    async with sharing(tmp_path, "load 1") as shared:
        house = shared.house
        await house.begin(load(), ticks=1)
        await shared.restart()
        house.down.clear()
        await (house.act("load", "retry") if how == "retry" else house.repair())
        assert (house.written, shared.found["send"]) == (ALL[1:], ["container", "get"])
        assert await shared.folders() == []


@pytest.mark.parametrize("how", ["retry", "clear", "repair"])
@in_loop
async def test_after_a_day_the_folder_is_deleted_and_every_instance_is_repeated(tmp_path: Path, how: str) -> None:
    async with sharing(tmp_path, "load 1") as shared:
        house = shared.house
        await house.begin(load(), ticks=1)
        assert len(await shared.folders()) == 1
        shared.a_day_passes()
        assert await shared.folders() == []
        house.down.clear()
        await (house.repair() if how == "repair" else house.act("load", how, only_failed=True))
        assert (house.written, shared.found["get"]) == (ALL, [])


@pytest.mark.parametrize("made_again", [False, True])
@in_loop
async def test_a_run_whose_folder_was_deleted_fails_and_its_fail_hook_gets_an_empty_one(
    tmp_path: Path, made_again: bool
) -> None:
    async with sharing(tmp_path, "load 1") as shared:
        house = shared.house
        await house.begin(load(hook("page", "fail")), ticks=1)
        (folder,) = await shared.folders()
        shutil.rmtree(folder)
        if made_again:
            (folder / "files").mkdir(parents=True)
        house.down.clear()
        await house.act("load", "retry")
        assert ((await house.run("load"))["reason"], house.written) == ("workspace_lost", ["load.page 1 v1"])
        assert (shared.found["page"], shared.specs["page"].environment["WORKSPACE_LOST"]) == ([], "true")
        assert (await house.act("load", "retry"))["notes"]
        assert house.written[1:] == ALL


@in_loop
async def test_an_instance_whose_folder_is_deleted_while_it_works_has_not_succeeded(tmp_path: Path) -> None:
    async with sharing(tmp_path) as shared:
        house, agent = shared.house, shared.house.agent
        house.slow = {"load.send"}
        await house.apply(load())
        await agent.until(lambda: "send" in shared.found)
        shutil.rmtree(shared.root)
        agent.engine.release(shared.specs["send"].name)
        await house.rest()
        assert (await house.run("load"))["reason"] == "workspace_lost"


@in_loop
async def test_a_successful_task_whose_files_are_gone_runs_again_only_if_the_operator_asks(tmp_path: Path) -> None:
    async with sharing(tmp_path, "load.send") as shared:
        house = shared.house
        await house.begin(load(), ticks=1)
        house.down.clear()
        assert await house.plan() == (["load 1"], {})
        assert (await problems(house.agent))["problems"][0]["advice"] == []
        shared.a_day_passes()
        assert await house.plan() == ([], {"load 1": "stale"})
        await house.apply(load(owner="another"))  # or the last list may be used again
        assert "--stale" in (await problems(house.agent))["problems"][0]["advice"][0]
        clear = f"/api/v1/runs/{(await house.run('load'))['id']}/clear"
        assert await house.agent.refused("POST", clear, {"instances": ["send"]}) == (409, "workspace_lost")
        period = {"start": day(1), "end": day(1), "instances": ["send"]}
        refusal = await house.agent.refused("POST", "/api/v1/projects/p/jobs/load/clear", period)
        assert refusal == (409, "nothing_to_clear")
        await house.repair(stale=True)
        assert house.written == ALL


@in_loop
async def test_the_retry_of_a_teardown_repeats_no_work_of_a_successful_run(tmp_path: Path) -> None:
    async with sharing(tmp_path, "load.tidy") as shared:
        house = shared.house
        await house.begin(load(hook("make", "setup"), hook("tidy", "teardown")), ticks=1)
        house.down.clear()
        await house.act("load", "retry")
        assert (house.written, (await house.run("load"))["state"]) == (["load.tidy 1 v1"], "success")


@pytest.mark.parametrize("change", ["gets a workspace", "needs another agent"])
@in_loop
async def test_a_repair_keeps_nothing_if_the_applied_job_would_not_find_the_files(tmp_path: Path, change: str) -> None:
    async with sharing(tmp_path, "load.send") as shared:
        house = shared.house
        await house.begin(load(behavior={**SHARING, "workspace": change != "gets a workspace"}), ticks=1)
        labels = {"disk": "ssd"} if change == "needs another agent" else {}
        await house.apply(load(metadata={"scheduler": {"constraints": labels}}))
        assert await house.plan() == ([], {"load 1": "stale"})


@in_loop
async def test_a_restarted_agent_deletes_the_folders_of_unknown_runs_and_half_deleted_ones(tmp_path: Path) -> None:
    disk = WorkspaceDisk(tmp_path / "workspaces")
    for name in ("unknown", "half"):
        disk.open(name, name, any_user=False)
    (disk.files("unknown") / "closed" / "below").mkdir(parents=True)
    (disk.files("unknown") / "link").symlink_to(tmp_path)
    (disk.files("unknown") / "closed").chmod(0)
    disk.discard("half")
    async with sharing(tmp_path) as shared:
        while await shared.folders():  # noqa: ASYNC110  nothing reports that the worker has listed them
            await asyncio.sleep(0)
        assert (tmp_path / "journal.db").exists()


@in_loop
async def test_a_hook_has_its_own_retries_and_takes_the_other_keys_from_its_job(tmp_path: Path) -> None:
    async with sharing(tmp_path, "load") as shared:
        hooks = [hook("a", "pre") | {"retry": {"count": 2}}, hook("b", "pre") | {"retry": {"count": 0}}]
        behavior = {"catch_up": True, "retry": {"count": 1, "delay": "0s"}}
        await shared.house.begin(job("load", hooks=[*hooks, hook("c", "pre")], behavior=behavior), ticks=1)
        instances = (await shared.house.run("load"))["instances"]
        assert [len(instance["attempts"]) for instance in instances] == [3, 1, 2, 0]


@pytest.mark.parametrize(
    ("of_agent", "of_job", "used"),
    [
        ("always", None, "always"),
        ("missing", "always", "always"),
        ("always", "never", "never"),
        ("never", "missing", "never"),
        ("never", "always", None),
    ],
)
@in_loop
async def test_a_job_chooses_its_pull_policy_unless_the_agent_pulls_nothing(
    tmp_path: Path, of_agent: str, of_job: str | None, used: str | None
) -> None:
    async with sharing(tmp_path) as shared:
        house = shared.house
        await shared.restart(pull=of_agent)
        await house.begin(load(metadata={"pull": of_job}), ticks=1)
        assert [spec.pull for spec in shared.specs.values()] == ([used] * 3 if used else [])
        assert (await house.run("load"))["reason"] == (None if used else "image")
