"""No wrong clock comes into the time of the table or of a member (docs/design/cluster.md)."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from msgspec.structs import replace

from agent.cluster.divergence_monitor import DivergenceMonitor
from agent.cluster.forwarding import Forwarder
from agent.cluster.membership import MembershipController
from agent.errors import Refusal
from agent.replication import replica as module
from agent.replication.cluster_clock import boottime_ms
from agent.replication.divergence import SKEW_MS
from agent.runtable import codec, levels
from agent.runtable import commands as c
from tests.cluster.replicas import Cluster, Member, cluster
from tests.framework.virtual_time import in_virtual_time
from tests.runtable.builders import START_MS

DAY_MS = 86_400_000


def checked(one: Cluster) -> dict[int, DivergenceMonitor]:
    """A monitor for each member. It compares only when a test calls it."""
    steady_ms = boottime_ms()
    for member in one.members.values():
        member.replica.clock.steady_ms = lambda: steady_ms  # it stands still, as the hosts' clocks do here
        Forwarder(member.calls, member.replica)
    return {node: DivergenceMonitor(member.replica, member.calls, print) for node, member in one.members.items()}


def set_clock(member: Member, ahead_ms: int) -> None:
    member.replica.clock.host_ms = lambda: START_MS + ahead_ms


async def write(member: Member, name: str = "x") -> int:
    """The table's time after a command that says this member's."""
    replica = member.replica
    assert (await replica.propose(c.PutProject(replica.clock.host_ms(), name))).ok
    return replica.table.rows.time_ms


@in_virtual_time
async def test_a_leader_whose_clock_is_days_off_says_the_voters_median_and_is_told_of(tmp_path: Path) -> None:
    async with cluster(tmp_path) as one:
        monitors, leader = checked(one), await one.leader()
        set_clock(leader, 9 * DAY_MS)
        await monitors[leader.node].compare()
        assert abs(await write(leader) - START_MS) < 1000
        other = next(member for member in one.up if member is not leader)
        assert abs(await write(other) - START_MS) < 1000
        assert abs(leader.replica.clock.members_ms[leader.node] - 9 * DAY_MS) < 1000
        assert abs(leader.replica.clock.members_ms[other.node]) < 1000
        steward = MembershipController(leader.replica, leader.calls, lambda: 0, _looked)
        await steward.check()
        seen = await steward.seen()
        assert seen is not None
        assert {one.node: round((one.ahead_ms or 0) / DAY_MS) for one in seen.contacts}[leader.node] == 9
        set_clock(leader, 0)
        await monitors[leader.node].compare()
        assert leader.replica.clock.ahead_ms == 0


async def _looked(_index: int) -> None:
    """It lacks nothing."""


@in_virtual_time
async def test_a_clock_that_is_about_right_counts_as_it_is(tmp_path: Path) -> None:
    async with cluster(tmp_path) as one:
        monitors, leader = checked(one), await one.leader()
        set_clock(leader, SKEW_MS - 1000)
        await monitors[leader.node].compare()
        assert await write(leader) == START_MS + SKEW_MS - 1000


@in_virtual_time
async def test_a_leader_says_nothing_in_its_term_before_it_has_compared_its_clock(tmp_path: Path) -> None:
    async with cluster(tmp_path) as one:
        monitors, leader = checked(one), await one.leader()
        set_clock(leader, DAY_MS)
        writing = asyncio.ensure_future(write(leader))
        await asyncio.sleep(0)
        last = leader.replica.driver.node.last_index
        await monitors[leader.node].compare()
        assert abs(await writing - START_MS) < 1000
        assert leader.replica.driver.node.last_index == last + 1


@in_virtual_time
async def test_who_waits_for_that_too_long_or_with_too_many_is_told(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "LEADER_S", 0.0)
    async with cluster(tmp_path) as one:
        checked(one)
        leader = await one.leader()
        with pytest.raises(Refusal) as caught:
            await leader.replica.propose_locally(codec.encode(c.PutProject(START_MS, "x")))
        assert caught.value.code == "no_leader"
        monkeypatch.setattr(module, "PROPOSALS_MAX", 0)
        with pytest.raises(Refusal) as caught:
            await leader.replica.propose_locally(codec.encode(c.PutProject(START_MS, "x")))
        assert caught.value.code == "overloaded"


@in_virtual_time
async def test_a_clock_that_is_set_while_it_leads_is_not_believed_before_it_was_compared(tmp_path: Path) -> None:
    async with cluster(tmp_path) as one:
        monitors, leader = checked(one), await one.leader()
        await monitors[leader.node].compare()
        set_clock(leader, DAY_MS)
        assert await write(leader) < START_MS + SKEW_MS
        await monitors[leader.node].compare()
        assert await write(leader) < START_MS + SKEW_MS


@in_virtual_time
async def test_a_clock_that_is_set_is_not_believed_while_it_is_compared_again(tmp_path: Path) -> None:
    """What is known of the others from the comparison before must not make the new time look right."""
    async with cluster(tmp_path) as one:
        monitors, leader = checked(one), await one.leader()
        await monitors[leader.node].compare()
        set_clock(leader, DAY_MS)
        comparing = asyncio.ensure_future(monitors[leader.node].compare())
        await asyncio.sleep(0)
        assert await write(leader) < START_MS + SKEW_MS
        await comparing
        assert await write(leader) < START_MS + SKEW_MS


@in_virtual_time
async def test_an_agent_alone_keeps_its_time_when_its_clock_jumps(tmp_path: Path) -> None:
    async with cluster(tmp_path, 1) as one:
        monitors, leader = checked(one), await one.leader()
        for ahead_ms in (0, DAY_MS, -DAY_MS, 0):
            set_clock(leader, ahead_ms)
            await monitors[leader.node].compare()
            assert abs(await write(leader) - START_MS) < SKEW_MS
            assert (leader.replica.clock.jump is not None) is bool(ahead_ms)


@in_virtual_time
async def test_a_follower_with_a_wrong_clock_deletes_nothing_until_it_has_the_leaders_time(tmp_path: Path) -> None:
    async with cluster(tmp_path) as one:
        monitors, leader = checked(one), await one.leader()
        other = next(member for member in one.up if member is not leader)
        set_clock(other, 366 * DAY_MS)
        assert other.replica.settled_ms() == 0
        await monitors[leader.node].compare()
        assert abs(other.replica.clock_ms() - START_MS) < SKEW_MS
        assert abs(other.replica.settled_ms() - START_MS) < SKEW_MS


@in_virtual_time
async def test_a_jump_of_all_clocks_is_known_to_all_and_any_agent_can_accept_it(tmp_path: Path) -> None:
    async with cluster(tmp_path) as one:
        monitors, leader = checked(one), await one.leader()
        other = next(member for member in one.up if member is not leader)
        await monitors[leader.node].compare()
        for agent in list(leader.replica.table.rows.agents.values()):
            assert (await leader.replica.propose(c.AgentUp(START_MS, replace(agent, level=levels.NEWEST)))).ok
        for before_ms, ahead_ms in ((0, DAY_MS), (DAY_MS, 0)):
            for member in one.up:
                set_clock(member, ahead_ms)
            await monitors[leader.node].compare()
            assert abs(await write(other) - START_MS - before_ms) < SKEW_MS
            assert all(member.replica.clock.jump is not None for member in one.up)
            assert (await other.replica.propose(c.AcceptClock(other.replica.clock_ms()))).ok
            await monitors[leader.node].compare()
            assert abs(await write(other) - START_MS - ahead_ms) < SKEW_MS
            assert all(abs(member.replica.clock_ms() - START_MS - ahead_ms) < SKEW_MS for member in one.up)
            assert all(abs(member.replica.settled_ms() - START_MS) < SKEW_MS for member in one.up)


@in_virtual_time
async def test_a_new_leader_that_has_missed_a_step_takes_the_time_of_the_others(tmp_path: Path) -> None:
    async with cluster(tmp_path) as one:
        monitors, leader = checked(one), await one.leader()
        for member in one.up:
            clock = member.replica.clock
            clock.follow(START_MS + (DAY_MS if member is leader else 0), clock.steady_ms())
        await monitors[leader.node].compare()
        assert abs(await write(leader) - START_MS) < SKEW_MS
        assert leader.replica.clock.jump is None


@in_virtual_time
async def test_where_no_majority_answers_the_leaders_own_clock_counts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As members of an older release, which do not know the question: nothing is held up for ever."""
    monkeypatch.setattr("agent.cluster.divergence_monitor.ASK_S", 0.1)
    async with cluster(tmp_path) as one:
        leader = await one.leader()
        monitor = DivergenceMonitor(leader.replica, leader.calls, print)
        set_clock(leader, 5000)
        await monitor.compare()
        assert await write(leader) == START_MS + 5000
