"""The log as the core sees it: the content of the storage, followed by the entries that are not stable yet.

    storage                          | unstable: delivered in a Ready, then new
    first_index ...    offset - 1    | offset ... in_progress - 1 | in_progress ... last_index

    applied <= applying <= committed <= last_index

A leader's snapshot that is not stored yet comes before the unstable entries.
"""

from __future__ import annotations

from collections.abc import Sequence

from consensus.errors import Compacted, Inconsistent, Unavailable
from consensus.messages import Entry, Snapshot
from consensus.storage import Storage, entry_bytes, limit_bytes


class Log:
    """A node's log, see the module's docstring. The first entry has index 1."""

    def __init__(self, storage: Storage, max_applying_bytes: int) -> None:
        """Begin with the storage. max_applying_bytes: limit of entries that were delivered to be applied."""
        self.storage = storage
        self.committed = storage.first_index() - 1
        self.applying = self.committed
        self.applied = self.committed
        self.snapshot: Snapshot | None = None
        self._snapshot_in_progress = False
        self._entries: list[Entry] = []
        self._offset = storage.last_index() + 1
        self._in_progress = self._offset
        self._max_applying_bytes = max_applying_bytes
        self._applying_bytes = 0
        self._applying_paused = False

    # -- reading -------------------------------------------------------------------------------------------------------

    @property
    def first_index(self) -> int:
        """The index of the first readable entry."""
        return self.snapshot.meta.index + 1 if self.snapshot is not None else self.storage.first_index()

    @property
    def last_index(self) -> int:
        """The index of the last entry, or of the snapshot if there is none."""
        if self._entries:
            return self._offset + len(self._entries) - 1
        return self.snapshot.meta.index if self.snapshot is not None else self.storage.last_index()

    @property
    def last_term(self) -> int:
        """The term of the last entry."""
        return self._entries[-1].term if self._entries else self.term(self.last_index)

    def term(self, index: int) -> int:
        """Return the term of an entry, or of the last compacted one. Raises Compacted, Unavailable."""
        if index >= self._offset:
            if index - self._offset < len(self._entries):
                return self._entries[index - self._offset].term
            raise Unavailable(f"entry {index} is past the log's end at {self.last_index}")
        if self.snapshot is not None:
            if index == self.snapshot.meta.index:
                return self.snapshot.meta.term
            raise Compacted(f"entry {index} is covered by a snapshot of {self.snapshot.meta.index}")
        return self.storage.term(index)

    def matches(self, index: int, term: int) -> bool:
        """Return whether the entry at `index` exists and has that term (paper, 5.3)."""
        try:
            return self.term(index) == term
        except Compacted, Unavailable:
            return False

    def up_to_date(self, index: int, term: int) -> bool:
        """Return whether a log that ends with this entry is at least as up to date as this one (paper, 5.4.1)."""
        last_term = self.last_term
        return term > last_term or (term == last_term and index >= self.last_index)

    def find_conflict_by_term(self, index: int, term: int) -> tuple[int, int]:
        """Return the last index up to `index` whose term is at most `term`, and its term; (index, 0) if compacted.

        A log with an entry of `term` at `index` cannot match this one after that index (paper, 5.3 end).
        """
        while index > 0:
            try:
                entry_term = self.term(index)
            except Compacted, Unavailable:
                return index, 0
            if entry_term <= term:
                return index, entry_term
            index -= 1
        return 0, 0

    def entries(self, low: int, high: int, max_bytes: int) -> Sequence[Entry]:
        """Return entries low to high - 1, at most max_bytes but at least one entry. Raises Compacted."""
        if low >= high:
            return ()
        if low < self.first_index:
            raise Compacted(f"entry {low} was dropped; the log begins at {self.first_index}")
        if low >= self._offset:
            return limit_bytes(self._entries[low - self._offset : high - self._offset], max_bytes)
        cut = min(high, self._offset)
        stable = self.storage.entries(low, cut, max_bytes)
        if high <= self._offset or len(stable) < cut - low:
            return stable
        return limit_bytes([*stable, *self._entries[: high - self._offset]], max_bytes)

    # -- appending -----------------------------------------------------------------------------------------------------

    def append(self, entries: Sequence[Entry]) -> None:
        """Append entries, which replace all from the first one's index on. Raises Inconsistent for committed ones."""
        first = entries[0].index
        if first <= self.committed:
            raise Inconsistent(f"entry {first} would replace a committed one (committed: {self.committed})")
        keep = first - self._offset
        if keep <= 0:
            self._entries = list(entries)
            self._offset = self._in_progress = first
            return
        assert keep <= len(self._entries)
        del self._entries[keep:]
        self._entries += entries
        self._in_progress = min(self._in_progress, first)

    def try_append(self, index: int, term: int, entries: Sequence[Entry], committed: int) -> int | None:
        """Append a leader's entries after (index, term). Returns the last matching index; None if there is no match.

        Entries are replaced only from the first conflict on, because an old, short message must not truncate a longer
        log (5.3).
        """
        if not self.matches(index, term):
            return None
        for at, entry in enumerate(entries):
            if not self.matches(entry.index, entry.term):
                self.append(entries[at:])
                break
        last = index + len(entries)
        self.commit_to(min(committed, last))
        return last

    def commit_to(self, index: int) -> None:
        """Mark everything up to `index` as committed. Never goes back."""
        if index <= self.committed:
            return
        if index > self.last_index:
            raise Inconsistent(
                f"entry {index} is committed, but the log ends at {self.last_index}: it has lost entries"
            )
        self.committed = index

    def try_commit(self, index: int, term: int) -> bool:
        """Commit up to `index` if its entry is of `term`: only those of the leader's own term count (paper, 5.4.2)."""
        if index > self.committed and self.matches(index, term):
            self.commit_to(index)
            return True
        return False

    def restore(self, snapshot: Snapshot) -> None:
        """Replace the whole log by a leader's snapshot."""
        self.committed = snapshot.meta.index
        self.snapshot = snapshot
        self._snapshot_in_progress = False
        self._entries = []
        self._offset = self._in_progress = snapshot.meta.index + 1

    # -- delivery ------------------------------------------------------------------------------------------------------

    def next_unstable(self) -> tuple[Entry, ...]:
        """Return the unstable entries that no Ready has delivered yet."""
        return tuple(self._entries[self._in_progress - self._offset :])

    def next_snapshot(self) -> Snapshot | None:
        """Return the snapshot if no Ready has delivered it yet."""
        return None if self._snapshot_in_progress else self.snapshot

    @property
    def has_unstable(self) -> bool:
        """True if there are unstable entries, delivered or not."""
        return bool(self._entries)

    @property
    def has_next_unstable(self) -> bool:
        """True if `next_unstable` would return any."""
        return self._in_progress - self._offset < len(self._entries)

    @property
    def has_next_committed(self) -> bool:
        """True if `next_committed` would return any."""
        return not self._applying_paused and self.snapshot is None and self.applying < self.committed

    def next_committed(self) -> tuple[Entry, ...]:
        """Return committed entries not delivered yet, within the limit; none while a snapshot is to be applied."""
        if not self.has_next_committed:
            return ()
        room = self._max_applying_bytes - self._applying_bytes
        return tuple(self.entries(self.applying + 1, self.committed + 1, room))

    def accept(self, committed: Sequence[Entry]) -> None:
        """Record that a Ready has delivered everything unstable, and these committed entries."""
        if self._entries:
            self._in_progress = self._offset + len(self._entries)
        if self.snapshot is not None:
            self._snapshot_in_progress = True
        if committed:
            self.applying = committed[-1].index
            self._applying_bytes += sum(map(entry_bytes, committed))
            # Entries beyond the limit wait until some were applied. Otherwise they would be delivered one by one.
            self._applying_paused = self._applying_bytes >= self._max_applying_bytes or self.applying < self.committed

    def stable_to(self, index: int, term: int) -> None:
        """Record that entries up to `index` are in the storage. If the term differs, they were replaced: do nothing."""
        at = index - self._offset
        if not 0 <= at < len(self._entries) or self._entries[at].term != term:
            return
        del self._entries[: at + 1]
        self._offset = index + 1
        self._in_progress = max(self._in_progress, self._offset)

    def snapshot_stable(self, index: int) -> None:
        """Record that the snapshot of `index` is in the storage."""
        if self.snapshot is not None and self.snapshot.meta.index == index:
            self.snapshot = None
            self._snapshot_in_progress = False

    def applied_to(self, index: int, size_bytes: int) -> None:
        """Record that everything up to `index` is applied. size_bytes: of the entries since the last call."""
        assert self.applied <= index <= self.committed
        self.applied = index
        self.applying = max(self.applying, index)
        self._applying_bytes = max(0, self._applying_bytes - size_bytes)
        self._applying_paused = self._applying_bytes >= self._max_applying_bytes
