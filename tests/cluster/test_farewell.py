"""An agent that announces its stop gets no work, although the leader has heard from it a moment ago."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from agent.cluster import gossip
from agent.cluster.gossip import GossipService
from agent.cluster.membership import MembershipController
from tests.cluster.replicas import Member, cluster
from tests.framework.virtual_time import in_virtual_time
from transport.gossip import Metadata


def start_gossip(member: Member) -> tuple[GossipService, asyncio.Task[None]]:
    service = GossipService(member.replica, member.peers, Metadata(str(member.node), "", "0", {}))
    return service, member.go(service.run_forever())


@pytest.mark.parametrize("end", ["it is back", "the time is over"])
@in_virtual_time
async def test_an_agent_that_announces_its_stop_gets_no_work_until(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, end: str
) -> None:
    monkeypatch.setattr(gossip, "JUST_LEFT_MS", 600_000)
    monkeypatch.setattr(gossip, "LEAVE_S", 60.0)  # until the farewell is sent, however slow the machine is
    async with cluster(tmp_path) as three:
        leader = await three.leader()
        follower = next(member for member in three.up if member is not leader)
        (ours, _), (theirs, running) = start_gossip(leader), start_gossip(follower)
        controller = MembershipController(
            leader.replica, leader.calls, lambda: 0, lambda _index: asyncio.sleep(0), just_left=ours.just_left
        )
        await leader.until(lambda: ours.members()["alive"] and theirs.members()["alive"])
        await leader.until(lambda: not controller.unreachable())

        running.cancel()  # its Raft node still responds, so only the farewell can keep work away
        await leader.until(lambda: controller.unreachable() == {follower.node})
        await asyncio.wait([running])

        if end == "it is back":
            start_gossip(follower)
        else:
            monkeypatch.setattr(gossip, "JUST_LEFT_MS", 0)
        await leader.until(lambda: not controller.unreachable())
        monkeypatch.setattr(gossip, "LEAVE_S", 0.0)
