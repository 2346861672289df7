"""The note on a manual run for a scheduled day. Such a run does not count for that day, and updates no reader."""

from __future__ import annotations

from agent.jobspec.data_windows import DataWindows
from agent.lineage import job_links
from agent.lineage.changes import needs_older
from agent.lineage.times import Tick
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.table import Table
from agent.runtable.views.tick_names import replay_command
from agent.service.day_options import day_words, days_option


def notes_on_day(table: Table, key: JobKey, windows: DataWindows | None, at_ms: int, now_ms: int) -> tuple[str, ...]:
    """Return a note if a manual run has the time of a tick, with the command that loads this day for all readers."""
    if windows is None or windows.timeline.latest_ms(at_ms) != at_ms:
        return ()
    day = day_words(windows, at_ms)
    uncounted = f"this manual run does not count as the scheduled run for {day}"
    if at_ms > now_ms or windows.bundle.job.state:  # no command runs such a tick
        return (uncounted,)
    command = _command_for_tick(table, key, windows, at_ms)
    if not job_links.downstreams(table, key):
        return (f"{uncounted}; `{command}` creates one that does",)
    kept = f"after this manual run, the jobs downstream of {key[1]} keep their old data for {day}"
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
