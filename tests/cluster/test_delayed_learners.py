"""Learners of a large cluster take turns, but get the log at once when they have to act on it (P6, P7)."""

import asyncio
from contextlib import asynccontextmanager

import pytest
from msgspec.structs import replace

from agent.cluster import autopilot
from agent.cluster.forwarding import Forwarder
from agent.cluster.gossip import HOLD_S, GossipService
from agent.cluster.membership import MembershipController
from agent.leader.worker_updates import run_worker_updates
from agent.leases.manager import AskLease, Granted, Leases
from agent.replication import catch_up, driver
from agent.runtable import commands as c
from agent.runtable.levels import NEWEST
from agent.runtable.rows.agent_rows import Agent
from agent.runtable.rows.model import Origin
from agent.util.clock import loop_time
from consensus.progress import ProgressState
from consensus.turns import Pacing
from tests.cluster.replicas import Member, cluster, drop_log
from tests.framework.virtual_time import in_virtual_time
from tests.runtable.builders import START_MS, task
from tests.runtable.replaying import template
from transport.gossip import Metadata

pytestmark = pytest.mark.system

MOMENT_S = 0.03  # enough for a few round trips, and much less than a turn


@pytest.fixture
def slow_turns(monkeypatch):
    """Ten learners wait a second for their turns, as a hundred do by default."""
    monkeypatch.setattr(driver, "PACING", Pacing(per_heartbeat=1))


def controller_of(member):
    return MembershipController(member.replica, member.calls, lambda: 0, lambda _index: asyncio.sleep(0))


async def start_learners(agents, leader, count, *, ephemeral=True):
    learners = []
    for node in range(len(agents.members) + 1, len(agents.members) + 1 + count):
        learner = agents.members[node] = Member(agents, node)
        learner.start(backfill=False)
        controller_of(learner)
        for voter in agents.founders:
            agents.members[voter].transport.connect(node, str(node))
        row = Agent(f"a{node}", 1, str(node), "", 4, ("mock",), "0", node=node, level=NEWEST, ephemeral=ephemeral)
        assert (await leader.replica.propose(c.AgentUp(START_MS, row))).ok
        learners.append(learner)
    return learners


async def admit(leader, learners):
    await controller_of(leader).check()
    node = leader.replica.driver.node
    await leader.until(lambda: all(learner.replica.applied_index == node.last_index for learner in learners))


@asynccontextmanager
async def fleet(root, count=10, *, voters=3, ephemeral=True):
    async with cluster(root, voters) as agents:
        leader = await agents.leader()
        learners = await start_learners(agents, leader, count, ephemeral=ephemeral)
        await admit(leader, learners)
        yield agents, leader, learners


async def write(member):
    return (await member.replica.propose(c.PutProject(START_MS, "p"))).index


async def having(index, learners):
    """Return the learners that have applied an entry a moment later."""
    await asyncio.sleep(MOMENT_S)
    return [learner for learner in learners if learner.replica.applied_index >= index]


async def assign(leader, learner):
    """Give a learner a task. The run is named after the agent."""
    row = leader.replica.table.rows.agents[f"a{learner.node}"]
    run = template(task(), project="p", job=row.id, origin=Origin.MANUAL, timeout_ms=10**9)
    assert (await leader.replica.propose(replace(run, time_ms=START_MS, run_id=row.id))).ok
    applied = await leader.replica.propose(c.Assign(START_MS, row.id, "bq2bq", 1, row.id, row.epoch))
    assert applied.ok
    return applied.index


def read_rounds(leader):
    return leader.replica.driver.node.raft.reads.confirmed


@in_virtual_time
async def test_five_learners_get_every_entry_at_once_and_never_need_to_catch_up(tmp_path):
    async with fleet(tmp_path, 5) as (_agents, leader, learners):
        for learner in learners:
            assert await having(await write(leader), learners) == learners
            await learner.replica.catch_up_if_delayed()
        assert read_rounds(leader) == 0


@in_virtual_time
async def test_voters_get_an_entry_at_once_and_delayed_learners_within_a_second(tmp_path, slow_turns):
    async with fleet(tmp_path) as (agents, leader, learners):
        index = await write(leader)
        assert await having(index, agents.up[:3]) == agents.up[:3]
        assert len(await having(index, learners)) <= 1
        await asyncio.sleep(1)
        assert await having(index, learners) == learners


@in_virtual_time
async def test_an_assignment_and_a_cancellation_reach_their_worker_at_once(tmp_path, slow_turns):
    async with fleet(tmp_path) as (_agents, leader, learners):
        leader.go(run_worker_updates(leader.replica))
        for learner in learners:
            assert learner in await having(await assign(leader, learner), learners)
        for learner in learners:
            cancelled = await leader.replica.propose(c.CancelRun(START_MS, f"a{learner.node}", "me", "a1"))
            updated = await having(cancelled.index, learners)
            assert learner in updated
            assert len(updated) <= 2  # and one whose turn it was


@in_virtual_time
async def test_a_learner_applies_its_own_proposal_at_once(tmp_path, slow_turns):
    async with fleet(tmp_path) as (_agents, leader, learners):
        for member in (leader, *learners):
            Forwarder(member.calls, member.replica)
        for learner in learners:
            index = await asyncio.wait_for(write(learner), MOMENT_S)
            assert learner.replica.applied_index >= index
        assert read_rounds(leader) == 0


@in_virtual_time
async def test_a_learner_with_work_gets_the_commit_index_of_its_lease_at_once(tmp_path, slow_turns):
    async with fleet(tmp_path) as (_agents, leader, learners):
        Leases(leader.replica, leader.calls, f"a{leader.node}", loop_time, None)
        for learner in learners:
            await assign(leader, learner)
            row = leader.replica.table.rows.agents[f"a{learner.node}"]
            granted = await learner.calls.request(leader.node, AskLease(row.id, row.epoch, 1), Granted)
            assert await having(granted.commit, [learner])


@in_virtual_time
async def test_a_read_with_min_index_does_not_wait_for_the_turn_p6(tmp_path, slow_turns):
    async with fleet(tmp_path) as (_agents, leader, learners):
        for learner in learners:
            assert await learner.replica.wait_applied(await write(leader), MOMENT_S)


@pytest.mark.system
@in_virtual_time
async def test_a_flood_of_requests_shares_few_catch_ups_and_each_sees_all_earlier_writes_p6_p12(tmp_path, slow_turns):
    async with fleet(tmp_path, 4) as (_agents, leader, (learner, *_others)):
        until_s = loop_time() + 1

        async def client(pause_s):
            while loop_time() < until_s:
                index = await write(leader)
                await learner.replica.catch_up_if_delayed()
                assert learner.replica.applied_index >= index
                await asyncio.sleep(pause_s)

        await asyncio.gather(*(client(number / 1000) for number in range(20)))
        assert read_rounds(leader) <= catch_up.BURST + 1.2 / catch_up.INTERVAL_S


@in_virtual_time
async def test_known_callers_are_not_paced_even_while_strangers_are_p6(monkeypatch):
    monkeypatch.setattr(catch_up, "INTERVAL_S", 3600)
    monkeypatch.setattr(catch_up, "BURST", 0)
    rounds = []

    async def read_index():
        rounds.append(len(rounds))

    shared = catch_up.SharedCatchUp(read_index)
    await shared.wait(60, is_paced=True)
    paused = asyncio.create_task(shared.wait(7200, is_paced=True))
    await asyncio.sleep(0)
    for _ in range(120):
        await shared.wait(60, is_paced=False)
    assert (rounds, paused.done()) == ([*range(121)], False)
    paused.cancel()
    await asyncio.gather(paused, return_exceptions=True)


@in_virtual_time
async def test_a_learner_that_is_cut_off_waits_one_election_timeout_and_later_not_at_all(tmp_path, slow_turns):
    async with fleet(tmp_path) as (agents, _leader, (learner, *_others)):
        agents.cut(agents.founders)
        async with asyncio.timeout(learner.election_s + MOMENT_S):
            await asyncio.gather(*(learner.replica.catch_up_if_delayed() for _ in range(3)))
        await asyncio.sleep(3)
        await asyncio.wait_for(learner.replica.catch_up_if_delayed(), MOMENT_S)


@in_virtual_time
async def test_all_learners_know_a_new_leader_at_once(tmp_path, slow_turns):
    async with fleet(tmp_path) as (agents, leader, learners):
        await leader.stop()
        successor = await agents.leader()
        await asyncio.sleep(MOMENT_S)
        assert {learner.replica.leader for learner in learners} == {successor.node}


@in_virtual_time
async def test_removed_learners_leave_in_one_change_and_learn_of_their_removal_p7(tmp_path, slow_turns):
    async with fleet(tmp_path) as (_agents, leader, learners):
        for learner in learners:
            removal = await leader.replica.propose(c.AgentRemoved(START_MS, f"a{learner.node}"))
        await controller_of(leader).check()
        assert await having(removal.index, learners) == learners
        assert not leader.replica.driver.node.config.learners


@pytest.mark.parametrize("count", [1, 10], ids=["turns begin", "turns move"])
@in_virtual_time
async def test_all_learners_know_at_once_that_a_newcomer_has_changed_their_turns_p6(tmp_path, slow_turns, count):
    async with fleet(tmp_path, count) as (agents, leader, learners):
        await start_learners(agents, leader, 1)
        await controller_of(leader).check()
        await asyncio.sleep(MOMENT_S)
        assert {len(learner.replica.driver.node.delayed_learners) for learner in learners} == {count + 1}


@in_virtual_time
async def test_waiting_for_a_turn_is_not_silence_but_missing_one_is(tmp_path, slow_turns):
    async with fleet(tmp_path) as (_agents, leader, (dead, *_others)):
        controller, contacts = controller_of(leader), leader.replica.driver.contacts
        leader.go(controller.run_forever())
        for _ in range(30):
            await asyncio.sleep(0.1)
            assert not contacts.quiet() | controller.unreachable()
        await dead.stop()
        await asyncio.sleep(1.2 + MOMENT_S)
        assert contacts.quiet() == {dead.node}
        await asyncio.sleep(3)
        assert controller.unreachable() == {dead.node}


@pytest.mark.system
@in_virtual_time
async def test_all_of_fifty_standbys_keep_up_with_a_busy_cluster_and_one_replaces_a_dead_voter_p7(tmp_path):
    async with fleet(tmp_path, 50, voters=5, ephemeral=False) as (agents, leader, _learners):
        controller = controller_of(leader)
        leader.go(controller.run_forever())
        dead = next(voter for voter in agents.up if voter is not leader)
        await dead.stop()
        until_s = loop_time() + autopilot.SILENT_S + 3
        while loop_time() < until_s:
            await write(leader)
            await asyncio.sleep(0.1)
        _notice, view = controller.give_notice(dead.node)
        assert len(view.voters - {dead.node}) == 5
        assert all(view.agents[node].ready for node in view.learners - {dead.node})


@pytest.mark.system
@in_virtual_time
async def test_fifty_agents_join_with_one_snapshot_and_few_transfers_at_a_time_p7(tmp_path):
    async with cluster(tmp_path) as agents:
        leader = await agents.leader()
        await drop_log(leader)
        replica = leader.replica
        snapshots, term, most = replica.snapshots, replica.term, 0
        admitting = asyncio.create_task(admit(leader, await start_learners(agents, leader, 50)))
        while not admitting.done():
            states = [progress.state for progress in replica.driver.status().progress.values()]
            most = max(most, states.count(ProgressState.SNAPSHOT))
            await asyncio.sleep(0)
        await admitting
        assert (replica.snapshots - snapshots, replica.term, most) == (1, term, driver.PACING.snapshots_max)


def start_gossip(agents):
    services = {member: GossipService(member.replica, member.peers, Metadata("", "", "0", {})) for member in agents.up}
    for member, service in services.items():
        member.go(service.run_forever())
    return services


async def report_of_a_task(leader, worker):
    await assign(leader, worker)
    row = leader.replica.table.rows.agents[f"a{worker.node}"]
    return c.InstanceStarted(START_MS, row.id, "bq2bq", 1, row.id, row.epoch, 1, START_MS, None, {})


@in_virtual_time
async def test_a_large_cluster_gossips_about_a_report_only_if_the_log_is_slow_to_accept_it(tmp_path, slow_turns):
    async with fleet(tmp_path, 2) as (agents, leader, (learner, _other)):
        gossip = start_gossip(agents)
        report = await report_of_a_task(leader, learner)
        gossip[learner].broadcast(report)
        await asyncio.sleep(HOLD_S - MOMENT_S)
        assert not any(service.count for service in gossip.values())
        await leader.until(lambda: leader.replica.run(report.run_id).instances[0].last.seq == report.seq)


@in_virtual_time
async def test_the_leader_does_not_propose_a_rumor_that_its_table_already_has(tmp_path):
    async with fleet(tmp_path, 1) as (agents, leader, (learner,)):
        gossip = start_gossip(agents)
        learner.peers.received = tuple  # it receives gossip, but no more entries
        report = await report_of_a_task(leader, learner)
        committed = await leader.replica.propose(report)
        gossip[learner].broadcast(report)
        await asyncio.sleep(5)
        assert leader.replica.applied_index == committed.index
