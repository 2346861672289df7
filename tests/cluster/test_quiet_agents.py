"""An agent that has stopped responding gets no work, because that would wait for its lease."""

import asyncio
from pathlib import Path

from msgspec.structs import replace

from agent.leader.dispatcher import lead
from agent.runtable import commands as c
from agent.runtable.rows.model import Origin
from tests.cluster.replicas import cluster
from tests.framework.virtual_time import in_virtual_time
from tests.runtable.builders import task
from tests.runtable.replaying import template


@in_virtual_time
async def test_half_a_second_after_its_death_an_agent_gets_no_work_and_after_its_return_it_does(tmp_path: Path) -> None:
    async with cluster(tmp_path) as three:
        leader = await three.leader()
        replica, dead = leader.replica, next(member for member in three.up if member is not leader)
        agents = replica.table.rows.agents
        name = next(row.id for row in agents.values() if row.node == dead.node)
        await replica.propose(c.PutProject(replica.clock_ms(), "p"))
        leader.go(lead(replica))
        await dead.stop()
        await asyncio.sleep(0.5)
        slots = sum(row.slots for row in agents.values())
        for number in range(slots):
            run = template(task(), project="p", job=f"j{number}", origin=Origin.MANUAL, timeout_ms=10**9)
            assert (await replica.propose(replace(run, time_ms=replica.clock_ms(), run_id=f"r{number}"))).ok
        await leader.until(lambda: len(replica.table.ready) == agents[name].slots)
        assert replica.table.busy(name) == 0
        dead.start()
        async with asyncio.timeout(5):
            await leader.until(lambda: not replica.table.ready)
