"""A longer election time: what it tolerates, what it delays, and which leases it refuses."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest

from agent.cluster.forwarding import Forwarder
from agent.config.election_time import DEFAULT_S, MAX_S, shortest_lease_s
from agent.config.settings import AgentConfig, SettingsError
from agent.leases.first_terms import refuse_short_terms
from agent.leases.manager import Leases
from agent.runtable import commands as c
from agent.runtable.levels import NEWEST
from agent.runtable.rows.agent_rows import Agent, LeaseTerms
from agent.service.agents import Agents
from agent.service.auth.caller import Caller
from agent.util.clock import loop_time
from tests.cluster.replicas import Member, cluster, propose
from tests.framework.refusals import refused
from tests.framework.virtual_time import in_virtual_time
from tests.leases.fakes import Unwatched
from tests.runtable.builders import START_MS


@asynccontextmanager
async def with_times(root: Path, *times_s: float) -> AsyncIterator[tuple[Member, list[Member]]]:
    """Provide the leader and the followers of a cluster that has just restarted with these election times."""
    async with cluster(root) as one:
        for member in one.up:
            await member.stop()
        for member, time_s in zip(one.members.values(), times_s, strict=True):
            member.election_s = time_s
            member.start()
            Forwarder(member.calls, member.replica)
        async with asyncio.timeout(2):
            leader = await one.leader()
        for node, member in one.members.items():
            row = Agent(f"a{node}", 1, "", "", 4, ("mock",), "0", node=node, level=NEWEST)
            row.election_ms = round(1000 * member.election_s)
            await propose(leader, c.AgentUp(START_MS, row))
        await asyncio.gather(*(member.replica.caught_up() for member in one.up))
        yield leader, [member for member in one.up if member is not leader]


@pytest.mark.parametrize(("time_s", "stays"), [(DEFAULT_S, False), (3.0, True)])
@in_virtual_time
async def test_a_leader_outlasts_a_silence_that_is_shorter_than_the_election_time(tmp_path, time_s, stays):
    async with with_times(tmp_path, *[time_s] * 3) as (leader, others):
        leader.cluster.cut([leader.node], [member.node for member in others])
        await asyncio.sleep(2.5)
        assert [member.replica.leader == leader.node for member in (leader, *others)] == [stays] * 3


@pytest.mark.parametrize("times_s", [(MAX_S, MAX_S, MAX_S), (DEFAULT_S, MAX_S, MAX_S), (DEFAULT_S, DEFAULT_S, MAX_S)])
@in_virtual_time
async def test_writes_and_the_shortest_leases_outlast_the_loss_of_the_leader(tmp_path, times_s):
    async with with_times(tmp_path, *times_s) as (leader, others):
        await propose(leader, c.SetLeaseTerms(START_MS, LeaseTerms(round(1000 * shortest_lease_s(MAX_S)))))
        leases = {}
        for member in (leader, *others):
            leases[member] = Leases(member.replica, member.calls, f"a{member.node}", loop_time, Unwatched())
            member.go(leases[member].run_forever())
        await leader.until(lambda: all(one.may_start(1) for one in leases.values()))
        await leader.stop()
        ends_s = {member: leases[member].until_s(1) for member in others}
        writes = (member.replica.propose(c.PutProject(START_MS, f"p{member.node}")) for member in others)
        assert [applied.ok for applied in await asyncio.gather(*writes)] == [True, True]
        assert {member.replica.patience_s(5.0) for member in others} == {23.8}
        await others[0].until(lambda: all(leases[member].until_s(1) > ends_s[member] for member in others))
        assert loop_time() < min(ends_s.values())


@in_virtual_time
async def test_a_lease_must_fit_the_election_time_of_an_agent_that_is_down_too(tmp_path):
    async with with_times(tmp_path, DEFAULT_S, DEFAULT_S, 2.0) as (leader, _others):
        await leader.cluster.members[3].stop()
        replica = (await leader.cluster.leader()).replica
        agents = Agents(SimpleNamespace(replica=replica, agent="a1", now_ms=replica.clock_ms, propose=replica.propose))
        with refused("lease_too_short"):
            await agents.set_lease_terms(LeaseTerms(19_999), Caller())
        await agents.set_lease_terms(LeaseTerms(20_000), Caller())
        assert replica.table.rows.leases.terms.ttl_ms == 20_000


@in_virtual_time
async def test_an_agent_is_not_refused_by_terms_that_were_replaced_while_it_was_down(tmp_path):
    async with cluster(tmp_path) as one:
        leader = await one.leader()
        away = next(member for member in one.up if member is not leader)
        await away.stop()
        await propose(leader, c.SetLeaseTerms(START_MS, LeaseTerms(30_000)))
        away.election_s = 3.0
        away.start()
        assert away.replica.table.rows.leases.terms.ttl_ms == 10_000
        await refuse_short_terms(away.replica)


@pytest.mark.parametrize(
    ("settings", "fields"),
    [
        ({"election_time_s": 0.29}, ("election_time_s",)),
        ({"election_time_s": 5.1}, ("election_time_s",)),
        ({"election_time_s": 1.1, "lease_ttl_s": 10}, ("election_time_s", "lease_ttl_s")),
    ],
)
def test_a_time_out_of_range_or_too_long_for_the_first_leases_is_refused(settings, fields):
    with pytest.raises(SettingsError) as caught:
        AgentConfig(data_dir=Path(), **settings)
    assert [fault.fields for fault in caught.value.faults] == [fields]


@pytest.mark.parametrize(("time_s", "ttl_s"), [(DEFAULT_S, 1), (1.1, 11), (MAX_S, 120)])
def test_the_default_fits_every_lease_and_the_default_lease_every_time(time_s, ttl_s):
    assert AgentConfig(data_dir=Path(), election_time_s=time_s, lease_ttl_s=ttl_s).election_time_s == time_s
