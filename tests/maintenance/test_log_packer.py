"""Which logs move into the pack, and with which job."""

from __future__ import annotations

import asyncio
from pathlib import Path

from agent.maintenance.log_archiver import Archiver
from agent.maintenance.log_packer import LogPacker
from agent.maintenance.log_retention import LogKeep
from agent.store.blobs import BlobStore
from agent.store.logs import LogStore
from consensus.messages import NONE
from tests.cluster.replicas import cluster, finish
from tests.framework.logs import write
from tests.framework.virtual_time import in_virtual_time


@in_virtual_time
async def test_a_log_waits_for_its_run_while_the_agent_is_cut_off(tmp_path: Path) -> None:
    async with cluster(tmp_path) as one:
        leader = await one.leader()
        heir = next(member for member in one.up if member is not leader)
        one.cut({heir.node}, set(one.members) - {heir.node})
        await finish(leader, "r1")
        await heir.until(lambda: heir.replica.leader == NONE)
        logs, keep = LogStore(tmp_path / "logs"), LogKeep(heir.replica, BlobStore(tmp_path / "b"))
        archiver = Archiver(None, logs, lambda *_key: True, heir.calls)
        packer = LogPacker(logs, heir.replica, keep, lambda *_key: True, archiver)
        await asyncio.to_thread(write, logs, "handed over", run="r1")
        await packer.pack(0)
        assert await logs.jobs() == {}
        one.cut()
        await heir.until(heir.ended)
        await packer.pack(0)
        assert list(await logs.jobs()) == ["p/j"]
