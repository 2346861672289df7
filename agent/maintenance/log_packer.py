"""The loop that moves ended logs into the pack (`store/logs.py`), and measures the logs for the metrics."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Final

from agent.maintenance.log_archiver import Archiver
from agent.maintenance.log_retention import LogKeep
from agent.replication.replica import Replica
from agent.store.errors import StoreError
from agent.store.logs import LogRef, LogStore
from consensus.messages import NONE

log = logging.getLogger(__name__)

EVERY_S: Final = 30.0
QUIET_MS: Final = 30_000  # since the last write: most readers and the archiver come in this time


@dataclass(eq=False)
class LogPacker:
    """The packer of this agent's logs. closed: see `Archiver`."""

    logs: LogStore
    replica: Replica
    keep: LogKeep
    closed: Callable[[str, str, int], bool]
    archiver: Archiver

    async def run_forever(self) -> None:
        """Pack at intervals. Failures are logged and tried again. Ends when cancelled."""
        while True:
            try:
                await self.pack()
            except StoreError as error:
                log.warning("ended output cannot be packed", extra={"error": str(error)})
            await asyncio.sleep(EVERY_S)

    async def pack(self, quiet_ms: int = QUIET_MS) -> None:
        """Pack the ended logs that have not been written for this time. Raises StoreError."""

        async def ended(logs: list[LogRef]) -> list[LogRef]:
            now_ms = self.replica.clock.host_ms()  # the times of files are the host's, which may have been set back
            quiet = [one for one in logs if abs(now_ms - one.written_ms) >= quiet_ms and self.closed(*one.key)]
            # An unknown run may still arrive, and with it the period of its job: a handed-over log can be here first.
            may_come = bool(self.replica.history.missing) or self.replica.leader == NONE
            known = [one for one in await self.keep.with_jobs(quiet) if one.job or not may_come]
            return await asyncio.to_thread(lambda: [replace(one, archive=self.archiver.holder(one)) for one in known])

        await self.logs.pack(ended)
