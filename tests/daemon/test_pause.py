"""Retention and the log archive in a cluster that was restored with a pause."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

import pytest

from agent.daemon.components import Components
from agent.maintenance import retention
from agent.runtable import commands as c
from agent.runtable.rows.audit import By
from agent.store.logs import LogStore
from executors.base import Stream
from executors.log_writer import SegmentWriter
from tests.api.harness import in_loop
from tests.cli.terminal import prime
from tests.daemon.whole_agent import running
from tests.framework.waiting import until


def old_output(data_dir: Path, run_id: str) -> Path:
    """Return the folder of an output from 1970."""
    folder = LogStore(data_dir / "logs").directory(run_id, "shell", 1)
    with SegmentWriter(folder, limit_bytes=1 << 20) as writer:
        writer.write(Stream.STDOUT, b"old\n", 1)
    for path in (*folder.iterdir(), folder):
        os.utime(path, (1, 1))
    return folder


@in_loop
async def test_old_output_is_archived_and_deleted_only_after_the_pause(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(retention, "FIRST_S", 0.0)
    monkeypatch.setattr(retention, "EVERY_S", 0.1)
    live, copy, file, archive = (tmp_path / name for name in ("live", "copy", "saved", "archive"))
    async with running(live) as daemon:
        saved = await asyncio.to_thread(prime, "--host", daemon.http, "cluster", "snapshot", "save", file)
        assert saved.code == 0
    restore = ("cluster", "snapshot", "restore", file, "--data-dir", copy, "--secret-key", live / "secret.key")
    assert (await asyncio.to_thread(prime, *restore, "--paused")).code == 0
    archive.mkdir()
    output = old_output(copy, "r1")

    async def pass_time(daemon: Components) -> None:
        await asyncio.to_thread(until, lambda: daemon.worker.knows_all_attempts, "the worker has begun")
        for number in range(30):
            assert (await daemon.replica.propose(c.PutProject(daemon.replica.clock_ms(), f"p{number}"))).ok

    async with running(copy) as daemon:  # without an archive, whose backlog would keep the output
        await pass_time(daemon)
    assert output.exists()
    async with running(copy, archive.as_uri()) as daemon:
        await pass_time(daemon)
        assert list(archive.iterdir()) == []
        assert (await daemon.replica.propose(c.ResumeCluster(daemon.replica.clock_ms(), True, By("anna", "a")))).ok
        await asyncio.to_thread(until, lambda: not output.exists(), "the output is deleted")
        assert list(archive.iterdir()) != []
