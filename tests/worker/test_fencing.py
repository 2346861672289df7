"""Attempts that are stopped: because the leader wants it, or because the lease has ended (P3)."""

from __future__ import annotations

import asyncio
import dataclasses
from pathlib import Path

import pytest
from msgspec.structs import replace

from agent.leases.interface import FOREVER
from agent.runtable import commands as c
from agent.runtable.table import Table
from executors.base import Outcome
from executors.mock import MockExecutor
from tests.api.harness import in_loop, prime
from tests.worker.fixtures import GATE, ControlledLease, attempts, faulty, kill, run_task, shown, start


@in_loop
async def test_what_the_leader_wants_stopped_is_stopped_before_the_table_here_says_so_p3(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await kill(agent)
        lease = ControlledLease()
        start(agent, lease=lease)
        await agent.apply(MOCK_DURATION_MS=GATE)
        stopped, other = await agent.submit(), await agent.submit()
        for run in (stopped, other):
            await agent.running(run["id"])
        assert not agent.worker.is_stopping((stopped["id"], "container", 1))
        key = (stopped["id"], "container", 1)
        lease.stopped_by_leader = {key, ("a run that is not known here yet", "container", 1)}
        lease.notify()
        ended = await agent.ended(stopped["id"])
        assert shown(ended) == [(1, "failed", "exit_code")], "why it was stopped is for the leader's table to say"
        assert attempts(agent, other)[0].open
        assert not agent.worker.is_stopping((other["id"], "container", 1))


@in_loop
@pytest.mark.parametrize("fenceable", [True, False])
async def test_work_that_cannot_be_fenced_goes_on_when_its_lease_has_ended_and_its_agent_returns_with_it_p3(
    tmp_path: Path, fenceable: bool
) -> None:
    async with prime(tmp_path) as agent:
        await kill(agent)
        executor, lease = MockExecutor(agent.engine), ControlledLease()
        executor.fenceable = fenceable
        start(agent, executor, lease)
        replica = agent.replica
        row = replace(replica.table.rows.agents["agent-1"], unfenceable=() if fenceable else ("mock",))
        assert (await replica.propose(c.AgentUp(replica.clock_ms(), row))).ok
        run, name = await run_task(agent)
        lease.lease_until_s = 0.0
        lease.notify()
        if fenceable:
            await agent.until(lambda: attempts(agent, run)[0].reason == "fenced")
            return
        assert (await replica.propose(c.AgentLost(replica.clock_ms(), "agent-1", 1))).ok
        assert agent.worker.settled(1)
        lease.lease_until_s = FOREVER
        assert (await replica.propose(c.AgentUp(replica.clock_ms(), row, True, 1))).ok
        agent.engine.release(name)
        assert shown(await agent.ended(run["id"])) == [(1, "success", None)]


class EndsBeforeStop(MockExecutor):
    """An executor whose work ends by itself, with exit code 0, just before a stop reaches it."""

    async def stop(self, name: str, directory: Path, grace_s: float) -> None:
        self.engine.release(name)

    async def wait(self, name: str, directory: Path) -> Outcome:
        return dataclasses.replace(await super().wait(name, directory), stopped=False)


@in_loop
@pytest.mark.parametrize("why", ["its lease is over", "it is cancelled"])
async def test_a_stop_that_comes_too_late_takes_no_result_away_p4(tmp_path: Path, why: str) -> None:
    async with prime(tmp_path) as agent:
        await kill(agent)
        lease = ControlledLease()
        start(agent, EndsBeforeStop(agent.engine), lease)
        run, name = await run_task(agent)
        if why == "it is cancelled":
            await agent.ok("POST", f"/api/v1/runs/{run['id']}/cancel")
        else:
            lease.lease_until_s = 0.0
            lease.notify()
        ended = await agent.ended(run["id"])
        assert (ended["state"], shown(ended)) == ("success", [(1, "success", None)])
        assert agent.engine.starts == {name: 1}


class EndedLease(ControlledLease):
    """A lease that ended while its agent was dead. stopped: whether the watchdog stopped the work then."""

    stopped = False

    async def fenced(self, _name: str) -> bool | None:
        return self.stopped


@in_loop
@pytest.mark.parametrize("stopped", [False, True])
async def test_work_that_ended_while_its_agent_was_dead_is_fenced_only_if_its_watchdog_has_stopped_it_p3(
    tmp_path: Path, stopped: bool
) -> None:
    async with prime(tmp_path) as agent:
        run, name = await run_task(agent)
        await kill(agent)
        agent.engine.release(name)
        lease = EndedLease()
        lease.stopped = stopped
        start(agent, lease=lease)
        if stopped:
            await agent.until(lambda: not attempts(agent, run)[0].open)
            assert attempts(agent, run)[0].reason == "fenced"
        else:  # a final run soon leaves the table
            assert shown(await agent.ended(run["id"])) == [(1, "success", None)]


class LostLease(EndedLease):
    """The lease of an agent that may be lost in a table."""

    def __init__(self, table: Table) -> None:
        super().__init__()
        self._table = table

    async def fresh(self) -> bool:
        return not self._table.rows.agents["agent-1"].lost


@in_loop
@pytest.mark.parametrize("end", ["by itself", "by the watchdog", "by the restarted agent"])
async def test_a_lost_agent_reports_only_the_work_that_no_stop_has_reached_p3(tmp_path: Path, end: str) -> None:
    async with prime(tmp_path) as agent:
        replica = agent.replica
        run, name = await run_task(agent, MOCK_TERM_EXIT_CODE="0")
        await kill(agent)
        if end != "by the restarted agent":
            agent.engine.release(name)
            await agent.engine.ended(name)
        lost_ms = replica.clock_ms() + (end != "by the restarted agent")
        assert (await replica.propose(c.AgentLost(lost_ms, "agent-1", 1))).ok
        lease = LostLease(replica.table)
        lease.stopped = end == "by the watchdog"
        worker = start(agent, lease=lease)
        settled = asyncio.Event()
        worker.on_ended = settled.set
        await settled.wait()
        assert worker.finished() == ([(run["id"], "container", 1)] if end == "by itself" else [])
        row = replica.table.rows.agents["agent-1"]
        assert (await replica.propose(c.AgentUp(replica.clock_ms(), row, True, 1, tuple(worker.finished())))).ok
        if end == "by itself":
            assert shown(await agent.ended(run["id"])) == [(1, "success", None)]
            assert agent.engine.starts == {name: 1}
        else:
            await agent.until(lambda: len(attempts(agent, run)) == 2)


@in_loop
async def test_an_attempt_is_said_to_be_stopping_for_as_long_as_its_stop_takes(tmp_path: Path) -> None:
    async with faulty(tmp_path) as (agent, executor):
        await agent.apply(MOCK_DURATION_MS=GATE)
        executor.held.add("stop")
        run = await agent.submit()
        await agent.running(run["id"])
        await agent.ok("POST", f"/api/v1/runs/{run['id']}/cancel", {})
        await executor.met.wait()
        assert agent.worker.is_stopping((run["id"], "container", 1))
        assert attempts(agent, run)[0].open
