"""Which ticks have read the rows that a dbt job has corrected since (docs/design/reads.md)."""

from __future__ import annotations

from collections.abc import Iterable

from agent.jobspec.data_windows import DataWindows
from agent.jobspec.timeline import BEGINNING_MS
from agent.lineage import job_links
from agent.lineage.job_keys import key_meant, record_of
from agent.lineage.ledger_rows import Correction, head_of
from agent.lineage.listing import Listing, identity
from agent.lineage.times import Stretch, TimeSpan
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.table import Table
from agent.util.table_names import WILDCARD
from agent.util.time_sets import Periods, overlaps


def corrections_of(table: Table, key: JobKey) -> tuple[Correction, ...]:
    """Return the corrections in the ledger of a dbt job, oldest first. Other jobs have none.

    A correction records that a run has put right some incremental models which were out of date.
    """
    return head_of(record_of(table, key).ledger).restated


def corrected_at(table: Table, key: JobKey) -> int:
    """Return the log index at which a dbt job last put right an out-of-date model, or 0 if it never has."""
    return max((one.index for one in corrections_of(table, key)), default=0)


def concerns(table: Table, correction: Correction, reader: JobKey) -> bool:
    """Return whether a job that depends on a dbt job reads the tables of one of its corrections."""
    if correction.readers is None:  # the ledger has not kept their names, so all readers count
        return True
    # A reader may have been renamed since.
    return any(key_meant(table, path) == reader for path in correction.readers)


def has_days(windows: DataWindows, tick_ms: int, days: Periods) -> bool:
    """Return whether a tick reads data of some days. Empty `days` stand for all days.

    For 3 March, that is the tick whose window overlaps 3 March. A job that needs only its latest tick, or has no
    window, reads all earlier days. Each of its ticks from 3 March on counts.
    """
    if not days:
        return True
    if windows.latest or not windows.has_length:
        first_day_ms, _end_ms = days[0]
        return tick_ms >= first_day_ms
    return overlaps(days, *windows.at(tick_ms))


def spans_of_days(windows: DataWindows, days: Periods, until_ms: int) -> list[TimeSpan]:
    """Return the ticks up to `until_ms` that read data of some days.

    Empty `days` stand for all days. For 3 March, the result has the ticks whose windows overlap 3 March. A job that
    needs only its latest tick, or has no window, reads all earlier days. Each of its ticks from 3 March on counts.
    """
    if not days:
        return [TimeSpan(BEGINNING_MS, until_ms)]
    if windows.latest or not windows.has_length:
        first_day_ms, _end_ms = days[0]
        return [TimeSpan(first_day_ms - 1, until_ms)]
    return [Stretch(*ticks).as_span() for period in days for ticks in windows.spans_overlapping(*period, until_ms)]


class ModelReaders:
    """The jobs that depend on a dbt job, with the models that each reads. It keeps no reference to the run table."""

    def __init__(self, table: Table, job: JobKey, listing: Listing) -> None:
        self._listing = listing
        self._resources_by_reader = {
            key: table.rows.resources.get(key[0], {}).get(key[1]) for key in job_links.downstreams(table, job)
        }
        self._models_by_reader: dict[JobKey, set[str]] = {}

    def of(self, tables: Iterable[str]) -> list[JobKey]:
        """Return the readers of some models and of those below. A job that names no model may read any."""
        if not self._resources_by_reader:  # no job depends on the dbt job
            return []
        below = self._listing.flow.below(tables)
        readers = []
        for key in self._resources_by_reader:
            named_models = self._models(key)
            if not named_models or not below.isdisjoint(named_models):
                readers.append(key)
        return sorted(readers)

    def read_by(self, readers: Iterable[JobKey]) -> set[str]:
        """Return the tables that some of these jobs read, and all above. A job that names no model may read any."""
        return self._listing.flow.above(table for key in readers for table in self._models(key) or self._listing.of)

    def _models(self, key: JobKey) -> set[str]:
        """Return the tables of the dbt job that a downstream job's queries name. The result is cached.

        It is empty if the job may read any model: it names none, or one of its names has a wildcard.
        """
        if key in self._models_by_reader:
            return self._models_by_reader[key]
        resources = self._resources_by_reader[key]
        names = [] if resources is None else [read.name for read in resources.reads]
        has_wildcard = any(WILDCARD in name for name in names)
        own_tables = self._listing.of.keys()
        self._models_by_reader[key] = set() if has_wildcard else own_tables & map(identity, names)
        return self._models_by_reader[key]
