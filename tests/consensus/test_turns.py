"""The rotation of delayed learners, and read rounds without learners."""

import random

import pytest

from consensus.configuration import Change, ConfChange, ConfChangeKind, Configuration, Transition
from consensus.turns import Pacing, Turns
from tests.simulator.machine import Kind
from tests.simulator.manual_cluster import ManualCluster
from tests.simulator.member import Options


def with_learners(voters, learners, pacing, transition=Transition.AUTO):
    cluster = ManualCluster(voters, Options(pacing=pacing), random.Random(1))
    cluster.run(40)
    leader = cluster.leader()
    changes = tuple(Change(ConfChangeKind.ADD_LEARNER, cluster.spawn()) for _ in range(learners))
    assert leader.propose_conf_change(ConfChange(changes, transition))
    cluster.run(20)
    return cluster, leader


def begin(cluster, leader, kind):
    """Return a new command, and the members that the leader contacts for it."""
    command = cluster.command(kind)
    cluster.ask(leader, [command])
    cluster.work_off(leader)
    return command, {sent.message.to for sent in cluster.flight}


@pytest.mark.parametrize(("learners", "heartbeats"), [(6, 5), (25, 5), (27, 6), (46, 10), (97, 10)])
def test_each_learner_has_one_turn_in_a_rotation(learners, heartbeats):
    turns = Turns(Configuration(learners=frozenset(range(learners))), Pacing())
    assert turns.heartbeats == heartbeats
    for _ in range(2):
        assert sorted(node for _ in range(heartbeats) for node in turns.next_group()) == list(range(learners))


def test_a_read_round_goes_only_to_voters_even_if_no_learner_is_delayed():
    cluster, leader = with_learners(3, 2, Pacing())
    read, contacted = begin(cluster, leader, Kind.READ)
    assert contacted == {1, 2, 3} - {leader.id}
    cluster.run(1)
    assert read.returned is not None


def test_a_single_voter_confirms_reads_by_itself_during_a_bulk_join():
    cluster, leader = with_learners(1, 2, Pacing(), Transition.EXPLICIT)
    assert leader.node.config.joint
    read, contacted = begin(cluster, leader, Kind.READ)
    assert read.returned is not None
    assert not contacted


def test_a_delayed_learner_gets_a_lost_append_again():
    cluster, leader = with_learners(1, 3, Pacing(per_heartbeat=1))
    _write, contacted = begin(cluster, leader, Kind.SWAP)
    assert not contacted
    cluster.cut = {(leader.id, 2)}
    cluster.run(5)
    assert [node for node, member in cluster.members.items() if member.node.applied < leader.node.applied] == [2]
    cluster.cut = set()
    cluster.run(5)
    assert cluster.members[2].node.applied == leader.node.applied
