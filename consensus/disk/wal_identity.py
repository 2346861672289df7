"""The identity of the node that a log's directory belongs to, and the check that none of its files is missing.

`identity` is written once, after everything else in a new directory is durable, and contains the log's id. Therefore:

- A wiped disk has no identity, and never acts as the previous node. A node that has lost its votes must not vote under
  its old id.
- If the identity exists, the durable mark and the vote must exist too. If it is missing, there may be at most an empty
  log, left by a crash during the creation. Everything else is damage (P9).
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

import msgspec

from consensus.disk.filesystem import LogDisk
from consensus.disk.vote_file import VOTE_MAGIC, VOTE_NAME, SlotFile, decode_vote, newest_slot
from consensus.disk.wal_scan import MARK_NAME, Survey, read_mark
from consensus.errors import LogDamaged, LogForeign

IDENTITY_NAME: Final = "identity"
IDENTITY_MAGIC: Final = b"prime.id"


class Identity(msgspec.Struct, array_like=True, frozen=True):
    """The identity of a node.

    Attributes:
        cluster: its cluster's id.
        node: its Raft id, 1 and up, never used twice.
        incarnation: counts the agent's lives. An agent that has lost its disk begins a new one, with a new node id.
    """

    cluster: str
    node: int
    incarnation: int

    def __str__(self) -> str:
        return f"node {self.node} of cluster {self.cluster}, incarnation {self.incarnation}"


def find_identity(disk: LogDisk, directory: Path, names: list[str]) -> Identity | None:
    """Return the identity in `directory`; None = there is none yet. names: the directory's content. Changes nothing.

    Raises LogDamaged, LogTooNew, LogFailed.
    """
    if IDENTITY_NAME not in names:
        return None
    for name, what in ((MARK_NAME, "the durability marker"), (VOTE_NAME, "the vote file")):
        if name not in names:
            raise LogDamaged(directory / name, 0, f"{what} is missing from an initialized Raft directory")
    path = directory / IDENTITY_NAME
    _, value = newest_slot(disk, path, IDENTITY_MAGIC, read_mark(disk, directory / MARK_NAME).log_id)
    try:
        return msgspec.msgpack.decode(value, type=Identity)
    except msgspec.MsgspecError as error:
        raise LogDamaged(path, 0, f"invalid identity file: {error}") from error


def check_directory(disk: LogDisk, directory: Path, identity: Identity, found: Survey) -> int | None:
    """Check that the directory belongs to `identity` and is complete. Returns the term of its vote; None = it is new.

    found: the rest of the directory's content. Changes nothing. Raises LogForeign if it belongs to another node,
    LogDamaged, LogTooNew, LogFailed.
    """
    names = disk.listdir(directory)
    lives = find_identity(disk, directory, names)
    if lives is None:
        refuse_used(disk, directory, names, found)
        return None
    if lives != identity:
        raise LogForeign(
            f"{directory} belongs to {lives}, not to {identity}. Give each agent its own directory, and "
            "never reuse one."
        )
    assert found.mark is not None
    return decode_vote(newest_slot(disk, directory / VOTE_NAME, VOTE_MAGIC, found.mark.log_id)[1])[0]


def refuse_used(disk: LogDisk, directory: Path, names: list[str], found: Survey) -> None:
    """Raise LogDamaged if there is more than a crash during the creation of the directory leaves."""
    used = any(segment.nonzero_end > segment.end or segment.last_index > 0 for segment in found.segments)
    voted = VOTE_NAME in names and (
        found.mark is None
        or decode_vote(newest_slot(disk, directory / VOTE_NAME, VOTE_MAGIC, found.mark.log_id)[1]) != (0, 0)
    )
    if used or voted or found.snapshots or (found.mark is not None and found.mark.index > 0):
        raise LogDamaged(directory / IDENTITY_NAME, 0, "Raft state exists, but the node's identity file is missing")


def write_identity(disk: LogDisk, directory: Path, log_id: bytes, identity: Identity) -> None:
    """Write the identity, once, durably. Raises LogFull, LogFailed, ValueError for a name of thousands of letters."""
    SlotFile.create(disk, directory / IDENTITY_NAME, IDENTITY_MAGIC, log_id, msgspec.msgpack.encode(identity)).close()
