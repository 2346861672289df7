"""Frames, log entries and snapshots, read with the reference library: programs in other languages can do the same.

The layouts are described in `docs/design/data.md`. `msgspec` writes these bytes, so it must not read them here.
"""

from __future__ import annotations

import asyncio
import struct
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import msgpack

from agent.cluster.rpc import Calls, Request, Response, Sender
from agent.errors import Refusal
from agent.replication.peers import Peers
from agent.runtable import codec
from agent.runtable import commands as c
from agent.runtable.rows.model import TableImage
from consensus.disk.durable_log import DurableLog
from consensus.disk.wal_identity import Identity
from consensus.messages import ConfState, Entry, EntryKind, HardState, Message, MessageType, SnapshotMeta
from consensus.snapshot_chunks import ChunkAnswer, make_chunk
from tests.api.harness import in_loop
from tests.runtable.builders import START_MS, Driver, task
from transport.frames import Codec, Envelope, Frame, Kind, Lane
from transport.gossip import messages

FRAME = struct.Struct(">4sBBBB16sIQI")
SEGMENT = struct.Struct("<8sI4x16sQII")
RECORD = struct.Struct("<IIIB3xQQ")
SNAPSHOT = struct.Struct("<8sI4x16sQII")
SNAPSHOT_END = struct.Struct("<IQI")
ROWS = struct.Struct("<IB")

FOUND = c.Found(START_MS, "c1", 1)
FOUND_ARRAY = ["Found", START_MS, "c1", 1]


@dataclass
class Recorder:
    """A transport that keeps the bytes of each frame."""

    frames: list[bytes] = field(default_factory=list)

    def send(self, _to: int, lane: Lane, payload: bytes, kind: Kind) -> bool:
        self.frames.append(Codec(Envelope("c1", 1, 2, 3)).encode(kind, lane, payload))
        return True

    def answer(self, frame: Frame, payload: bytes) -> bool:
        return self.send(frame.sender, frame.lane, payload, Kind.ANSWER)

    def last(self) -> tuple[int, Any]:
        """The kind and the payload of the last frame."""
        magic, version, kind, _lane, zero, *sender = FRAME.unpack_from(self.frames[-1])
        assert (magic, version, zero) == (b"\xf0PRM", 1, 0)
        assert sender == [b"c1".ljust(16, b"\0"), 1, 2, 3]
        return kind, msgpack.unpackb(self.frames[-1][FRAME.size :])


def sent() -> tuple[Recorder, Peers]:
    recorder, peers = Recorder(), Peers(2)
    peers.transport = recorder  # type: ignore[assignment]  # of a transport, only what sends is used
    return recorder, peers


def command(data: bytes) -> tuple[int, Any]:
    """The feature level and the array of a command."""
    return data[0], msgpack.unpackb(data[1:])


def test_consensus_and_gossip_between_agents_are_messagepack() -> None:
    recorder, peers = sent()
    entry = Entry(5, 8, EntryKind.NORMAL, codec.encode(FOUND))
    peers.send(Message(MessageType.APPEND, 1, 2, 5, log_term=4, index=7, commit=6, entries=(entry,)))
    kind, append = recorder.last()
    assert (kind, append[:7]) == (1, [2, 1, 2, 5, 4, 7, 6])
    assert append[7][0][:3] == [5, 8, 0]
    assert command(append[7][0][3]) == (1, FOUND_ARRAY)
    assert append[8:] == [None, False, 0, b""]

    chunk = make_chunk(5, 9, 77, 0, 3, b"abc")
    peers.send_chunk(1, chunk)
    assert recorder.last() == (2, [5, 9, 77, 0, 3, b"abc", chunk.crc])
    peers.send_chunk_answer(1, ChunkAnswer(9, 77, 3))
    assert recorder.last() == (3, [9, 77, 3, False])

    metadata = messages.Metadata("h:1", "h:2", "0.4.0", {"zone": "a"})
    update = messages.Update(2, 6, messages.State.ALIVE, 2, metadata)
    news = messages.Message(messages.Ping(4), [update], [messages.Rumor(b"key", 3, 1, b"payload")])
    peers.send_gossip(1, messages.encode(news))
    outgoing = [2, 6, 0, 2, ["h:1", "h:2", "0.4.0", {"zone": "a"}], 0]
    assert recorder.last() == (4, [[1, 4], [outgoing], [[b"key", 3, 1, b"payload"]]])


class Double(Request, frozen=True):
    number: int


class Doubled(Response, frozen=True):
    number: int


async def double(_asker: Sender, question: Double) -> Doubled:
    if question.number < 0:
        raise Refusal("invalid", "it is negative", 422)
    return Doubled(2 * question.number)


@in_loop
async def test_requests_between_agents_are_messagepack() -> None:
    recorder, peers = sent()
    calls = Calls(peers)
    calls.serve(Double, double)

    asked = asyncio.create_task(calls.request(1, Double(4), Doubled))
    await asyncio.sleep(0)  # a turn of the loop, in which it is sent
    assert recorder.last() == (5, [1, "Double", [4], ""])
    peers.on_answer(Frame(Kind.ANSWER, Lane.CONTROL, 1, 1, msgpack.packb([1, [8]])))
    assert await asked == Doubled(8)

    for number, answer in ((4, [9, [8], None]), (-1, [9, None, ["invalid", "it is negative", 422, None, []]])):
        peers.on_request(Frame(Kind.REQUEST, Lane.CONTROL, 1, 1, msgpack.packb([9, "Double", [number]])))
        await asyncio.sleep(0)
        assert recorder.last() == (6, answer)
    await calls.close()


def records(data: bytes) -> list[bytes]:
    """What the records of a log file hold."""
    found, at = [], SEGMENT.size
    while at < len(data) and (header := RECORD.unpack_from(data, at))[3]:
        found.append(data[at + RECORD.size :][: header[2]])
        at += RECORD.size + -(-header[2] // 8) * 8
    return found


def rows(state: bytes) -> list[tuple[int, Any]]:
    """The records of a table: the number of a field, and its value or some of its rows."""
    found, at = [], 0
    while (header := ROWS.unpack_from(state, at))[1] != 255:
        at += ROWS.size
        found.append((header[1], msgpack.unpackb(state[at : at + header[0]])))
        at += header[0]
    assert at + ROWS.size == len(state)
    return found


def test_the_entries_of_a_log_and_its_snapshots_are_messagepack(tmp_path: Path) -> None:
    driver = Driver().found()
    driver.submit(task(), run_id="one")
    with DurableLog.open(tmp_path, Identity("c1", 2, 3), segment_bytes=64 * 1024) as log:
        log.install_snapshot(SnapshotMeta(1, 1, ConfState((2,))), HardState(1, 0, 1), [])
        entries = [Entry(1, index, EntryKind.NORMAL, codec.encode(FOUND)) for index in (2, 3, 4)]
        log.save(None, entries[:2], 1)
        log.save(None, entries[2:], 3)
        log.create_snapshot(SnapshotMeta(3, 1, ConfState((2,))), driver.table.image())
    (segment,) = tmp_path.glob("*.wal")
    arrays = [msgpack.unpackb(one) for one in records(segment.read_bytes()) if one[0] in {0x94, 0x95}]
    assert [one[:3] for one in arrays] == [[1, 2, 0], [1, 3, 0], [1, 4, 0]]
    assert [command(one[3]) for one in arrays] == [(1, FOUND_ARRAY)] * 3
    assert arrays[-1][4:] == [3], "what was committed when it was written"

    data = max(tmp_path.glob("*.snap")).read_bytes()
    magic, version, _log, _record, payload, length = SNAPSHOT.unpack_from(data)
    assert (magic, version, payload) == (b"prime.sn", 1, 1)
    state = SNAPSHOT.size + length
    assert msgpack.unpackb(data[SNAPSHOT.size : state]) == [3, 1, [[2], [], [], [], False]]
    table = dict(rows(data[state : -SNAPSHOT_END.size]))
    fields = TableImage.__struct_fields__
    assert table[fields.index("time_ms")] == driver.table.rows.time_ms
    assert table[fields.index("runs")]["one"][0] == "one"
