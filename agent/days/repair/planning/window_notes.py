"""A plan's notes about jobs whose window or time zone was edited (docs/design/gaps.md)."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from agent.days.repair.planning.plan import RepairPlan
from agent.jobspec.coverage.gaps import period_words
from agent.jobspec.coverage.seams import window_of
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.intervals import rule_at, rule_of
from agent.jobspec.timeline import WindowRule
from agent.leader.schedules.timelines import timeline_of
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.tick_rows import WITHOUT_RUN
from agent.runtable.table import Table
from agent.runtable.ticks.tick_record import state_of
from agent.service.schedules.mixed_zones import mixed_zones
from agent.service.schedules.windows import corrections_of
from agent.util.text import listed
from agent.util.time_sets import overlaps, union


def notes_on_windows(table: Table, plan: RepairPlan) -> Iterator[tuple[JobKey, str]]:
    """Say which runs keep an old window or get a new one, and warn if the plan leaves days in two time zones."""
    for job in plan.jobs.values():
        record = table.rows.records.get(job.path)
        if job.windows is None or record is None or not record.windows:
            continue
        ticks = [tick.tick_ms for tick in job.ticks_to_run]
        if note := _kept_sizes(job.windows, ticks):
            yield job.key, f"{job.name}: {note}"
        if note := _changed_windows(table, job.windows, ticks):
            yield job.key, f"{job.name}: {note}"
        if warning := _remaining_zones(table, job.windows, ticks):
            yield job.key, f"warning: {job.name}: {warning}"


def _kept_sizes(windows: DataWindows, ticks: Sequence[int]) -> str:
    """Return a note if a run's window has a different size than the job's present one."""
    bundle = windows.bundle
    if not bundle.former_windows:
        return ""
    present = _size_of(rule_of(bundle))
    sizes = {_size_of(rule_at(bundle, tick_ms)) for tick_ms in ticks} - {present}
    if not sizes:
        return ""
    former = f"past ticks keep their window of {listed(sorted(sizes))}, although the job now uses {present}"
    return f"{former}; check that its code does not assume that size"


def _size_of(rule: WindowRule) -> str:
    """Return the size of a window as written. Only version 1 has a length without a size."""
    return "the time since the previous tick" if rule.is_incremental else rule.spec.size or "24h"


def _changed_windows(table: Table, windows: DataWindows, ticks: Sequence[int]) -> str:
    """Return a note if a tick reruns with a different window than its last run had."""
    bundle = windows.bundle
    key = bundle.project, bundle.job.name
    corrected = corrections_of(table, bundle)
    moved = (at_ms for at_ms in ticks if overlaps(corrected, at_ms - 1, at_ms) and not windows.timeline.added_at(at_ms))
    reruns = [tick_ms for tick_ms in moved if state_of(table, *key, tick_ms) not in WITHOUT_RUN]
    if not reruns:
        return ""
    recorded = timeline_of(table, *key)
    for era in recorded.eras(rule_of(bundle)):
        tick_ms = next((at_ms for at_ms in reruns if era.after_ms < at_ms <= era.through_ms), None)
        if tick_ms is None:
            continue
        old, new = window_of(recorded, era.rule, tick_ms), windows.at(tick_ms)
        if old != new:  # they are equal if only `lookback` was edited
            old_words, new_words = period_words(old, windows.zone), period_words(new, windows.zone)
            return f"reruns use the new window: the first one loads {new_words} instead of {old_words}"
    return ""


def _remaining_zones(table: Table, windows: DataWindows, ticks: Sequence[int]) -> str:
    """Return a warning if the plan loads days from a former time zone without moving all of them to the present one."""
    bundle = windows.bundle
    location = rule_of(bundle).spec.location
    in_new_zone = {tick_ms for tick_ms in ticks if rule_at(bundle, tick_ms).spec.location == location}
    in_old_zone = union((tick_ms - 1, tick_ms) for tick_ms in ticks if tick_ms not in in_new_zone)
    mixed = mixed_zones(table, bundle, in_old_zone)
    if mixed is None or not mixed.can_reload:
        return ""
    old_ticks = (tick_ms for span in mixed.ticks for tick_ms in windows.timeline.regular.within(*span))
    moves_all = all(tick_ms in in_new_zone for tick_ms in old_ticks)
    touches_old_days = any(windows.at(tick_ms)[0] < mixed.end_ms for tick_ms in ticks)
    return mixed.warning if touches_old_days and not moves_all else ""
