"""A new cluster commits its lease terms, and every other cluster keeps those that it has."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from agent.config.settings import AgentConfig, SettingsError
from agent.leases.first_terms import commit_first_terms
from agent.runtable import codec
from agent.runtable import commands as c
from agent.runtable.levels import NEWEST
from agent.runtable.rows.agent_rows import Agent, LeaseTerms
from tests.cluster.replicas import cluster, propose
from tests.framework.virtual_time import in_virtual_time
from tests.runtable.builders import START_MS

LONG = LeaseTerms(ttl_ms=120_000)


@in_virtual_time
async def test_all_founders_wait_for_the_terms_of_the_first_leader(tmp_path: Path) -> None:
    async with cluster(tmp_path) as one:
        leader = await one.leader()
        newcomer = Agent(
            "a4", 0, "there", "", 0, (), "1", node=4, level=NEWEST
        )  # as the leader enters an agent that asks to join
        await propose(leader, c.AgentUp(START_MS, newcomer))
        await asyncio.gather(*(commit_first_terms(member.replica, LONG.ttl_ms) for member in one.up))
        assert [member.replica.table.rows.leases.terms for member in one.up] == [LONG] * 3


@pytest.mark.parametrize(
    "past",
    [
        c.AgentUp(START_MS, Agent("a1", 0, "here", "http://here", 4, ("mock",), "0.7.0", node=1, level=NEWEST)),
        c.SetLeaseTerms(START_MS, LeaseTerms()),
        c.NextGeneration(START_MS),
    ],
    ids=["upgraded", "set by an operator", "restored"],
)
@in_virtual_time
async def test_an_existing_cluster_keeps_its_terms(tmp_path: Path, past: codec.AnyCommand) -> None:
    async with cluster(tmp_path, 1) as one:
        leader = await propose(await one.leader(), past)
        await commit_first_terms(leader.replica, LONG.ttl_ms)
        assert leader.replica.table.rows.leases.terms == LeaseTerms()


def test_leases_last_two_minutes_by_default_and_from_a_second_to_a_day() -> None:
    assert AgentConfig(data_dir=Path()).lease_ttl_s == 120
    for ttl_s in (0.5, 86_401):
        with pytest.raises(SettingsError) as caught:
            AgentConfig(data_dir=Path(), lease_ttl_s=ttl_s)
        assert [fault.fields for fault in caught.value.faults] == [("lease_ttl_s",)]
