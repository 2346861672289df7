"""What an agent responds to one that asks to join."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from agent.backup import restore
from agent.cluster.bootstrap.bootstrap import Join
from agent.cluster.bootstrap.messages import Founder
from agent.cluster.rpc import Sender
from agent.config.settings import AgentConfig
from agent.daemon.bootstrap import enter
from agent.daemon.components import build
from agent.errors import Refusal
from agent.runtable import commands as c
from agent.runtable import levels
from tests.api.harness import in_loop
from tests.e2e.ports import free_ports


@in_loop
async def test_an_agent_is_accepted_only_with_the_address_of_the_leader_p7(tmp_path: Path) -> None:
    config = AgentConfig(data_dir=tmp_path / "a", http="127.0.0.1:0", bind="127.0.0.1:0", executors=("mock",))
    restore.init(config.data_dir, None)  # its table has no agent yet
    newcomer = Founder("newcomer", 7, f"127.0.0.1:{free_ports(1)[0]}")
    sender, request = Sender(newcomer.node, outsider=True), Join(newcomer, "1", levels.NEWEST)
    async with AsyncExitStack() as stack:
        daemon = await build(await enter(config, stack), stack)
        group = await stack.enter_async_context(asyncio.TaskGroup())
        for loop in (daemon.replica.run_forever(), daemon.divergence_monitor.run_forever()):
            stack.callback(group.create_task(loop).cancel)
        await daemon.replica.caught_up()

        with pytest.raises(Refusal) as refused:
            await daemon.let_in(sender, request)
        assert refused.value.code == "no_leader"

        leader = daemon.describe()
        assert (await daemon.replica.propose(c.AgentUp(daemon.replica.clock_ms(), leader))).ok
        welcome = await daemon.let_in(sender, request)
        assert set(welcome.members) == {newcomer, Founder(leader.id, leader.node, leader.address)}
