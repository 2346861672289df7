"""Which ticks have read the rows that a dbt job has corrected since (docs/design/ledger.md)."""

from __future__ import annotations

from collections.abc import Iterable

from agent.jobspec.data_windows import DataWindows
from agent.jobspec.timeline import BEGINNING_MS
from agent.lineage import job_links, periods
from agent.lineage.ledger_rows import Correction, head_of
from agent.lineage.listing import Listing, identity
from agent.lineage.periods import Periods
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.table import Table
from agent.runtable.ticks import job_names
from agent.util.table_names import WILDCARD


def corrections_of(table: Table, job: JobKey) -> tuple[Correction, ...]:
    """Return the corrections of a job, the oldest first."""
    record = table.rows.records.get("/".join(job))
    return () if record is None else head_of(record.ledger).restated


def corrected_at(table: Table, job: JobKey) -> int:
    """Return the log index of a job's last correction; 0 = it has none."""
    return max((one.index for one in corrections_of(table, job)), default=0)


def concerns(table: Table, correction: Correction, reader: JobKey) -> bool:
    """Return whether a job that depends on a dbt job reads the tables of one of its corrections."""
    if correction.readers is None:
        return True
    return any(job_names.meant(table, key) == "/".join(reader) for key in correction.readers)


def has_days(windows: DataWindows, tick_ms: int, days: Periods) -> bool:
    """Return whether a tick reads some days; () = all. Without a window of its own, it reads all earlier days."""
    if not days:
        return True
    if windows.latest or not windows.has_length:
        return tick_ms >= days[0][0]
    return periods.overlaps(days, *windows.at(tick_ms))


def spans_of_days(windows: DataWindows, days: Periods, until_ms: int) -> list[tuple[int, int]]:
    """Return the ticks up to a time for which `has_days` holds, as spans after one time and up to another."""
    if not days:
        return [(BEGINNING_MS, until_ms)]
    if windows.latest or not windows.has_length:
        return [(days[0][0] - 1, until_ms)]
    bounds = (windows.overlapping(start_ms, end_ms, until_ms) for start_ms, end_ms in days)
    return [(first_ms - 1, last_ms) for first_ms, last_ms in filter(None, bounds)]


class ModelReaders:
    """The jobs that depend on a dbt job, with the models that each reads. It keeps no reference to the run table."""

    def __init__(self, table: Table, job: JobKey, listing: Listing) -> None:
        self._listing = listing
        self._rows = {
            key: table.rows.resources.get(key[0], {}).get(key[1]) for key in job_links.downstreams(table, job)
        }
        self._read: dict[JobKey, set[str]] = {}

    def of(self, tables: Iterable[str]) -> list[JobKey]:
        """Return the readers of some models and of those below. A job that names no model may read any."""
        if not self._rows:
            return []
        below = self._listing.flow.below(tables)
        return sorted(key for key in self._rows if not self._models(key) or not below.isdisjoint(self._models(key)))

    def read_by(self, readers: Iterable[JobKey]) -> set[str]:
        """Return the tables whose data reaches some of the readers."""
        return self._listing.flow.above(table for key in readers for table in self._models(key) or self._listing.of)

    def _models(self, key: JobKey) -> set[str]:
        if key not in self._read:
            row = self._rows[key]
            names = [] if row is None else [read.name for read in row.reads] or row.sources
            has_wildcard = any(WILDCARD in name for name in names)
            self._read[key] = set() if has_wildcard else self._listing.of.keys() & map(identity, names)
        return self._read[key]
