"""The revisions of a job: a new one declares the data of the earlier ones wrong (docs/design/repairs.md#problems).

Dates stay texts here, because only the services know time zones. They sort by time, and "" is before all.
"""

from __future__ import annotations

from msgspec.structs import replace

from agent.runtable.rows.schedule_rows import OffReason, Schedule, ScheduleTerms
from agent.runtable.rows.tick_rows import REVISIONS_MAX, FormerRevision, TickRecord
from agent.runtable.table import Table


def has_effect(row: Schedule, terms: ScheduleTerms) -> bool:
    """Return whether a new revision outdates ticks: the job keeps a schedule, and no other scheduler runs it."""
    is_elsewhere = row.off is not None and row.off.reason is OffReason.NOT_TAKEN_OVER
    return terms.scheduled and not (is_elsewhere or terms.has_state)


def replaced(table: Table, key: str, old: ScheduleTerms, new: ScheduleTerms) -> None:
    """Note that a revision has replaced another. It outdates the work of all earlier ones too."""
    record = table.rows.records[key]
    since = new.revision_since
    earlier = (replace(one, since=min(one.since, since)) for one in record.revisions if one.revision != new.revision)
    revisions = (*earlier, FormerRevision(old.revision, since, table.rows.time_ms))
    table.put_record(key, replace(record, revisions=revisions[-REVISIONS_MAX:], revised_index=table.rows.index))


def outdated_since(table: Table, key: str, revision: int) -> str | None:
    """Return the date from which the ticks that a revision writes are stale; None = none are."""
    record = table.rows.records.get(key, TickRecord())
    if not record.revisions or revision == table.rows.schedules[key].terms.revision:
        return None
    forgotten = "" if len(record.revisions) == REVISIONS_MAX else None
    return next((one.since for one in record.revisions if one.revision == revision), forgotten)
