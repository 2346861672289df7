"""Whether a run has left the data of its tick as it was (docs/design/unchanged.md). In doubt, it has changed it."""

from __future__ import annotations

from collections.abc import Iterator
from hashlib import sha256
from typing import Final

import msgspec
from msgspec.structs import replace

from agent.runtable.indexes.gate_index import TICK_ORIGINS
from agent.runtable.rows.data_hash import HASH_BYTES, DataHash
from agent.runtable.rows.model import (
    INSTANCE_SUCCESSFUL,
    RUN_SUCCESSFUL,
    FinishedRow,
    Instance,
    InstanceKind,
    InstanceState,
    Reason,
    Run,
    RunState,
)
from agent.runtable.rows.schedule_rows import ScheduleTerms
from agent.runtable.table import Table
from agent.runtable.ticks.tick_data import ended_at

_ONLY_WAITING: Final = frozenset({InstanceKind.SENSOR, InstanceKind.APPROVAL})


def assigned(table: Table, run: Run, instance: Instance) -> None:
    """Note when the first work of a run begins. Even a hook can delete the rows of its day."""
    if not run.begun_index and instance.plan.kind not in _ONLY_WAITING:
        run.begun_index = table.rows.index


def reported(run: Run, instance: Instance, data: DataHash | None) -> None:
    """Keep the hash of an instance's newest attempt until the run ends."""
    if data is not None:
        run.hashes = run.hashes or {}
        run.hashes[instance.plan.name] = data
    elif run.hashes:
        run.hashes.pop(instance.plan.name, None)


def applied(table: Table, key: str, old: ScheduleTerms, new: ScheduleTerms) -> None:
    """Distrust the earlier hashes of a job that gets or loses `compare_data`. Without it, no manual run is noted."""
    if new.compare_data != old.compare_data:
        _distrust_hashes(table, key)


def ended(table: Table, run: Run) -> bytes:
    """Decide whether a run that has ended or was marked is unchanged. Return the hash for its small row, or b"".

    Call it before `stale_ticks.ended`. The run loses its hashes, so that the history gets none.
    """
    hashes = run.hashes
    run.hashes = None
    run.unchanged = False
    key = f"{run.project}/{run.job}"
    schedule = table.rows.schedules.get(key)
    if schedule is None or not schedule.terms.compare_data:
        return b""
    if run.origin not in TICK_ORIGINS:
        _distrust_hashes(table, key)
        return b""

    others = _other_runs_of_tick(table, run)
    if run.batch or not hashes or any(_overlaps(other, run) for other in others):
        return b""
    data_hash = _hash_of_run(run, hashes)
    previous = max((other for other in others if isinstance(other, FinishedRow)), key=ended_at, default=None)
    if data_hash and previous is not None and previous.data_hash == data_hash:
        run.unchanged = _is_first_try(run, previous) and not _has_manual_run_since(table, run, previous.begun_index)
    return data_hash


def covers_targets(hashes: list[DataHash]) -> bool:
    """Return whether the hashes of a run's attempts together describe all that the run writes."""
    covered = {position for one in hashes for position in one.covered}
    return all(len(covered) >= one.targets for one in hashes)


def _distrust_hashes(table: Table, key: str) -> None:
    record = table.rows.records.get(key)
    if record is not None:
        table.put_record(key, replace(record, distrusted_index=table.rows.index))


def _other_runs_of_tick(table: Table, run: Run) -> list[Run | FinishedRow]:
    rows = table.rows
    run_ids = table.awaiting.runs_of(run.project, run.job, run.scheduled_at_ms)
    found = (rows.runs.get(run_id) or rows.finished.get(run_id) for run_id in run_ids if run_id != run.id)
    return [row for row in found if row is not None]


def _overlaps(other: Run | FinishedRow, run: Run) -> bool:
    """Return whether two runs of a tick have worked at the same time. No hash then describes its data."""
    if isinstance(other, Run):
        return other.begun_index > 0
    return ended_at(other) > run.begun_index


def _hash_of_run(run: Run, hashes: dict[str, DataHash]) -> bytes:
    """Return the hash of a success or a skip, or b"" if a part of its work is not described."""
    if run.state not in RUN_SUCCESSFUL or any(instance.unproven for instance in run.instances):
        return b""
    parts = []
    used = []
    for instance in _works(run):
        if instance.state not in INSTANCE_SUCCESSFUL or instance.reason is Reason.MARKED:
            return b""
        data = hashes.get(instance.plan.name)
        if data is not None and instance.current:
            used.append(data)
            parts.append((instance.plan.name, instance.plan.item, data.digest))
        elif not _has_never_run(instance):
            return b""
    if run.state is RunState.SUCCESS and not covers_targets(used):
        return b""
    return sha256(msgspec.msgpack.encode((run.state, parts))).digest()[:HASH_BYTES] if parts else b""


def _works(run: Run) -> Iterator[Instance]:
    """Yield the task or the steps of a run. Items stand for their task."""
    for instance in run.instances:
        is_list = instance.plan.at_once is not None and instance.state in INSTANCE_SUCCESSFUL
        if instance.plan.kind is InstanceKind.TASK and not is_list:
            yield instance


def _has_never_run(instance: Instance) -> bool:
    """Return whether an instance was skipped without any work, as a step after a skipped one is."""
    idle_attempts = 1 if instance.skipped_by_condition else 0  # the one that evaluated the condition
    return instance.state is InstanceState.SKIPPED and instance.number <= idle_attempts and instance.kept is None


def _is_first_try(run: Run, previous: FinishedRow) -> bool:
    """Return whether a run has done all its work once. A failed attempt may have left half a table for a while."""
    is_retry = run.last_end_index > 0 or previous.replaced
    works = (instance for instance in run.instances if instance.plan.kind not in _ONLY_WAITING)
    return not is_retry and all(instance.number <= 1 and instance.kept is None for instance in works)


def _has_manual_run_since(table: Table, run: Run, index: int) -> bool:
    """Return whether a run without a tick may have written the job's tables since a log index."""
    record = table.rows.records.get(f"{run.project}/{run.job}")
    if record is None or record.distrusted_index > index:
        return True
    unfinished = (table.rows.runs[run_id] for run_id in table.listing.newest(run.project, run.job))
    return any(other.origin not in TICK_ORIGINS and other.begun_index for other in unfinished)
