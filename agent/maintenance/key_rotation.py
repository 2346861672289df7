"""The rotation of the keys for secrets.

Each agent follows its key file. A file can be wrong: another cluster's, or changed on one host only. Secrets encrypted
with a key that only one agent has are lost with that agent. So every agent asks the others which keys they have, and
encrypts with a shared one. The leader re-encrypts the old secrets when every agent has the new key:

- It does not wait for lost agents. If one returns without the key, its jobs that need a secret are blocked, and their
  message names the missing key.
- It does not wait for agents whose release does not know the request either, but one other agent must have the key.
- An agent alone in its cluster asks no other agent.
"""

from __future__ import annotations

import asyncio
import itertools
import logging
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import Final

from agent.backup.snapshot import secret_keys
from agent.cluster.rpc import Calls, Request, Response, Sender
from agent.errors import Refusal
from agent.replication.replica import Replica
from agent.runtable import commands as c
from agent.security.key_file import KeyFileError
from agent.security.keyring import Keyring, SecretError, sealed_with

log = logging.getLogger(__name__)

WATCH_S: Final = 2.0  # as for the cluster's key
REQUEST_S: Final = 2.0
ASK_AGAIN_TURNS: Final = 150  # 5 minutes: other agents may have dropped a key that this agent's file still has

# log messages
CHANGED: Final = "the keys of the secrets have changed"
RETAINED: Final = "some secrets need a key that is no longer in its file; the agent has that key only until it stops"
UNUSABLE: Final = "the key file of the secrets is invalid; the previous keys stay in use"
UNSHARED: Final = "no other agent has a key of this agent's secret key file: copy the file of another agent"
WAITING: Final = "secrets are not encrypted with the new key yet: agents lack it, or do not report their keys"
RESEALED: Final = "secrets are encrypted with the new key"


class AskSecretKeys(Request, frozen=True):
    """Request for the ids of the keys in the receiver's key file for secrets."""


class SecretKeys(Response, frozen=True):
    """ids: of all keys in the file."""

    ids: tuple[str, ...]


async def watch(path: Path, keyring: Keyring, replica: Replica, calls: Calls, every_s: float = WATCH_S) -> None:
    """Keep the keyring up to date with its file, and the secrets with the keyring. Ends when cancelled."""

    async def respond(_sender: Sender, _request: AskSecretKeys) -> SecretKeys:
        return SecretKeys(keyring.filed)

    calls.serve(AskSecretKeys, respond)
    warnings = _Warnings()
    agreed: tuple[str, ...] = ()  # the file's keys when all others had the first of them
    for turn in itertools.count():
        old = _old_secrets(keyring, replica) if replica.leads else []
        if replica.table.rows.agents and (old or keyring.filed != agreed or turn % ASK_AGAIN_TURNS == 0):
            lacking = await _agree(keyring, replica, calls)
            agreed = () if lacking else keyring.filed
            warnings.log(UNSHARED, {} if keyring.shared else {"keys": keyring.filed})
            warnings.log(WAITING, {"key": keyring.current_id, "agents": lacking} if old and lacking else {})
            if not lacking:
                await _reseal(old, keyring, replica)
        await asyncio.sleep(every_s)
        try:
            await _follow(path, keyring, replica, calls)
            warnings.log(UNUSABLE, {})
        except KeyFileError as error:
            warnings.log(UNUSABLE, {"error": str(error)})


class _Warnings:
    """Warnings, each logged again only when its details change."""

    def __init__(self) -> None:
        self._last: dict[str, Mapping[str, object]] = {}

    def log(self, text: str, extra: Mapping[str, object]) -> None:
        """Log a warning if it is new. extra: its details; empty means that there is no problem."""
        if extra and extra != self._last.get(text):
            log.warning(text, extra=extra)
        self._last[text] = extra


async def _follow(path: Path, keyring: Keyring, replica: Replica, calls: Calls) -> None:
    """Load the keys of the file. A removed key is kept while a secret needs it. Raises KeyFileError.

    An agent that missed a whole rotation has no key of the others' file. It accepts that file because they have it.
    """
    file_keys = await asyncio.to_thread(Keyring.open, path, create=False)
    earlier_ids = keyring.ids
    needed = secret_keys(replica.table.rows)
    replaced = not set(file_keys.ids) & set(earlier_ids)
    shared: Collection[str] = ()
    if replaced:
        reported = (await _others_keys(replica, calls)).values()
        shared = [key for key in file_keys.ids if 2 * sum(key in ids for ids in reported) > len(reported)]
    keyring.use(file_keys, keep=needed, shared=shared)
    if keyring.ids == earlier_ids:
        return
    kept = keyring.ids[len(file_keys.ids) :]
    if kept and (not replaced or set(kept) & set(needed)):
        log.warning(RETAINED, extra={"keys": kept})
    elif not kept:  # otherwise this is logged once `_agree` has chosen a key of the new file
        log.info(CHANGED, extra={"keys": file_keys.ids})


# -- the shared key ----------------------------------------------------------------------------------------------------


async def _agree(keyring: Keyring, replica: Replica, calls: Calls) -> list[str]:
    """Ask the other agents for their keys, and make the keyring encrypt with a shared one.

    Returns the agents that prevent encryption with the current key.
    """
    rows = replica.table.rows
    others = [row.id for row in rows.agents.values() if row.node != replica.driver.node.id]
    responses = await _others_keys(replica, calls)
    keys = [ids for ids in responses.values() if ids]
    if others:
        keyring.seal_with(shared_key(keyring.ids, keys, secret_keys(rows)))
    else:
        keyring.seal_with(keyring.current_id)
    if others and not keys:
        return others
    current = keyring.current_id
    return [agent for agent, ids in responses.items() if current not in ids]


async def _others_keys(replica: Replica, calls: Calls) -> dict[str, Collection[str]]:
    """Return the response of `_request_keys` for each other agent that is not lost."""
    agents = replica.table.rows.agents.values()
    present = [row for row in agents if row.node != replica.driver.node.id and not row.lost]
    responses = await asyncio.gather(*(_request_keys(row.node, calls) for row in present))
    return dict(zip((row.id for row in present), responses, strict=True))


async def _request_keys(node: int, calls: Calls) -> Collection[str]:
    """Return the ids of an agent's keys. Empty: it does not respond."""
    try:
        return (await calls.request(node, AskSecretKeys(), SecretKeys, timeout_s=REQUEST_S)).ids
    except Refusal:
        return ()


def shared_key(own: Sequence[str], others: Sequence[Collection[str]], needed: Collection[str]) -> str | None:
    """Return the id of the key to encrypt with: the first own key that most others have.

    None: the secret could be lost.

    Args:
        own: ids of the agent's keys, the current one first.
        others: the ids of each other agent that has responded.
        needed: ids of the keys that encrypt the table's secrets. They decide if no other agent shares a key.
    """
    best = max(own, key=lambda key: sum(key in keys for keys in others))
    if any(best in keys for keys in others):
        return best
    return next((key for key in own if key in needed), None if others else own[0])


# -- the secrets -------------------------------------------------------------------------------------------------------


def _old_secrets(keyring: Keyring, replica: Replica) -> list[str]:
    """Return the names of secrets whose key is being removed.

    The following key stays: other agents may be a step ahead.
    """
    removed = set(keyring.ids) - keyring.lasting
    return [name for name, secret in replica.table.rows.secrets.items() if sealed_with(secret.ciphertext) in removed]


async def _reseal(names: Sequence[str], keyring: Keyring, replica: Replica) -> None:
    term = replica.term
    done = 0
    for name in names:
        secret = replica.table.rows.secrets.get(name)
        if secret is None:  # deleted meanwhile
            continue
        try:
            after = keyring.encrypt(keyring.decrypt(secret.ciphertext, context=name), context=name)
            await replica.propose_in_term(c.ResealSecret(replica.clock.now_ms(), name, secret.ciphertext, after), term)
        except SecretError:  # jobs that use it get this error
            continue
        except Refusal as refusal:
            log.warning("secrets cannot be encrypted with the new key yet", extra={"code": refusal.code})
            return
        done += 1
    if done:
        log.info(RESEALED, extra={"secrets": done, "key": keyring.current_id})
