"""The replay of a log's records to a Raft log, and the position of each entry in the records. Pure."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from operator import itemgetter
from typing import NamedTuple

from consensus.disk.wal_entries import Commit, Marker, Noting, Record, decode_record
from consensus.disk.wal_format import NewerVersion, NotOurs
from consensus.errors import Compacted, Unavailable
from consensus.messages import Entry


class Position(NamedTuple):
    """A run of entries: from `entry` on, entries of `term` are in the records from `seq` on, one each."""

    entry: int
    seq: int
    term: int


class Positions:
    """The record of each entry. One thread writes; another may call `find` at the same time."""

    def __init__(self, base: Position) -> None:
        """Begin with the entry before the log's first, which is never replaced."""
        self._positions = [base]
        self.last = base.entry

    def find(self, index: int) -> Position:
        """Return the position of one entry, and its term. Raises Compacted, Unavailable."""
        positions = self._positions
        last = self.last
        if index > last:
            raise Unavailable(f"entry {index} is past the log's end at {last}")
        at = bisect_right(positions, index, key=itemgetter(0)) - 1
        if at < 0:
            raise Compacted(f"entry {index} was dropped")
        return Position(index, positions[at].seq + index - positions[at].entry, positions[at].term)

    def add(self, index: int, seq: int, term: int) -> None:
        """Add one entry, which replaces all from its index on. index: at most one past the last."""
        if index <= self.last:
            kept = [position for position in self._positions if position.entry < index]
            self._positions = kept  # a reader may use the old list
        newest = self._positions[-1]
        if term != newest.term or newest.seq - newest.entry != seq - index:
            self._positions.append(Position(index, seq, term))
        self.last = index

    def extend(self, entries: Sequence[Entry], seq: int) -> None:
        """Add consecutive entries in the records from `seq` on. Their terms do not decrease."""
        first, last = entries[0], entries[-1]
        self.add(first.index, seq, first.term)
        if last.term != first.term:
            for offset, entry in enumerate(entries):
                self.add(entry.index, seq + offset, entry.term)
        self.last = last.index

    def compact(self, index: int) -> None:
        """Drop what is not needed to find entries from `index` on."""
        at = max(bisect_right(self._positions, index, key=itemgetter(0)) - 1, 0)
        self._positions = self._positions[at:]


class ReplayError(Exception):
    """The records contradict each other.

    Attributes:
        seq: the record that shows it.
        snapshot: the snapshot of that record is damaged or missing.
        too_new: a later version wrote the record.
    """

    def __init__(self, seq: int, problem: str, *, snapshot: bool = False, too_new: bool = False) -> None:
        super().__init__(problem)
        self.seq = seq
        self.problem = problem
        self.snapshot = snapshot
        self.too_new = too_new


@dataclass(frozen=True, slots=True)
class Replayed:
    """The log after a snapshot. commit: the highest index known to be committed."""

    entries: list[Entry]
    positions: Positions
    commit: int


def replay(records: Iterable[tuple[int, bytes]], snapshot: Position, damaged: Collection[int]) -> Replayed:
    """Replay the records after the newest snapshot, in order. Raises ReplayError.

    Args:
        records: (seq, data).
        snapshot: its entry and its record; zeros = there is none.
        damaged: records whose snapshots are damaged.
    """
    reading = _Reading(snapshot, damaged)
    for seq, data in records:
        try:
            record = decode_record(data)
        except NotOurs as error:
            raise ReplayError(seq, str(error)) from error
        except NewerVersion as error:
            raise ReplayError(seq, str(error), too_new=True) from error
        reading.read(seq, record)
    # The commit index is stored before the entries that it may refer to, and a torn tail may have cut those off.
    return Replayed(reading.entries, reading.positions, min(reading.commit, reading.positions.last))


class _Reading:
    """The state of a replay."""

    def __init__(self, snapshot: Position, damaged: Collection[int]) -> None:
        self._snapshot = snapshot
        self._damaged = damaged
        self._term = snapshot.term  # of the last entry
        self._next_seq = snapshot.seq + 1
        self.entries: list[Entry] = []
        self.positions = Positions(snapshot)
        self.commit = snapshot.entry

    def read(self, seq: int, record: Record) -> None:
        """Apply the next record."""
        if isinstance(record, Entry):
            self._read_entry(seq, record)
        elif isinstance(record, Noting):
            self._read_entry(seq, record.entry)
            self.commit = max(self.commit, record.commit)
        elif isinstance(record, Commit):
            self.commit = max(self.commit, record.index)
        elif isinstance(record, Marker):
            if seq in self._damaged:
                raise ReplayError(seq, "the snapshot that replaced the log is damaged", snapshot=True)
        elif record.marker > self._snapshot.seq:
            raise ReplayError(record.marker, "the snapshot that replaced the log is missing", snapshot=True)

    def _read_entry(self, seq: int, entry: Entry) -> None:
        index = entry.index
        term = entry.term
        positions = self.positions
        if index == positions.last + 1 and seq == self._next_seq and term == self._term:
            positions.last = index  # the usual case
        else:
            if index != positions.last + 1:
                self._truncate(seq, index)
            if term < self._term:
                raise ReplayError(seq, f"entry {index} has term {term}, but the previous one has term {self._term}")
            positions.add(index, seq, term)
            self._term = term
        self._next_seq = seq + 1
        self.entries.append(entry)

    def _truncate(self, seq: int, index: int) -> None:
        """Drop the entries that the one at `index` replaces."""
        last = self.positions.last
        if index > last:
            raise ReplayError(seq, f"entry {index} follows entry {last}: the entries between them are missing")
        if index <= self.commit:
            raise ReplayError(seq, f"entry {index} would replace a committed one (committed: {self.commit})")
        del self.entries[index - last - 1 :]
        self._term = self.entries[-1].term if self.entries else self._snapshot.term
