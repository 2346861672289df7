"""The run table at an earlier feature level: the rules that apply its log, and its migration to the newest level."""

from __future__ import annotations

from typing import Any, Final

from msgspec.structs import replace

from agent.migrations import old_dags, released
from agent.runtable import levels
from agent.runtable.rows.catalog_rows import TableRead
from agent.runtable.table import Table

_LAST_CHAINED: Final = 26  # up to this level, an archive passes older entries on and migrates their rows itself


def apply_released(table: Table, index: int, data: bytes) -> Any:
    """Apply an entry by the rules of the table's level, and return that release's `Applied`."""
    level = table.rows.level
    result = released.rules(max(level, _LAST_CHAINED)).apply(table, index, data)
    if level < levels.SAFE_DEFAULTS <= table.rows.level:
        upgrade(table)
    return result


def upgrade(table: Table) -> None:
    """Migrate the rows after the entry that raised the level. It reads only the table, so all agents agree."""
    table.rows.limits = replace(table.rows.limits, mask_secrets=True)
    _fill_reads(table)
    old_dags.close_forgotten_ticks(table)
    table.recount()  # the fields in `later_fields.py` count from here on


def _fill_reads(table: Table) -> None:
    """Give `reads` to the jobs that were applied below level 4, which stored only `sources`."""
    for project, jobs in table.rows.resources.items():
        for name, row in jobs.items():
            if row.sources and not row.reads:
                table.put_resources(project, name, replace(row, reads=tuple(map(TableRead, row.sources))))
