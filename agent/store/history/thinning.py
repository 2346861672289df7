"""The record of thinning: until when a job's runs may have been deleted by `History.thin_out`.

A trigger writes it, in the transaction that deletes the runs.

Runs can also have been thinned out without a record: before the table existed, or on the disk from which a gap was
filled. The table's row without a job says until when. Thinning's thresholds then often rule that out.
"""

from __future__ import annotations

import sqlite3
from typing import Final

from agent.runtable.rows.audit import BY_WATCHER
from agent.store.history.listing import RunFilter, within_term
from agent.store.history.rows import Position

# Every release obeys these thresholds. Lowering one would make other releases overstate how far back they searched.
THINNED_MIN: Final = 500  # thinning deletes at least this many runs, and leaves at least as many newer ones
AGE_MIN_MS: Final = 86_400_000  # of all those runs; it is the lowest `request_keep`

_KEEP_LATEST: Final = "ON CONFLICT (project, job, namespace) DO UPDATE SET until_ms = max(until_ms, excluded.until_ms)"
_TABLE: Final = """CREATE TABLE thinned (project TEXT NOT NULL, job TEXT NOT NULL, namespace TEXT NOT NULL,
    until_ms INTEGER NOT NULL, PRIMARY KEY (project, job, namespace)) WITHOUT ROWID"""
_TRIGGER: Final = f"""CREATE TRIGGER record_thinning AFTER DELETE ON finished_run
    WHEN old.state = 'success' AND instr(old.requested_by, '{BY_WATCHER}') = 1
    BEGIN INSERT INTO thinned VALUES (old.project, old.job, old.namespace, old.created_at_ms) {_KEEP_LATEST}; END"""  # noqa: S608 - constants only


def start_recording(sql: sqlite3.Connection) -> None:
    """Add the table and its trigger to a file that lacks them. Call it in a transaction."""
    if sql.execute("SELECT 1 FROM sqlite_master WHERE name = 'thinned'").fetchone() is None:
        sql.execute(_TABLE)
        sql.execute(_TRIGGER)
        _note_unrecorded(sql)


def note_fill(sql: sqlite3.Connection, after: Position, now_ms: int) -> None:
    """Allow for holes in the records that were just copied in after a position, unless they are too recent for any."""
    previous = "SELECT finished_at_ms FROM finished_run WHERE (log_index, ordinal) <= (?, ?) "
    previous += "ORDER BY log_index DESC, ordinal DESC LIMIT 1"
    first = "SELECT finished_at_ms FROM finished_run ORDER BY log_index, ordinal LIMIT 1"
    start = sql.execute(previous, after).fetchone() or sql.execute(first).fetchone()
    if start is not None and start[0] < now_ms - AGE_MIN_MS:
        _note_unrecorded(sql)


def _note_unrecorded(sql: sqlite3.Connection) -> None:
    """Record that any run created before the newest record ended may be missing."""
    newest = sql.execute("SELECT finished_at_ms FROM finished_run ORDER BY log_index DESC, ordinal DESC LIMIT 1")
    if (row := newest.fetchone()) is not None:
        sql.execute(f"INSERT INTO thinned VALUES ('', '', '', ?) {_KEEP_LATEST}", row)  # noqa: S608 - constants only


def thinned_until_ms(sql: sqlite3.Connection, selection: RunFilter, now_ms: int) -> int | None:
    """Return the latest time at which a selected run that was thinned out can have been created. None: there is none.

    Pruning and gaps can hide the evidence, but then they limit a search at least as much themselves.
    """
    if selection.state not in {None, "success"} or selection.origin not in {None, "event"}:
        return None
    times = (_recorded_ms(sql, selection), _unrecorded_ms(sql, now_ms))
    return max((at_ms for at_ms in times if at_ms is not None), default=None)


def _recorded_ms(sql: sqlite3.Connection, selection: RunFilter) -> int | None:
    visible, names = ("1", []) if selection.within is None else within_term(selection.within)
    until_ms: int | None = sql.execute(
        "SELECT max(until_ms) FROM thinned WHERE job <> '' AND ? IN ('', project) AND ? IN ('', job) "  # noqa: S608 - constants only
        f"AND instr(job, ?) = 1 AND {visible}",
        (selection.project or "", selection.job or "", selection.job_prefix, *names),
    ).fetchone()[0]
    return until_ms


def _unrecorded_ms(sql: sqlite3.Connection, now_ms: int) -> int | None:
    """Return the time in the row without a job, or an earlier one if too few old runs were created after it."""
    noted = sql.execute("SELECT until_ms FROM thinned WHERE project = '' AND job = ''").fetchone()
    if noted is None:
        return None
    survivor = sql.execute(  # in any state, because it may have been rerun since
        "SELECT created_at_ms FROM finished_run INDEXED BY by_origin WHERE origin = 'event' AND latest = 1 "
        "AND created_at_ms < ? AND instr(requested_by, ?) = 1 ORDER BY created_at_ms DESC LIMIT 1 OFFSET ?",
        (now_ms - AGE_MIN_MS, BY_WATCHER, THINNED_MIN - 1),
    ).fetchone()
    return None if survivor is None else int(min(noted[0], survivor[0]))
