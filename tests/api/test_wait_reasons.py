"""What only the agent of some work knows of it is told by every agent (P6, P11)."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest
from msgspec.structs import replace

from agent.api import wait_reasons as module
from agent.api.wait_reasons import Waits
from agent.runtable import commands as c
from agent.runtable.rows.model import Run
from agent.worker.engine_retry import UNPROVEN
from executors.mock import MockExecutor
from tests.api import harness
from tests.api.harness import AGENT, in_loop, prime
from tests.cluster.replicas import cluster
from tests.framework.virtual_time import in_virtual_time

WHY = "Unschedulable: 0/1 nodes are available"
HUNG = "its supervisor does not respond"


class Queueing(MockExecutor):
    """One of whose engine no attempt begins."""

    def waits_for(self, _name: str) -> str:
        return WHY


class Troubled(MockExecutor):
    """One that would miss the end of each attempt."""

    def trouble_with(self, _name: str) -> str:
        return HUNG


def run_on(agent: str) -> Run:
    """A run with an attempt that is out, as far as it is looked at here."""
    attempt = SimpleNamespace(agent=agent)
    return cast("Run", SimpleNamespace(id="r1", instances=[SimpleNamespace(open_attempt=attempt)]))


@in_virtual_time
async def test_another_agent_asks_the_one_that_has_the_work(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "ASK_S", 60.0)
    async with cluster(tmp_path) as one:
        holder, reader, mute = one.up
        Waits(
            holder.calls, holder.replica, lambda run: {"task": WHY} if run == "r1" else {}, lambda _run: {"hook": HUNG}
        )
        waits = Waits(reader.calls, reader.replica, lambda _run: {"task": "here"}, lambda _run: {})
        await one.leader()
        assert (await waits.of_run(run_on(f"a{holder.node}"), ())).waits == {"task": WHY}
        assert (await waits.of_run(run_on(f"a{holder.node}"), ())).troubles == (("hook", HUNG),)
        assert (await waits.of_run(run_on(f"a{reader.node}"), ())).waits == {"task": "here"}
        assert (await waits.of_run(run_on(f"a{holder.node}"), {f"a{holder.node}"})).waits == {}  # it is not asked
        monkeypatch.setattr(module, "ASK_S", 0.2)
        assert (await waits.of_run(run_on(f"a{mute.node}"), ())).waits == {}


@in_virtual_time
async def test_what_its_agent_cannot_prove_to_have_ended_is_told_by_another(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "ASK_S", 60.0)
    async with cluster(tmp_path) as one:
        holder, reader, _third = one.up
        Waits(holder.calls, holder.replica, lambda _run: {}, lambda _run: {})
        waits = Waits(reader.calls, reader.replica, lambda _run: {}, lambda _run: {})
        await one.leader()
        UNPROVEN.note(("r1", "task", 2), "who knows")
        try:
            ((instance, number, known),) = (await waits.of_run(run_on(f"a{holder.node}"), ())).unproven
        finally:
            UNPROVEN.forget(("r1", "task", 2))
        assert (instance, number, known.error) == ("task", 2, "who knows")


@in_loop
async def test_explain_tells_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(harness, "MockExecutor", Queueing)
    async with prime(tmp_path) as agent:
        row = replace(agent.replica.table.rows.agents[AGENT], unfenceable=("mock",))
        await agent.replica.propose(c.AgentUp(agent.replica.clock_ms(), row))
        await agent.apply(MOCK_DURATION_MS="gate")
        run = await agent.submit()
        await agent.running(run["id"])
        assert agent.worker.waits_of("other") == {}
        (told,) = (await agent.ok("GET", f"/api/v1/runs/{run['id']}/explain"))["explanations"]
        assert told["why"] == f"attempt 1 is running on {AGENT}; not started yet: {WHY}"


@in_loop
async def test_explain_names_what_keeps_an_agent_from_seeing_an_end(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(harness, "MockExecutor", Troubled)
    async with prime(tmp_path) as agent:
        await agent.apply(MOCK_DURATION_MS="gate")
        run = await agent.submit()
        await agent.running(run["id"])
        assert agent.worker.troubles_of("other") == {}
        (told,) = (await agent.ok("GET", f"/api/v1/runs/{run['id']}/explain"))["explanations"]
        assert HUNG in told["why"]
