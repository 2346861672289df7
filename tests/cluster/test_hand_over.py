"""An agent hands its vote and its data to the others before it is removed (P7)."""

import asyncio

import pytest

from agent.cluster.hand_over import HandOver
from agent.cluster.local_values import ValueLimits
from agent.cluster.membership import MembershipController
from agent.cluster.value_replication import Values
from agent.runtable import commands as c
from agent.runtable.levels import NEWEST
from agent.runtable.rows.agent_rows import Agent
from agent.store.errors import BlobMissing
from agent.store.values import ValueStore
from agent.util.value_file import Held
from tests.cluster.replicas import Member, cluster
from tests.framework.virtual_time import in_virtual_time
from tests.runtable.builders import START_MS


class Host:
    """A member with the parts that a hand-over needs. error: why it cannot fetch blobs."""

    def __init__(self, member, **limits):
        replica, calls, self.error = member.replica, member.calls, ""
        members = MembershipController(replica, calls, lambda: 0, lambda index: replica.wait_applied(index, 60))
        self.values = Values(ValueStore(member.directory / "values"), (), replica, calls, ValueLimits(**limits))
        self.hand_over = HandOver(replica, calls, members, self.values, self._fetch_blobs)
        member.go(members.run_forever())
        member.go(self.hand_over.run_forever())

    async def _fetch_blobs(self):
        if self.error:
            raise BlobMissing(self.error)

    async def keep_a_value(self):
        async def pieces():
            yield b"value"

        await self.values.local.put(Held("a" * 32, "p", "n", "j", "r", 0, START_MS, 5), pieces())

    async def waits(self, node, tries=60):
        for _ in range(tries):
            if not (waits := (await self.hand_over.advance(node)).waits):
                break
            await asyncio.sleep(1)
        return "; ".join(waits)


@pytest.mark.parametrize(("size", "leads"), [(3, False), (3, True), (1, True)])
@in_virtual_time
async def test_the_replacement_has_the_vote_and_every_voter_the_values(tmp_path, size, leads):
    async with cluster(tmp_path, size) as one:
        leader = await one.leader()
        old = next(member.node for member in one.up if (member is leader) == leads)
        new = one.members[4] = Member(one, 4)
        new.start()
        hosts = {member.node: Host(member) for member in one.up}
        await leader.replica.propose(c.AgentUp(START_MS, Agent("a4", 0, "4", "", 4, (), "0", node=4, level=NEWEST)))
        assert "a4" in await hosts[leader.node].waits(old, 2)
        await hosts[old].keep_a_value()
        assert await hosts[old].waits(old) == ""
        config = new.replica.driver.node.config
        assert (config.voters.incoming, config.joint) == (hosts.keys() - {old}, False)
        assert {host.values.local.used_bytes for host in hosts.values()} == {5}


@in_virtual_time
async def test_it_waits_for_blobs_and_for_room_but_not_for_a_dead_agent(tmp_path):
    async with cluster(tmp_path) as one:
        leader = (await one.leader()).node
        old, other = one.members.keys() - {leader}
        hosts = {member.node: Host(member, bytes_max=5 if member.node == old else 1) for member in one.up}
        hosts[other].error = "its disk fails"
        await hosts[old].keep_a_value()
        assert "its disk fails" in await hosts[leader].waits(old, 2)
        hosts[other].error = ""
        assert "values-max" in await hosts[leader].waits(old, 8)
        one.cut([leader, other], [old])
        assert await hosts[leader].waits(old) == ""
