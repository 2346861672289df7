"""Jobs with `volumes`: which agents get their containers, what apply says, and what a policy must allow."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from agent.config.settings import AgentConfig
from agent.errors import ConfigError
from agent.runtable import commands as c
from agent.runtable import levels
from agent.runtable.rows.agent_rows import Agent
from agent.util import docker_volumes
from tests.api.harness import Prime, in_loop, prime

JOBS = "/api/v1/projects/p/namespaces/n/jobs"
RUNS = "/api/v1/projects/p/jobs/hello/runs"
STEP = {"task": "container", "executor": "docker", "config": {"IMAGE": "i"}}


def specs(step: dict[str, Any] = STEP, **keys: Any) -> dict[str, Any]:
    job = {"version": 3, "name": "hello", "owner": "me", "steps": {"export": step}, **keys}
    return {"specs": [{"path": "hello/job.yaml", "yaml": json.dumps(job)}]}


ARCHIVING = specs(volumes=["archive:/archive"])


async def join(agent: Prime, name: str, *volumes: str) -> None:
    """Register another agent with the docker executor."""
    setting = tuple((volume, f"/mnt/{volume}") for volume in volumes)
    labels = AgentConfig(data_dir=Path(), executors=("docker",), docker_volumes=setting).all_labels
    row = Agent(name, 0, f"{name}:1", "", 4, ("docker",), "1", labels=labels, level=levels.NEWEST)
    assert (await agent.replica.propose(c.AgentUp(agent.replica.clock_ms(), row))).ok


async def notes(agent: Prime, sent: dict[str, Any]) -> list[str]:
    return [note for note in (await agent.ok("POST", JOBS, sent))["notes"] if "volume" in note]


@in_loop
async def test_a_container_waits_for_an_agent_that_offers_its_volume(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await join(agent, "plain", "other")
        assert ["archive" in note for note in await notes(agent, ARCHIVING)] == [True]
        run = agent.replica.table.rows.runs[(await agent.ok("POST", RUNS, {}))["run"]["id"]]
        explained = (await agent.ok("GET", f"/api/v1/runs/{run.id}/explain"))["explanations"]
        assert any("'archive'" in one["why"] for one in explained)
        await join(agent, "first", "archive")
        await agent.until(lambda: run.instances[0].attempts)
        assert run.instances[0].attempts[0].agent == "first"
        assert await notes(agent, ARCHIVING) == []
        await join(agent, "second", "archive")
        assert ["first" in note and "second" in note for note in await notes(agent, ARCHIVING)] == [True]


@in_loop
async def test_a_job_without_containers_gets_a_note_and_runs_anywhere(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        assert len(await notes(agent, specs(STEP | {"executor": "mock"}, volumes=["archive:/archive"]))) == 1
        assert (await agent.ended((await agent.submit())["id"]))["state"] == "success"


@in_loop
async def test_a_test_does_not_wait_for_a_volume_and_needs_none_for_mocked_steps(tmp_path: Path) -> None:
    async with prime(tmp_path, tests=True) as agent:
        await join(agent, "plain")
        project = f"/api/v1/projects/{(await agent.ok('POST', '/api/v1/tests', {'project': 'p'}))['project']}"
        await agent.ok("POST", f"{project}/namespaces/n/jobs", ARCHIVING)
        runs = f"{project}/jobs/hello/runs"
        assert await agent.refused("POST", runs, {"given": {"hello/export": "real"}}) == (422, "invalid")
        assert (await agent.ended((await agent.ok("POST", runs, {}))["run"]["id"]))["state"] == "success"


@pytest.mark.parametrize("folder", ["relative", "/mnt/a:rw", "/", "/var/lib", "/var/lib/prime/workspaces"])
def test_an_agent_rejects_a_folder_that_is_relative_or_overlaps_its_data(folder: str) -> None:
    with pytest.raises(ConfigError):
        AgentConfig(data_dir=Path("/var/lib/prime"), docker_volumes=(("archive", folder),))


def test_an_agents_own_labels_offer_no_volume() -> None:
    own = (("docker-volume/archive", "yes"),)
    labels = AgentConfig(data_dir=Path(), executors=("docker",), labels=own).all_labels
    assert (labels, docker_volumes.named_by(labels.items())) == (dict(own), [])


def test_an_agent_rejects_a_link_to_its_data(tmp_path: Path) -> None:
    (tmp_path / "link").symlink_to(tmp_path / "data")
    with pytest.raises(ConfigError):
        AgentConfig(data_dir=tmp_path / "data", docker_volumes=(("archive", f"{tmp_path}/link:ro"),))
