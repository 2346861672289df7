"""The output of an ephemeral agent reaches a durable one whole, or stays queued."""

from __future__ import annotations

import asyncio
import os
from itertools import chain, repeat
from pathlib import Path
from typing import Any
from unittest.mock import DEFAULT, Mock

import pytest

from agent.cluster import log_hand_over
from agent.cluster.log_hand_over import LogReceiver, LogSender, heirs
from agent.errors import Refusal
from agent.store import logs as log_store
from agent.store.logs import LogRef, LogStore
from tests.cluster.replicas import cluster
from tests.framework.logs import read, texts, write
from tests.framework.virtual_time import in_virtual_time

KEY = ("r1", "shell", 1)


@in_virtual_time
async def test_a_log_of_many_pieces_goes_to_the_next_heir_if_the_first_cannot_store_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(log_hand_over, "PIECE_BYTES", 1000)
    monkeypatch.setattr(log_hand_over, "KEEP_S", 0.0)
    segments = {"000001.log": os.urandom(3000), "000007.log": os.urandom(1001), "000008.log": b""}
    async with cluster(tmp_path) as one:
        sending = await one.leader()
        stores = {member.node: LogStore(member.directory / "logs") for member in one.up}
        order = [row.node for row in heirs(sending.replica.table.rows.agents.values(), KEY[0])]
        broken, good = (one.members[node] for node in order if node != sending.node)
        stores[sending.node].directory(*KEY).mkdir(parents=True)
        for name, data in segments.items():
            (stores[sending.node].directory(*KEY) / name).write_bytes(data)
        (broken.directory / "logs").symlink_to("unmounted")
        LogReceiver(broken.replica, broken.calls, stores[broken.node], broken.directory / "incoming")
        sender = LogSender(sending.replica, sending.calls, stores[sending.node], lambda *_key: True)
        sender.ended(("never-began", "shell", 1))
        sending.go(sender.run_forever())
        await sending.until(lambda: list(sender.pending) == [KEY] and (broken.directory / "incoming").exists())

        LogReceiver(good.replica, good.calls, stores[good.node], good.directory / "incoming")
        await sender.flush(20)
        assert not sender.pending
        await sending.until(lambda: not stores[sending.node].directory(*KEY).exists())
        assert {file.name: file.read_bytes() for file in stores[good.node].directory(*KEY).iterdir()} == segments
        assert not [*(broken.directory / "incoming").iterdir(), *(good.directory / "incoming").iterdir()]


@in_virtual_time
async def test_a_log_is_handed_over_from_the_pack_too(tmp_path: Path) -> None:
    async def ended(logs: list[LogRef]) -> list[LogRef]:
        return logs

    async with cluster(tmp_path) as one:
        sending = await one.leader()
        own, heir = LogStore(tmp_path / "own"), LogStore(tmp_path / "heir")
        write(own, "packed")
        await own.pack(ended)
        for member in one.up:
            LogReceiver(member.replica, member.calls, heir, member.directory / "incoming")
        sender = LogSender(sending.replica, sending.calls, own, lambda *_key: True)
        sending.go(sender.run_forever())
        await sender.flush(20)
        assert texts(await asyncio.to_thread(read, heir, "RUN", "task", 1)) == ["packed"]


@pytest.mark.parametrize("obstacle", ["silent heir", "other output", "read error"])
@in_virtual_time
async def test_a_leaving_agent_hands_its_log_over_and_replaces_none(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, obstacle: str
) -> None:
    monkeypatch.setattr(log_hand_over, "RETRY_S", 0.01)
    async with cluster(tmp_path) as one:
        sending = await one.leader()
        stores = {member.node: LogStore(member.directory / "logs") for member in one.up}
        order = [row.node for row in heirs(sending.replica.table.rows.agents.values(), "RUN")]
        first, second = (one.members[node] for node in order if node != sending.node)
        for heir in (first, second):
            LogReceiver(heir.replica, heir.calls, stores[heir.node], heir.directory / "incoming")
        write(stores[sending.node], "handed over")
        offered = asyncio.Event()
        expected, patience_s = {first: [], second: ["handed over"]}, 20.0
        if obstacle == "silent heir":
            request = sending.calls.request

            async def silent_first(node: int, *given: Any, **named: Any) -> Any:
                if node != first.node:
                    return await request(node, *given, **named)
                offered.set()
                await asyncio.sleep(0.1)
                raise Refusal("no_answer", "it is silent", 504)

            monkeypatch.setattr(sending.calls, "request", silent_first)
            patience_s = 0.0
        elif obstacle == "other output":
            write(stores[first.node], "its own")
            expected[first] = ["its own"]
        else:
            failing = Mock(wraps=log_store.is_written, side_effect=chain([OSError("too many files")], repeat(DEFAULT)))
            monkeypatch.setattr(log_hand_over, "is_written", failing)
            expected = {first: ["handed over"], second: []}
        sender = LogSender(sending.replica, sending.calls, stores[sending.node], lambda *_key: True)
        sending.go(sender.run_forever())
        if not patience_s:
            await offered.wait()
        await sender.flush(patience_s)
        for heir, lines in expected.items():
            assert texts(await asyncio.to_thread(read, stores[heir.node], "RUN", "task", 1)) == lines
