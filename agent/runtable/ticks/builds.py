"""What the record of a build keeps of its successes, and what the upgrade adds to records (docs/design/reads.md)."""

from __future__ import annotations

from itertools import dropwhile

from msgspec.structs import replace

from agent.runtable.rows.tick_rows import BUILDS_MAX, FOR_EVER, Ranges, TickState
from agent.runtable.table import Table


def succeeded(table: Table, key: str, read_index: int, *, wrote: bool, outdated: bool) -> None:
    """Note the success of a tick, if its job can be a build.

    Args:
        read_index: at which its work began; 0 = a mark or an import says that the data is there now.
        wrote: False = only its hooks have run again, so the data can be that of a later tick.
        outdated: it has an earlier revision.
    """
    record = table.rows.records.get(key)
    if record is None or not table.rows.schedules[key].terms.can_build:
        return
    start = read_index or table.rows.index
    if outdated and record.revised_index:
        start = min(start, record.revised_index - 1)
    if record.builds and not wrote:
        start = max(start, record.builds[-1][0])
    table.put_record(key, replace(record, builds=(*record.builds, (start, table.rows.index))[-BUILDS_MAX:]))


def begin(table: Table, key: str) -> None:
    """Let a job that becomes a build count as built now, if it has a success. So no reader turns stale by that."""
    record = table.rows.records[key]
    is_built = table.rows.schedules[key].terms.can_build and TickState.SUCCESS in record.states.states
    table.put_record(key, replace(record, builds=((table.rows.index, 0),) if is_built else ()))


def upgrade(table: Table) -> None:
    """Bring the records from feature level 19 to 20, so that the new rules find no old problem."""
    for key, record in list(table.rows.records.items()):
        older = dropwhile(lambda span: span.state is not TickState.SUCCESS, record.states.back_from(FOR_EVER))
        last = next((span for span in older if span.state not in {TickState.SUCCESS, TickState.NONE}), None)
        if last is not None:
            table.put_record(key, replace(record, closed=Ranges((last.through_ms,), (TickState.DISMISSED,))))
        if table.rows.schedules[key].terms.can_build:
            begin(table, key)
