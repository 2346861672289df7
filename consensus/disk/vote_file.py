"""Slot files: small values that are replaced in place and never lost, above all a node's vote.

A slot file stores one value twice. Each copy is in a slot of its own, with a checksum and a sequence number:

    slot     magic 8 | version u32, 4 zero | log id 16 | sequence u64 | length u32 | value | crc u32 | zeros to 4096

A write puts the new value into one slot, syncs, puts it into the other and syncs again. Therefore:

- A crash damages at most one slot, and the other holds either the new value or the previous one. No completed write is
  lost, and no older value comes back.
- A bit that flips later damages one of two equal copies. If writes alternated between the slots, such damage would
  restore the previous value, and a node could vote twice in a term (paper, figure 2; thesis 3.8).
- Two damaged slots are refused as damage (P9).

Opening writes both slots again. The previous process may have failed in fsync, after which the kernel returns bytes
that never reached the disk.
"""

from __future__ import annotations

import struct
from pathlib import Path
from typing import Final, Self

from crc32c import crc32c

from consensus.disk import wal_format as form
from consensus.disk.filesystem import LogDisk
from consensus.errors import LogDamaged, LogFailed, LogTooNew
from consensus.messages import NONE

SLOT_BYTES: Final = 4096  # one block per slot, so that a torn write cannot damage both
VOTE_NAME: Final = "vote"
VOTE_MAGIC: Final = b"prime.vt"

_VERSION: Final = 1
_HEAD: Final = struct.Struct("<8sI4x16sQI")
_CRC: Final = struct.Struct("<I")
_VOTE: Final = struct.Struct("<QQ")
VALUE_BYTES_MAX: Final = SLOT_BYTES - _HEAD.size - _CRC.size


def encode_slot(magic: bytes, log_id: bytes, sequence: int, value: bytes) -> bytes:
    """Return a whole slot. Raises ValueError for a value of more than VALUE_BYTES_MAX."""
    if len(value) > VALUE_BYTES_MAX:
        raise ValueError(f"the value is {len(value)} bytes, above the limit of {VALUE_BYTES_MAX}")
    body = _HEAD.pack(magic, _VERSION, log_id, sequence, len(value)) + value
    return (body + _CRC.pack(crc32c(body))).ljust(SLOT_BYTES, b"\0")


def decode_slot(data: bytes, magic: bytes, log_id: bytes) -> tuple[int, bytes]:
    """Return (sequence, value). Raises NotOurs, NewerVersion."""
    if len(data) < _HEAD.size + _CRC.size:
        raise form.NotOurs("truncated")
    own_magic, version, own_id, sequence, length = _HEAD.unpack_from(data)
    end = _HEAD.size + length
    if length > VALUE_BYTES_MAX or _CRC.unpack_from(data.ljust(SLOT_BYTES, b"\0"), end)[0] != crc32c(data[:end]):
        raise form.NotOurs("checksum mismatch")
    if own_magic != magic:
        raise form.NotOurs(f"expected {magic!r} at the start of the slot, got {own_magic!r}")
    if version != _VERSION:
        raise form.NewerVersion(f"format version {version} is newer than {_VERSION}")
    if own_id != log_id:
        raise form.NotOurs(f"the file belongs to log {own_id.hex()}, not {log_id.hex()}")
    return sequence, data[_HEAD.size : end]


def read_slots(disk: LogDisk, path: Path, magic: bytes, log_id: bytes) -> list[tuple[int, bytes] | None]:
    """Return the content of both slots as (sequence, value); None for a damaged one. Changes nothing.

    Raises FileNotFoundError, LogTooNew, LogFailed, and LogDamaged if both are damaged or contradict each other.
    """
    with disk.opened(path) as file:
        data = disk.pread(file, 2 * SLOT_BYTES, 0)
    slots: list[tuple[int, bytes] | None] = []
    problems: list[str] = []
    for at in (0, SLOT_BYTES):
        try:
            slots.append(decode_slot(data[at : at + SLOT_BYTES], magic, log_id))
        except form.NotOurs as error:  # torn by a crash, or damaged: the other slot has the value too
            slots.append(None)
            problems.append(str(error))
        except form.NewerVersion as error:
            raise LogTooNew(f"{path}: {error}. Start the version that wrote the file, or a later one.") from error
    if len(problems) == len(slots):
        raise LogDamaged(path, 0, f"cannot read either slot of the file: {problems[0]}")
    first, second = slots
    if first is not None and second is not None and first[0] == second[0] and first != second:
        raise LogDamaged(path, SLOT_BYTES, "the file's two slots contradict each other")
    return slots


def newest_slot(disk: LogDisk, path: Path, magic: bytes, log_id: bytes) -> tuple[int, bytes]:
    """Return the valid (sequence, value) with the highest sequence. Raises as `read_slots`."""
    return max((slot for slot in read_slots(disk, path, magic, log_id) if slot is not None), key=lambda slot: slot[0])


class SlotFile:
    """One value of at most VALUE_BYTES_MAX bytes. Not thread-safe."""

    def __init__(self, disk: LogDisk, path: Path, magic: bytes, log_id: bytes, slot: tuple[int, bytes]) -> None:
        """Use `create` or `open` instead."""
        self._disk = disk
        self._path = path
        self._magic = magic
        self._log_id = log_id
        self._sequence, self._value = slot
        self._file = disk.open(path)

    @classmethod
    def create(cls, disk: LogDisk, path: Path, magic: bytes, log_id: bytes, value: bytes) -> Self:
        """Create or replace the file, durably. Raises LogFull, LogFailed, ValueError for a value that is too long."""
        disk.publish(path, [encode_slot(magic, log_id, 1, value)] * 2)
        return cls(disk, path, magic, log_id, (1, value))

    @classmethod
    def open(cls, disk: LogDisk, path: Path, magic: bytes, log_id: bytes) -> Self:
        """Read the file and make both slots equal. Raises FileNotFoundError, LogDamaged, LogTooNew, LogFailed."""
        slots = read_slots(disk, path, magic, log_id)
        newest = max((slot for slot in slots if slot is not None), key=lambda slot: slot[0])
        file = cls(disk, path, magic, log_id, newest)
        try:
            file._settle(first=1 - slots.index(newest))
        except BaseException:
            file.close()
            raise
        return file

    def _settle(self, first: int) -> None:
        """Write the value into both slots and read it back. The slot that it was read from comes second."""
        slot = encode_slot(self._magic, self._log_id, self._sequence, self._value)
        self._put(slot, first)
        self._put(slot, 1 - first)
        if self._disk.pread(self._file, 2 * SLOT_BYTES, 0) != slot * 2:
            raise LogFailed(f"{self._path}: the data read back differs from what was written.")

    @property
    def value(self) -> bytes:
        """The last value written, which is durable."""
        return self._value

    def write(self, value: bytes) -> None:
        """Replace the value, durably: two writes and two syncs. Raises LogFailed, ValueError for one too long."""
        slot = encode_slot(self._magic, self._log_id, self._sequence + 1, value)
        self._put(slot, 0)
        self._put(slot, 1)
        self._sequence += 1
        self._value = value

    def _put(self, slot: bytes, place: int) -> None:
        # The file's blocks are allocated, so a full disk cannot be the cause. And LogFull would mean that nothing was
        # written, which is not certain for a vote.
        self._disk.pwrite(self._file, slot, place * SLOT_BYTES, fatal=True)
        self._disk.fdatasync(self._file)

    def close(self) -> None:
        """Close the file."""
        self._disk.close(self._file)


def decode_vote(value: bytes) -> tuple[int, int]:
    """Return (term, vote) from a vote file's value."""
    term, vote = _VOTE.unpack(value)
    return term, vote


class VoteFile:
    """The term and the vote of a node: its promises to the others."""

    def __init__(self, slots: SlotFile) -> None:
        """Use `create` or `open` instead."""
        self._slots = slots
        self.term, self.vote = decode_vote(slots.value)

    @classmethod
    def create(cls, disk: LogDisk, directory: Path, log_id: bytes) -> VoteFile:
        """Create the file of a node that has promised nothing yet. Raises LogFull, LogFailed."""
        return cls(SlotFile.create(disk, directory / VOTE_NAME, VOTE_MAGIC, log_id, _VOTE.pack(0, NONE)))

    @classmethod
    def open(cls, disk: LogDisk, directory: Path, log_id: bytes) -> VoteFile:
        """Open an existing file. Raises as `SlotFile.open`."""
        return cls(SlotFile.open(disk, directory / VOTE_NAME, VOTE_MAGIC, log_id))

    def save(self, term: int, vote: int) -> bool:
        """Make term and vote durable. Returns False if they were already. If it raises, act on neither of them.

        Raises LogFailed; ValueError for an earlier term or a second vote in a term, and then writes nothing.
        """
        if (term, vote) == (self.term, self.vote):
            return False
        if term < self.term or (term == self.term and self.vote != NONE):
            raise ValueError(
                f"term {term}, vote {vote} after term {self.term}, vote {self.vote}: a vote cannot be undone"
            )
        self._slots.write(_VOTE.pack(term, vote))
        self.term = term
        self.vote = vote
        return True

    def close(self) -> None:
        """Close the file."""
        self._slots.close()
