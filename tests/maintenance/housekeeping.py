"""A housekeeper for an agent in one event loop."""

from __future__ import annotations

from agent.maintenance.retention import NO_ARCHIVE, Fetch, Housekeeper, Keep, RemovalRules
from agent.store.errors import BlobMissing
from tests.api.harness import Prime

FOREVER = Keep(log_ms=2**50, log_bytes=2**50, history_ms=2**50, history_bytes=2**50)


async def nobody_has_it(_kind: str, digest: str) -> None:
    raise BlobMissing(f"blob {digest} is on no agent")


def housekeeper(
    agent: Prime,
    keep: Keep = FOREVER,
    fetch: Fetch | None = nobody_has_it,
    rules: RemovalRules = NO_ARCHIVE,
    unread_ms: int | None = None,
) -> Housekeeper:
    async def oldest_unread_ms() -> int | None:
        return unread_ms

    return Housekeeper(
        agent.replica, agent.worker, agent.service.context.blobs, agent.logs, keep, fetch, rules, oldest_unread_ms
    )
