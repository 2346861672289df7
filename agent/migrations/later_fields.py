"""The fields that rows gained after 0.21.0, whose defaults did not count towards the size of the table until level 27.

Replaying an old log must refuse the same commands with `table_full` as the release that wrote it.
"""

from __future__ import annotations

from typing import Final

import msgspec

from agent.runtable.rows.catalog_rows import Job, Secret
from agent.runtable.rows.gate_rows import GatePlan
from agent.runtable.rows.model import Attempt, Instance, InstancePlan, Run
from agent.runtable.rows.notification_rows import Announcement, Event, NotificationRule, ProblemFacts
from agent.runtable.rows.partition_rows import Family
from agent.runtable.rows.replay_rows import Progress, RepairTerms, Replay, ReplayJob
from agent.runtable.rows.schedule_rows import Off, Schedule, ScheduleTerms
from agent.runtable.rows.tick_rows import Doubt, FormerRevision, StaleBy, TickRecord
from agent.runtable.rows.triggered_rows import Triggered
from agent.runtable.rows.workspace_rows import Workspace

LAST_LEVEL: Final = 26


def _bytes_from(row_type: type[msgspec.Struct], first: str) -> int:
    """Return the bytes that the field `first` and all after it add to an encoded row, if they have their defaults.

    That includes the longer header of an array with more than 15 fields.
    """
    fields = msgspec.structs.fields(row_type)
    position = row_type.__struct_fields__.index(first)
    earlier = [None] * position
    later = [field.default for field in fields[position:]]
    return len(msgspec.msgpack.encode(earlier + later)) - len(msgspec.msgpack.encode(earlier))


_TWO_ZEROS: Final = len(msgspec.msgpack.encode((0, 0)))

# Each type with its first later field. A new field of these types needs no edit here.
_RUN: Final = _bytes_from(Run, "pile_max")
_RULE: Final = _bytes_from(NotificationRule, "per_tick")
_WORKSPACE: Final = _bytes_from(Workspace, "memory_bytes")
_GATE: Final = _bytes_from(GatePlan, "on_build")
_INSTANCE: Final = _bytes_from(Instance, "question") + _bytes_from(InstancePlan, "active_max")
_ATTEMPT: Final = _bytes_from(Attempt, "slot")
_REPAIR: Final = _bytes_from(RepairTerms, "awaited")
_REPLAY_JOB: Final = _bytes_from(ReplayJob, "added") + _bytes_from(Progress, "executions")
_RECORD: Final = _bytes_from(TickRecord, "revisions")
_DOUBT: Final = _bytes_from(Doubt, "batch")
_STALE_BY: Final = _bytes_from(StaleBy, "cause")
_REVISION: Final = _bytes_from(FormerRevision, "index")
_PROBLEM: Final = _bytes_from(ProblemFacts, "exception")
_EVENT: Final = _bytes_from(Event, "message_code")
_ANNOUNCEMENT: Final = _bytes_from(Announcement, "told")
_OFF: Final = _bytes_from(Off, "cause")
_OF_FLAT_ROWS: Final[dict[type, int]] = {
    Job: _bytes_from(Job, "family"),
    Family: _bytes_from(Job, "keep"),
    Secret: _bytes_from(Secret, "key"),
    Schedule: _bytes_from(ScheduleTerms, "revision"),
}


def uncounted_bytes(row: object, level: int) -> int:
    """Return the bytes of a row, and of the rows that it contains, that a table at this level does not count."""
    return _of_row(row) if level <= LAST_LEVEL else 0


def _of_row(row: object) -> int:
    if isinstance(row, Run):
        workspace = 0 if row.workspace is None else _WORKSPACE
        return _RUN + workspace + _GATE * len(row.gates) + _RULE * len(row.wants) + _of_instances(row.instances)
    if isinstance(row, Replay):
        return _REPLAY_JOB * len(row.plan.jobs) + (0 if row.plan.repair is None else _REPAIR)
    if isinstance(row, TickRecord):
        return _RECORD + _STALE_BY * len(row.stale_by) + _REVISION * len(row.revisions) + _DOUBT * len(row.doubts)
    if isinstance(row, Announcement):
        return _PROBLEM + _ANNOUNCEMENT
    if isinstance(row, Event):
        return _EVENT + (0 if row.problem is None else _PROBLEM)
    is_off = isinstance(row, Schedule | Triggered) and row.off is not None
    return _OF_FLAT_ROWS.get(type(row), 0) + (_OFF if is_off else 0)


def _of_instances(instances: list[Instance]) -> int:
    """Return the instances' uncounted bytes. These include the numbers that earlier releases store only as marks."""
    size = _INSTANCE * len(instances)
    for instance in instances:
        size += _ATTEMPT * len(instance.attempts)
        plan = instance.plan
        if plan.max_active or plan.memory_bytes:
            size += len(msgspec.msgpack.encode((plan.max_active, plan.memory_bytes))) - _TWO_ZEROS
    return size
