"""Errors of `consensus`.

ConsensusError
├── ProposalDropped   the caller's: this node cannot accept the proposal now; nothing was appended
├── UnknownPeer       the peer's: a response from a node that is not in the configuration
├── Inconsistent      a message contradicts committed entries: this node's disk, or another's, has lost something
├── SnapshotMismatch  the peer's: the bytes of a snapshot differ from the announced ones; all of them were dropped
├── ConfigError       a change that the configuration does not allow, or an invalid configuration
├── StorageError
│   ├── Compacted     the entry was dropped, because a snapshot covers it
│   ├── Unavailable   the entry is past the log's end
│   └── SnapshotTemporarilyUnavailable  a snapshot is being created: retry later
└── LogError
    ├── LogDamaged    durable bytes have changed: the log is refused, and no file was changed (P9)
    ├── LogTooNew     written by a later version of this program
    ├── LogLocked     another process uses the directory
    ├── LogForeign    the directory belongs to another node or another cluster
    ├── LogFailed     a write, sync or read failed: the log is unusable until it is opened again
    ├── LogFull       the disk is full: nothing of the call was stored; the log stays readable and usable
    └── LogClosed     the caller's: used after close
"""

from __future__ import annotations

from pathlib import Path


class ConsensusError(Exception):
    """Base of all errors of `consensus`."""


class ProposalDropped(ConsensusError):
    """There is no leader, a transfer is under way, or too much is uncommitted (P12). Nothing was appended."""


class UnknownPeer(ConsensusError):
    """A response came from a node that is not in the configuration, for example because it was removed."""


class Inconsistent(ConsensusError):
    """A leader's message contradicts entries committed here. Nothing was changed, and the node must stop."""


class SnapshotMismatch(ConsensusError):
    """The received bytes of a snapshot differ from the announced ones. All were dropped; the transfer must restart."""


class ConfigError(ConsensusError):
    """The change does not fit the configuration. Nothing was changed."""


class StorageError(ConsensusError):
    """The storage does not have the requested item."""


class Compacted(StorageError):
    """The entry, or its term, was dropped, because a snapshot covers it."""


class Unavailable(StorageError):
    """The entry is past the end of the log."""


class SnapshotTemporarilyUnavailable(StorageError):
    """There is no snapshot to send at the moment. The leader retries later."""


class LogError(ConsensusError):
    """Base of the errors of the durable log."""


class LogDamaged(LogError):
    """Durable bytes have changed or vanished, at `path` and `offset` (bytes). No file was changed."""

    def __init__(self, path: Path, offset: int, problem: str) -> None:
        super().__init__(
            f"{path}: byte {offset}: {problem}. Nothing was changed. Stop using this disk until it is checked; then "
            "restore the agent's directory from a copy, or remove it and let the agent join its cluster as a new one."
        )
        self.path = path
        self.offset = offset
        self.problem = problem


class LogTooNew(LogError):
    """The file was written by a later version. Start that version or a later one."""


class LogLocked(LogError):
    """Another process has locked the directory."""


class LogForeign(LogError):
    """The directory belongs to another node, to another cluster, or to an earlier life of this node."""


class LogFailed(LogError):
    """A write, sync or read failed. Which unsynced data are stored is unknown. Never retried on the same open log."""


class LogFull(LogError):
    """The disk is full. Nothing of the call was stored. The log stays readable, and a later call may succeed."""


class LogClosed(LogError):
    """The log was closed."""
