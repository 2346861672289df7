"""Known gaps of a history: ranges of positions for which it has no runs, recorded in its file.

A range is *missing* from the moment a leader's snapshot is about to replace log entries that this agent has not
applied. It stays missing until other agents have sent the runs that ended there. It is *lost* if none of them has these
runs any more. Everything here happens in the caller's transaction, which also writes the rows.
"""

from __future__ import annotations

import sqlite3
from dataclasses import dataclass

from agent.store.history.rows import Position, end_of


@dataclass(frozen=True, slots=True, order=True)
class HistoryGap:
    """A gap: the runs that ended after `after` and up to `to` are not here. lost: no agent has them any more."""

    after: Position
    to: Position
    lost: bool = False

    def covers(self, position: Position) -> bool:
        """Whether what follows `position` is in this gap."""
        return self.after <= position < self.to

    @property
    def begins_index(self) -> int:
        """The last log index before the gap whose runs are all here."""
        return self.after[0] if self.after == end_of(self.after[0]) else self.after[0] - 1


def read(sql: sqlite3.Connection) -> tuple[HistoryGap, ...]:
    """Return all gaps, in order."""
    rows = sql.execute(
        "SELECT from_index, from_ordinal, to_index, to_ordinal, lost FROM missing ORDER BY from_index, from_ordinal"
    )
    return tuple(HistoryGap((a, b), (c, d), bool(lost)) for a, b, c, d, lost in rows)


def note(sql: sqlite3.Connection, held_index: int, up_to_index: int) -> None:
    """Record a gap: the log skips what ended after held_index and up to up_to_index. Runs up to held_index are here."""
    gap = HistoryGap(end_of(held_index), end_of(up_to_index))
    for old in read(sql):
        if not old.lost and old.to >= gap.after:  # they touch
            _delete(sql, old)
            gap = HistoryGap(min(old.after, gap.after), max(old.to, gap.to))
    _insert(sql, gap)
    sql.execute("UPDATE mark SET covered_index = max(covered_index, ?)", (held_index,))


def close(sql: sqlite3.Connection, after: Position, to: Position) -> Position | None:
    """Close the gap after `after`, up to `to`, because its runs are here now or lost.

    Returns where the gap began. None: there was none.
    """
    for gap in read(sql):
        if not gap.lost and after <= gap.after < to:
            _move(sql, gap, to)
            left = HistoryGap(max(gap.after, to), gap.to)
            index = gap.to[0] if to >= gap.to else left.begins_index
            sql.execute(
                "UPDATE mark SET covered_index = max(covered_index, ?) WHERE covered_index >= ?",
                (index, gap.begins_index),
            )
            return gap.after
    return None


def lose(sql: sqlite3.Connection, after: Position, to: Position) -> None:
    """Record that no agent has the runs missing after `after` and up to `to`.

    If there is nothing before them here, they count as pruned, as they are on the other agents.
    """
    begin = close(sql, after, to)
    if begin is None:
        return
    older = sql.execute("SELECT 1 FROM finished_run WHERE (log_index, ordinal) <= (?, ?) LIMIT 1", to).fetchone()
    if older is None and not any(gap.after < begin and not gap.lost for gap in read(sql)):
        sql.execute("UPDATE mark SET pruned_index = ?, pruned_ordinal = ?", to)
        prune(sql, to)
    else:
        _insert(sql, HistoryGap(begin, to, lost=True))


def prune(sql: sqlite3.Connection, to: Position) -> None:
    """Remove the gaps up to `to`, because everything up to there was pruned."""
    for gap in read(sql):
        if gap.after < to:
            _move(sql, gap, to)


def clip(sql: sqlite3.Connection, index: int) -> None:
    """Remove the gaps after `index`.

    They were recorded for a snapshot that was not installed, so the log has these runs.
    """
    end = end_of(index)
    for gap in read(sql):
        if gap.to > end:
            _delete(sql, gap)
            if gap.after < end:
                _insert(sql, HistoryGap(gap.after, end, gap.lost))


def covered(gaps: tuple[HistoryGap, ...], index: int) -> int:
    """Return the index up to which all runs are here or known to be missing.

    index: where that is known without looking at the gaps.
    """
    for gap in gaps:
        if gap.begins_index <= index:
            index = max(index, gap.to[0])
    return index


def _move(sql: sqlite3.Connection, gap: HistoryGap, to: Position) -> None:
    """Let a gap begin at `to`."""
    _delete(sql, gap)
    if to < gap.to:
        _insert(sql, HistoryGap(to, gap.to, gap.lost))


def _delete(sql: sqlite3.Connection, gap: HistoryGap) -> None:
    sql.execute("DELETE FROM missing WHERE (from_index, from_ordinal) = (?, ?)", gap.after)


def _insert(sql: sqlite3.Connection, gap: HistoryGap) -> None:
    sql.execute("INSERT INTO missing VALUES (?, ?, ?, ?, ?)", (*gap.after, *gap.to, int(gap.lost)))
