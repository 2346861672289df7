"""Runs without a tick, such as manual ones, that load the days of a scheduled job.

Such a run does not count for these days. But it changes their data, so the ticks that have read them become stale.
"""

from __future__ import annotations

from datetime import datetime

from agent.jobspec.bundle import Bundle
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.intervals import interval_of
from agent.lineage import job_links
from agent.lineage.changes import needs_older
from agent.lineage.job_keys import has_record
from agent.lineage.times import Tick
from agent.runtable import levels
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.table import Table
from agent.runtable.views.tick_names import replay_command
from agent.service.day_options import day_words, days_option
from agent.service.jobs.catalog import Catalog
from agent.util.time_sets import Periods
from agent.util.timestamps import milliseconds


async def rewritten_ticks(catalog: Catalog, bundle: Bundle, at: datetime, start_at: datetime | None) -> Periods:
    """Return the spans (after, through) of the ticks whose windows overlap that of a run. Raises BlobError.

    They include the ticks that can fall due before the run ends. start_at: when it starts, if that is later.
    """
    table = catalog.table
    key = (bundle.project, bundle.job.name)
    if table.rows.level < levels.REWRITTEN_TICKS or not has_record(table, key):
        return ()
    windows = await catalog.windows(*key)
    if windows is None or windows.latest or not windows.has_length:  # its ticks have no days of their own
        return ()
    behavior = bundle.job.behavior
    start_ms = table.rows.time_ms if start_at is None else milliseconds(start_at)
    until_ms = start_ms + round(1000 * (behavior.queue_timeout_s + behavior.timeout_s))
    try:
        interval = interval_of(bundle, at)
        spans = windows.spans_overlapping(milliseconds(interval.start), milliseconds(interval.end), until_ms)
    except ValueError:  # the run fails with this error before it writes anything
        return ()
    return tuple((first_ms - 1, last_ms) for first_ms, last_ms in spans)


def notes_on_day(table: Table, key: JobKey, windows: DataWindows | None, at_ms: int, now_ms: int) -> tuple[str, ...]:
    """Return a note if a manual run has the time of a tick, with the command that loads this day for all readers."""
    if windows is None or windows.timeline.latest_ms(at_ms) != at_ms:
        return ()
    day = day_words(windows, at_ms)
    uncounted = f"this manual run does not count as the scheduled run for {day}"
    job = windows.bundle.job
    if at_ms > now_ms or job.state or job.schedule.entries:  # no command runs such a tick
        return (uncounted,)
    command = _command_for_tick(table, key, windows, at_ms)
    if not job_links.downstreams(table, key):
        return (f"{uncounted}; `{command}` creates one that does",)
    kept = f"this manual run does not rerun the jobs downstream of {key[1]} for {day}"
    return (f"{kept}; `{command} --downstream` reloads it for all of them",)


def _command_for_tick(table: Table, key: JobKey, windows: DataWindows, tick_ms: int) -> str:
    """Return the backfill that runs one tick again. If no day selects just that tick, return a replay."""
    path = "/".join(key)
    days = days_option(windows, tick_ms, tick_ms)
    if days is None:
        return replay_command(path, tick_ms, tick_ms)
    if needs_older(table, windows.kind, Tick(*key, tick_ms)):
        return f"prime backfill {path} {days} --older --again"
    return f"prime backfill {path} {days} --again"
