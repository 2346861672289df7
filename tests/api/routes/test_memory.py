"""Which instances reserve memory, and what `job apply` says about a request."""

import json

import pytest
from msgspec.structs import replace

from agent.runtable import commands as c
from tests.api.harness import AGENT, in_loop, prime

GI = 2**30


async def declare(agent, size_gi):
    """Give the agent every executor but no slot, so that runs stay in the table."""
    row = agent.replica.table.rows.agents[AGENT]
    row = replace(row, slots=0, executors=("docker", "kubernetes"), memory_bytes=size_gi * GI)
    await agent.replica.propose(c.AgentUp(agent.replica.clock_ms(), row))


async def apply_and_run(agent, executor, memory, limit=""):
    """Return the apply's notes about memory, and the bytes that a run reserves."""
    task = {"name": "container", "executor": executor, "config": {"IMAGE": "none"}}
    metadata = {"resource": {"request": {"memory": memory}, "limit": {"memory": limit}}}
    text = json.dumps({"version": 3, "name": "hello", "owner": "me", "task": task, "metadata": metadata})
    sent = {"specs": [{"path": "job.yaml", "yaml": text}]}
    applied = await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", sent)
    (instance,) = agent.replica.run((await agent.submit())["id"]).instances
    return [note for note in applied["notes"] if "task-memory" in note], instance.plan.memory_bytes


@pytest.mark.parametrize(
    ("declared_gi", "executor", "memory", "note_count", "reserved"),
    [
        (4, "docker", "4Gi", 0, 4 * GI),
        (4, "docker", "5Gi", 1, 5 * GI),
        (0, "docker", "1Gi", 1, GI),
        (0, "docker", "", 0, 0),
        (4, "kubernetes", "5Gi", 0, 0),
        (4, "docker", "900Ei", 1, 2**53),
        pytest.param(4, "docker", "9" * 400, 1, 2**53, id="beyond a float"),
    ],
)
@in_loop
async def test_apply_notes_a_request_that_no_agent_will_honour(
    tmp_path, *, declared_gi, executor, memory, note_count, reserved
):
    async with prime(tmp_path) as agent:
        await declare(agent, declared_gi)
        notes, planned = await apply_and_run(agent, executor, memory)
        assert (len(notes), planned) == (note_count, reserved)
        assert all("hello" in note for note in notes)


@pytest.mark.parametrize(
    ("declared_gi", "executor", "memory", "note_count"),
    [
        (4, "docker", "", 1),
        (4, "docker", "1Gi", 0),
        (4, "docker", "0", 0),
        (0, "docker", "", 0),
        (4, "kubernetes", "", 0),
    ],
)
@in_loop
async def test_apply_notes_a_limit_without_a_request_where_agents_reserve_memory(
    tmp_path, *, declared_gi, executor, memory, note_count
):
    async with prime(tmp_path) as agent:
        await declare(agent, declared_gi)
        notes, _planned = await apply_and_run(agent, executor, memory, limit="2Gi")
        assert len(notes) == note_count
