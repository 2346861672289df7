"""The errors of this agent's stores.

    StoreError
    ├── BlobError
    │   ├── BlobTooLarge      the caller's error: more bytes than a blob may have
    │   ├── BlobMissing       no blob of that name here: swept, or lost
    │   │   └── BlobLost      no other agent has it either
    │   └── BlobDamaged       the file exists, but its bytes do not match its name (P9)
    ├── ValueGone             the value of a function is not kept, or no longer; the message is the cause
    │   └── NoRoom            this agent cannot keep it, but others may
    ├── JournalError
    │   ├── JournalDamaged    the worker's journal cannot be trusted; work must not start (P9)
    │   ├── JournalFull       no space: nothing was journaled; the same call may succeed later
    │   └── AlreadyJournaled  the caller's error: an intent for an attempt that is already known (P3)
    ├── HistoryError          the history's files, or a query that they cannot answer
    │   └── HistoryFull       no space: nothing was written; the same call may succeed later
    ├── ParamIndexError       the index of runs by params: searches work without it
    ├── MirrorError           the database: unreachable, fenced off, or not as expected
    ├── BackupStoreAway       the store of snapshots cannot be reached or refuses the data
    └── LogsError             an attempt's log segments
        └── ArchiveError      the archive of logs
            ├── ArchiveAway       it cannot be reached or refuses the data: the same call may succeed later
            └── ArchiveDamaged    its content is not what was stored there (P9)

Each message says what was wrong, where, and what to do.
"""

from __future__ import annotations

import errno
from typing import Final

_FULL: Final = frozenset({errno.ENOSPC, errno.EDQUOT})


class StoreError(Exception):
    """Base of all errors of `agent.store`."""


class BlobError(StoreError):
    """Base of the errors of `agent.store.blobs`."""


class BlobTooLarge(BlobError):
    """More bytes than a blob may have."""


class BlobMissing(BlobError):
    """There is no blob of this name on this agent."""


class BlobLost(BlobMissing):
    """No agent has a blob. All have responded but the lost ones, which are a minority."""


class BlobDamaged(BlobError):
    """A blob's bytes do not match its name."""


class ValueGone(StoreError):
    """The value of a function is not kept, or no longer. The message is the cause."""


class NoRoom(ValueGone):
    """This agent cannot keep a value."""


class JournalError(StoreError):
    """Base of the errors of `agent.store.journal`."""


class JournalDamaged(JournalError):
    """The journal's file is not a journal, or fails its checks."""


class JournalFull(JournalError):
    """No space left. Nothing was journaled; the same call may succeed when there is space."""


class AlreadyJournaled(JournalError):
    """The journal has an intent or a refusal of this attempt, so it must never be started (again)."""


class HistoryError(StoreError):
    """The history's files are damaged, or cannot answer a query."""


class HistoryFull(HistoryError):
    """No space left. Nothing was written; the same call may succeed when there is space."""


class ParamIndexError(StoreError):
    """The param index cannot be read or written. It is derived from the history, so nothing is lost."""


class MirrorError(StoreError):
    """The database cannot be written: unreachable, fenced off by a later leader, or not as expected."""


class BackupStoreAway(StoreError):
    """The store of snapshots cannot be used now. The same call may succeed later."""


class LogsError(StoreError):
    """An attempt's log segments cannot be read or written."""


class ArchiveError(LogsError):
    """Base of the errors of `agent.store.archive`."""


class ArchiveAway(ArchiveError):
    """The archive cannot be used now."""


class ArchiveDamaged(ArchiveError):
    """The content of the archive is not what was stored there."""


def is_full(error: BaseException) -> bool:
    """Whether the error means a full disk or quota: the same call may succeed when there is space."""
    cause = error.__cause__ if isinstance(error, StoreError) else error
    return isinstance(error, JournalFull | HistoryFull) or (isinstance(cause, OSError) and cause.errno in _FULL)
