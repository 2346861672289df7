"""The file with this agent's promises, which `protocol.py` needs on disk before they are sent.

It has one value in two slots (`consensus.disk.vote_file`) and is bound to the agent's id: the file of another agent is
refused. It is created with the data directory and stays as long as that exists. An agent that has lost the file must
not continue under its id: its promises to other agents would be forgotten (P9).
"""

from __future__ import annotations

import hashlib
from pathlib import Path
from typing import Final

import msgspec

from agent.cluster.bootstrap.messages import Record
from consensus.disk.filesystem import REAL, FileSystem, LogDisk
from consensus.disk.vote_file import SlotFile
from consensus.errors import LogDamaged

FILE: Final = "promises"
MAGIC: Final = b"prime.pr"

_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(Record).decode


class PromiseFile:
    """The record on disk. Not thread-safe."""

    def __init__(self, slots: SlotFile, record: Record) -> None:
        """Private: use `open`."""
        self._slots = slots
        self._record = record

    @classmethod
    def open(cls, data_dir: Path, agent: str, *, io: FileSystem = REAL) -> PromiseFile:
        """Open the file of the agent with this id, or create it without a promise.

        The caller must know whether the file may be missing: only at the agent's first start. Raises LogDamaged, also
        for the file of another agent, LogTooNew, LogFull, LogFailed.
        """
        disk = LogDisk(io)
        path = data_dir / FILE
        owner = hashlib.sha256(agent.encode()).digest()[:16]
        try:
            slots = SlotFile.open(disk, path, MAGIC, owner)
        except FileNotFoundError:
            slots = SlotFile.create(disk, path, MAGIC, owner, _encode(Record()))
        try:
            return cls(slots, _decode(slots.value))
        except msgspec.DecodeError as error:
            slots.close()
            raise LogDamaged(path, 0, f"invalid bootstrap record: {error}") from error

    @property
    def record(self) -> Record:
        """The durable record."""
        return self._record

    def store(self, record: Record) -> None:
        """Make a record durable: two writes, two syncs. If it raises LogFailed, the record must not be sent."""
        self._slots.write(_encode(record))
        self._record = record

    def close(self) -> None:
        """Close the file."""
        self._slots.close()
