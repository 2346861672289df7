"""The watchers of a restored cluster, which wait for `prime cluster resume`.

A watcher returns to its position in the snapshot, so it would load everything that has arrived since a second time. A
held watcher is simply disabled, with a cause of its own.
"""

from __future__ import annotations

from typing import Final

from agent.runtable.rows.model import TableImage
from agent.runtable.rows.schedule_rows import Off, OffCause, OffReason
from agent.runtable.table import Table
from agent.runtable.ticks import triggered

WHO: Final = "a restore"
WHY: Final = "it would load the files that arrived after the snapshot again, so it waits for `prime cluster resume`"


def is_held(off: Off | None) -> bool:
    """Return whether a restore has disabled a watcher, and nobody has decided about it since."""
    return off is not None and off.cause is OffCause.RESTORE


def paths(rows: TableImage) -> list[str]:
    """Return the held watchers."""
    return sorted(path for path, row in rows.triggered.items() if is_held(row.off))


def hold(table: Table) -> None:
    """Hold every enabled watcher."""
    off = Off(OffReason.OPERATOR, table.rows.time_ms, WHO, WHY, OffCause.RESTORE)
    for path, row in tuple(table.rows.triggered.items()):
        if row.starts.target and row.off is None:
            triggered.switch(table, path, off)


def release(table: Table) -> None:
    """Enable every held watcher."""
    for path in paths(table.rows):
        triggered.switch(table, path, None)
