"""The run table as it will be once a backfill has added some ticks. The plan of that backfill is made from it."""

from __future__ import annotations

from collections import ChainMap
from collections.abc import Iterable
from typing import Any, cast

from msgspec.structs import replace

from agent.runtable.rows.tick_rows import TickRecord
from agent.runtable.rows.window_rows import NewTick
from agent.runtable.table import Table
from agent.runtable.ticks import added_ticks


class _Draft:
    """A view of a table with other tick records for some jobs. All else, such as its indexes, is that of the table."""

    def __init__(self, table: Table, records: dict[str, TickRecord]) -> None:
        self._table = table
        self.rows = replace(table.rows, records=ChainMap(records, table.rows.records))

    def __getattr__(self, name: str) -> Any:
        return getattr(self._table, name)


def with_added_ticks(table: Table, ticks: Iterable[NewTick]) -> Table:
    """Return a view of a table in which some ticks are added. It serves one plan, and must only be read."""
    records = {}
    for path, of_job in added_ticks.by_job(ticks).items():
        record = added_ticks.with_ticks(table.rows.records[path], of_job)
        states = record.states
        for new in of_job:
            states = states.put(added_ticks.span_of(record, new))
        records[path] = replace(record, states=states)
    return cast("Table", _Draft(table, records))
