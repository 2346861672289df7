"""Retries work that an engine has refused, when the engine has room again. The wait holds no slot (P10)."""

from __future__ import annotations

import asyncio
import logging

from agent.errors import Refusal
from agent.replication.replica import Replica
from agent.runtable.commands import RetryBlocked
from agent.runtable.rows.model import MAX_ATTEMPTS, Instance
from agent.runtable.table import Table
from agent.worker.attempt import key_of
from executors.base import Rationed

log = logging.getLogger(__name__)


async def retry_with_room(executor: Rationed, replica: Replica) -> None:
    """Have each refused attempt repeated when its engine has room. Ends when cancelled."""
    while True:
        name = await executor.next_with_room(lambda name: _waiting(replica.table, name) is not None)
        key = key_of(name)
        assert key is not None
        while _is_open(replica.table, name):
            await asyncio.wait((replica.changed(),))
        try:
            await replica.propose(RetryBlocked(replica.clock_ms(), *key))
        except Refusal as refusal:
            log.info(
                "a blocked attempt is repeated only after its delay", extra={"attempt": name, "code": refusal.code}
            )


def _waiting(table: Table, name: str) -> Instance | None:
    """Return the instance whose newest attempt has this name, if that is blocked or its end is yet to be reported.

    An instance that has often lost the room to others waits for its delay, so that its attempts last.
    """
    key = key_of(name)
    run = table.rows.runs.get(key[0]) if key is not None else None
    if key is None or run is None or (instance := run.instance(key[1])) is None:
        return None
    if instance.number != key[2] or len(instance.current) > MAX_ATTEMPTS // 2:
        return None
    return instance if instance.blocked or instance.open_attempt is not None else None


def _is_open(table: Table, name: str) -> bool:
    instance = _waiting(table, name)
    return instance is not None and not instance.blocked
