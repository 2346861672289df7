"""The secrets' keys are changed under a running agent: no secret is lost, and none stays with an old key (P8)."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from typing import Any

import pytest

from agent.cluster.rpc import Calls
from agent.errors import Refusal
from agent.maintenance import key_rotation
from agent.replication.peers import Peers
from agent.runtable import commands as c
from agent.runtable.rows.catalog_rows import Secret
from agent.security.keyring import Keyring, SecretError, sealed_with
from agent.util.files import write_whole
from tests.api.harness import Prime, in_loop, prime
from tests.cluster.replicas import Cluster, Member, cluster
from tests.framework.virtual_time import in_virtual_time
from tests.runtable.builders import START_MS

NEW = "11" * 32
PATH = "/api/v1/projects/p/secrets"
SECRETS = {"p//A": "value of A", "p//B": "value of B"}


@contextmanager
def logged() -> Iterator[asyncio.Queue[str]]:
    """What is logged."""
    messages: asyncio.Queue[str] = asyncio.Queue()

    def note(record: logging.LogRecord) -> bool:
        messages.put_nowait(f"{record.getMessage()} {vars(record).get('error', '')}")
        return True

    key_rotation.log.addFilter(note)
    level = key_rotation.log.level
    key_rotation.log.setLevel(logging.INFO)
    yield messages
    key_rotation.log.setLevel(level)
    key_rotation.log.removeFilter(note)


def opened(agent: Prime, keyring: Keyring) -> dict[str, Any]:
    """The secrets, as these keys open them."""
    rows = agent.replica.table.rows.secrets
    return {key: keyring.decrypt(secret.ciphertext, context=key) for key, secret in rows.items()}


@asynccontextmanager
async def watched(tmp_path: Path) -> AsyncIterator[tuple[Prime, Path, Keyring, asyncio.Queue[str]]]:
    """An agent with `SECRETS` that follows its key file; that, its keys, and what is logged of them."""
    async with prime(tmp_path) as agent:
        await agent.ok("PUT", "/api/v1/projects/p", {})
        for key, value in SECRETS.items():
            await agent.ok("PUT", f"{PATH}/{key.removeprefix('p//')}", {"value": value})
        file, keyring = tmp_path / "secret.key", agent.service.context.keyring
        with logged() as messages:
            calls = Calls(Peers(1))  # of an agent alone, which asks nobody
            agent.tasks.append(
                asyncio.create_task(key_rotation.watch(file, keyring, agent.replica, calls, every_s=0.01))
            )
            yield agent, file, keyring, messages


@in_loop
async def test_secrets_follow_the_key_file_step_by_step(tmp_path: Path) -> None:
    async with watched(tmp_path) as (agent, file, keyring, messages):
        old = file.read_text()
        write_whole(file, "torn", replace=True)
        assert "secret.key:1" in await messages.get()
        assert opened(agent, keyring) == SECRETS
        write_whole(file, f"{old}\n{NEW} next\n", replace=True)
        assert key_rotation.CHANGED in await messages.get()
        assert opened(agent, Keyring.open(file, create=False)) == SECRETS
        write_whole(file, f"{NEW}\n{old}", replace=True)
        assert key_rotation.CHANGED in await messages.get()
        assert key_rotation.RESEALED in await messages.get()
        assert opened(agent, Keyring([bytes.fromhex(NEW)])) == SECRETS


@in_loop
async def test_a_key_that_was_dropped_too_early_is_kept_until_no_secret_needs_it(tmp_path: Path) -> None:
    """Its file may be gone everywhere, so that only running agents have it."""
    async with watched(tmp_path) as (agent, file, keyring, messages):
        write_whole(file, f"{file.read_text()}\n{NEW} next\n", replace=True)
        assert key_rotation.CHANGED in await messages.get()
        write_whole(file, NEW, replace=True)
        assert key_rotation.RETAINED in await messages.get()
        assert key_rotation.RESEALED in await messages.get()
        assert key_rotation.CHANGED in await messages.get()
        assert keyring.ids == Keyring.open(file, create=False).ids
        assert opened(agent, keyring) == SECRETS


@in_loop
async def test_who_was_left_out_of_a_step_does_not_take_secrets_back_to_the_old_key(tmp_path: Path) -> None:
    """The others may have dropped it."""
    async with watched(tmp_path) as (agent, file, keyring, messages):
        old = file.read_text()
        write_whole(file, f"{NEW}\n{old}", replace=True)
        assert key_rotation.CHANGED in await messages.get()
        assert key_rotation.RESEALED in await messages.get()
        write_whole(file, f"{old}\n{NEW} next\n", replace=True)
        assert key_rotation.CHANGED in await messages.get()
        await agent.ok("PUT", f"{PATH}/C", {"value": "value of C"})
        write_whole(file, "torn", replace=True)
        assert key_rotation.UNUSABLE in await messages.get()  # after a look at all secrets
        sealed = {key: sealed_with(one.ciphertext) for key, one in agent.replica.table.rows.secrets.items()}
        old_id, new_id = keyring.ids
        assert sealed == {"p//A": new_id, "p//B": new_id, "p//C": old_id}


@in_loop
async def test_a_restored_key_file_is_taken_if_it_has_the_keys_of_all_secrets(tmp_path: Path) -> None:
    """The agent was started without it, and has created a new one."""
    async with watched(tmp_path) as (agent, file, _, messages):
        old = file.read_text()
        agent.tasks.pop().cancel()
        write_whole(file, NEW, replace=True)
        keyring = Keyring.open(file, create=False)
        agent.tasks.append(
            asyncio.create_task(key_rotation.watch(file, keyring, agent.replica, Calls(Peers(1)), every_s=0.01))
        )
        write_whole(file, old, replace=True)
        assert key_rotation.CHANGED in await messages.get()
        assert opened(agent, keyring) == SECRETS


# -- several agents ----------------------------------------------------------------------------------------------------

OLD = "00" * 32
WRONG = "ff" * 32
SECRET = "p//A"


class Agents:
    """The agents of a cluster, each with a key file and its keys."""

    def __init__(self, one: Cluster) -> None:
        self.cluster = one
        self.keyrings: dict[int, Keyring] = {}

    def write(self, member: Member, *lines: str) -> None:
        """Put these lines into a member's key file."""
        write_whole(member.directory / "secret.key", "\n".join(lines), replace=True)

    def watch(self, member: Member) -> None:
        """Have a member follow its key file."""
        file = member.directory / "secret.key"
        keyring = self.keyrings[member.node] = Keyring.open(file, create=False)
        member.go(key_rotation.watch(file, keyring, member.replica, member.calls, every_s=0.01))

    async def put(self, member: Member) -> None:
        """Store a secret as this member encrypts it."""
        sealed = self.keyrings[member.node].encrypt("value of A", context=SECRET)
        leader = await self.cluster.leader()
        applied = await leader.replica.propose(c.PutSecret(START_MS, "p", "", "A", Secret(sealed, START_MS)))
        assert applied.ok
        for other in self.cluster.up:
            await other.until(lambda one=other: one.replica.applied_index >= applied.index)

    def opens(self, member: Member) -> bool:
        """Whether this member can decrypt the secret."""
        secret = member.replica.table.rows.secrets[SECRET]
        try:
            return self.keyrings[member.node].decrypt(secret.ciphertext, context=SECRET) == "value of A"
        except SecretError:
            return False

    def sealed_with(self, key: str) -> bool:
        """Whether this key has encrypted the secret, as all members that run see it."""
        (name,) = Keyring([bytes.fromhex(key)]).ids
        rows = [member.replica.table.rows.secrets[SECRET] for member in self.cluster.up]
        return {sealed_with(row.ciphertext) for row in rows} == {name}


@asynccontextmanager
async def three(root: Path) -> AsyncIterator[tuple[Agents, Member, list[Member]]]:
    """Three agents with the key `OLD` and a secret: them, the leader and the others."""
    async with cluster(root) as one:
        agents = Agents(one)
        leader = await one.leader()
        for member in one.up:
            agents.write(member, OLD)
            agents.watch(member)
        await agents.put(leader)
        yield agents, leader, [member for member in one.up if member is not leader]


@in_virtual_time
async def test_a_key_that_only_the_leader_has_encrypts_nothing_until_the_others_have_it_p8(tmp_path: Path) -> None:
    async with three(tmp_path) as (agents, leader, others):
        with logged() as messages:
            agents.write(leader, WRONG, OLD)
            while key_rotation.WAITING not in await messages.get():
                pass
            await agents.put(leader)
            assert agents.sealed_with(OLD)
            agents.write(others[0], WRONG, OLD)
            await leader.until(lambda: len(agents.keyrings[others[0].node].ids) == 2)
            await agents.put(leader)
            assert agents.sealed_with(OLD)
            agents.write(others[1], WRONG, OLD)
            await leader.until(lambda: agents.sealed_with(WRONG))


@in_virtual_time
async def test_a_file_that_shares_no_key_with_those_in_use_changes_nothing_p8(tmp_path: Path) -> None:
    async with three(tmp_path) as (agents, leader, others):
        with logged() as messages:
            agents.write(leader, WRONG)
            while key_rotation.UNUSABLE not in await messages.get():
                pass
            await agents.put(leader)
        assert all(agents.opens(member) for member in (leader, *others))


@in_virtual_time
async def test_an_agent_that_was_started_with_another_key_stores_no_secret_p8(tmp_path: Path) -> None:
    async with three(tmp_path) as (agents, _leader, others):
        wrong = others[0]
        with logged() as messages:
            await wrong.stop()
            agents.write(wrong, WRONG)
            wrong.start()
            agents.watch(wrong)
            while key_rotation.UNSHARED not in await messages.get():
                pass
        with pytest.raises(Refusal) as caught:
            await agents.put(wrong)
        assert caught.value.code == "unavailable"
        await agents.put(others[1])
        assert agents.opens(others[1])


@in_virtual_time
async def test_an_agent_that_missed_a_rotation_takes_the_file_of_another_without_a_restart_p8(tmp_path: Path) -> None:
    async with three(tmp_path) as (agents, leader, (away, there)):
        await away.stop()
        for lines in ((NEW, OLD), (NEW,)):
            agents.write(there, *lines)
            agents.write(leader, *lines)
            epoch = leader.replica.table.rows.agents[f"a{away.node}"].epoch
            await leader.replica.propose(c.AgentLost(START_MS, f"a{away.node}", epoch))
            await leader.until(lambda: agents.sealed_with(NEW))
        with logged() as messages:
            away.start()
            agents.watch(away)
            while key_rotation.UNSHARED not in await messages.get():
                pass
        await away.until(lambda: SECRET in away.replica.table.rows.secrets and agents.sealed_with(NEW))
        assert not agents.opens(away)
        agents.write(away, NEW)
        await away.until(lambda: agents.opens(away) and agents.keyrings[away.node].shared)
        await agents.put(away)
        assert agents.sealed_with(NEW)


@in_virtual_time
async def test_an_agent_that_was_left_out_of_a_rotation_takes_the_file_of_the_others_p8(tmp_path: Path) -> None:
    """No secret needs the new key yet, because the leader waits for this agent."""
    async with three(tmp_path) as (agents, leader, (there, left_out)):
        for lines in ((NEW, OLD), (NEW,)):
            for member in (leader, there):
                agents.write(member, *lines)
                (*ids,) = Keyring.open(member.directory / "secret.key", create=False).ids
                await member.until(lambda node=member.node, ids=ids: agents.keyrings[node].filed == tuple(ids))
        assert agents.sealed_with(OLD)
        agents.write(left_out, NEW)
        await leader.until(lambda: agents.sealed_with(NEW))


@in_virtual_time
async def test_a_lost_agent_does_not_hold_up_a_new_key_p8(tmp_path: Path) -> None:
    async with three(tmp_path) as (agents, leader, (lost, there)):
        await lost.stop()
        agents.write(there, NEW, OLD)
        agents.write(leader, NEW, OLD)
        epoch = leader.replica.table.rows.agents[f"a{lost.node}"].epoch
        assert (await leader.replica.propose(c.AgentLost(START_MS, f"a{lost.node}", epoch))).ok
        await leader.until(lambda: agents.sealed_with(NEW))


@pytest.mark.parametrize(
    ("own", "others", "needed", "shared"),
    [
        ("nk", ["nk", "nk"], "k", "n"),
        ("nk", ["k", "nk"], "k", "k"),
        ("kn", ["nk", "nk"], "n", "k"),
        ("nk", [], "k", "k"),  # nobody has answered
        ("nk", [], "", "n"),
        ("k", ["w"], "k", "k"),  # the other one is wrong
        ("w", ["k"], "k", None),
        ("w", ["k"], "", None),
    ],
)
def test_a_secret_is_encrypted_with_the_first_key_that_most_agents_have(
    own: str, others: list[str], needed: str, shared: str | None
) -> None:
    assert key_rotation.shared_key(own, others, needed) == shared
