"""Converts a key's dates into limits on its members' ticks (docs/design/partitions.md#dates)."""

from __future__ import annotations

from datetime import date
from functools import lru_cache

from agent.jobspec.data_windows import DataWindows, last_where, times_around
from agent.jobspec.timeline import Timeline
from agent.lineage import job_links, partitions
from agent.lineage.job_keys import record_of
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.base_row import FOR_EVER, NEVER
from agent.runtable.rows.partition_rows import KeyDates
from agent.runtable.rows.schedule_rows import ALL_TICKS, TickLimits
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.ticks.key_history import last_success_ms
from agent.service.jobs.catalog import Catalog


async def limits_of(catalog: Catalog, member: JobKey, dates: KeyDates) -> TickLimits:
    """Return the ticks that a member has for its key's dates. They always include its successful ticks."""
    if dates == KeyDates():
        return ALL_TICKS
    after_ms, through_ms = await _by_dates(catalog, member, dates)
    record = record_of(catalog.table, member)
    successes = (span.after_ms for span in record.states.within() if span.state is TickState.SUCCESS)
    return TickLimits(min(after_ms, next(successes, FOR_EVER)), max(through_ms, last_success_ms(record)))


async def last_needed_day(catalog: Catalog, member: JobKey) -> str:
    """Return the earliest last day that keeps all of a member's successful ticks, or "" if any day does."""
    success_ms = last_success_ms(record_of(catalog.table, member))
    windows = await catalog.windows(*member)
    tick_ms = None if windows is None else windows.timeline.latest_ms(success_ms)
    if windows is None or tick_ms is None or await _dated_by(catalog, member, windows):
        return ""
    return windows.days(tick_ms)[0].isoformat()


async def last_loaded_day(catalog: Catalog, member: JobKey) -> str:
    """Return the first day of the newest window that a member has loaded, or "" if there is none.

    A job without a window loads no particular day, so last night's full copy does not count for today.
    """
    windows = await catalog.windows(*member)
    return await last_needed_day(catalog, member) if windows is not None and windows.has_length else ""


async def _by_dates(catalog: Catalog, member: JobKey, dates: KeyDates) -> TickLimits:
    windows = await _family_windows(catalog, member)
    if windows is None:
        return ALL_TICKS
    upstreams = await _dated_by(catalog, member, windows)
    if not upstreams:
        return _overlapping(windows, dates)
    around = [
        _around(windows.timeline, timeline, await limits_of(catalog, key, dates)) for key, timeline in upstreams.items()
    ]
    return TickLimits(min(one.after_ms for one in around), max(one.through_ms for one in around))


async def _family_windows(catalog: Catalog, member: JobKey) -> DataWindows | None:
    """Return the windows of a member's family, which no key limits, or None if it has no ticks."""
    windows = await catalog.windows(*partitions.family_key(catalog.table, member))
    return windows if windows is not None and windows.timeline.parts else None


async def _dated_by(catalog: Catalog, member: JobKey, windows: DataWindows) -> dict[JobKey, Timeline]:
    """Return the upstream members from which a member without days of its own takes its first and last tick."""
    if windows.has_length and not windows.latest:
        return {}
    table = catalog.table
    found = {}
    for key in job_links.across_builds(table, member, job_links.upstreams):
        if partitions.are_paired(table, member, key) and (upstream := await _family_windows(catalog, key)):
            found[key] = upstream.timeline
    return found


def _around(own: Timeline, upstream: Timeline, limits: TickLimits) -> TickLimits:
    """Return the ticks from the one that reads an upstream member's first tick to the one that reads its last."""
    after_ms, through_ms = limits
    if after_ms != NEVER and (first_ms := upstream.next_ms(after_ms)):
        after_ms = own.latest_ms(first_ms - 1) or NEVER
    if through_ms not in (NEVER, FOR_EVER):
        through_ms = own.next_ms(through_ms - 1) or through_ms
    return TickLimits(after_ms, through_ms)


@lru_cache(maxsize=4096)
def _overlapping(windows: DataWindows, dates: KeyDates) -> TickLimits:
    """Return the ticks whose windows overlap some dates. A tick without a window counts for the day it is due."""
    after_ms, through_ms = ALL_TICKS
    if dates.first:
        first = date.fromisoformat(dates.first)
        until_ms = times_around(windows, first, first)[1]
        after_ms = last_where(windows.timeline, lambda tick_ms: windows.days(tick_ms)[1] < first, until_ms)
    if dates.last:
        last = date.fromisoformat(dates.last)
        until_ms = times_around(windows, last, last)[1]
        through_ms = last_where(windows.timeline, lambda tick_ms: windows.days(tick_ms)[0] <= last, until_ms)
    return TickLimits(after_ms, through_ms)
