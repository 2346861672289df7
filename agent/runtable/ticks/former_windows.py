"""The windows that the past ticks of a job have had (docs/design/gaps.md)."""

from __future__ import annotations

from collections.abc import Iterable
from operator import attrgetter

from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.rows.model import NEVER, Run
from agent.runtable.rows.tick_rows import TickRecord, TickState
from agent.runtable.rows.window_rows import WINDOWS_MAX, ReplacedWindow, WindowTerms, WindowUntil
from agent.runtable.table import Table
from agent.runtable.ticks import tick_record


def ended(table: Table, key: str, terms: WindowTerms | None) -> None:
    """Note that the ticks of a job up to now had a window, which later ones may not have."""
    record = table.rows.records.get(key)
    if record is not None:
        _store(table, key, (*record.windows, WindowUntil(table.rows.time_ms, terms)))


def reapplied(table: Table, key: str) -> None:
    """Give the ticks that were due while a job was deleted the window that it had before.

    That window is unknown if an earlier release has deleted the job.
    """
    record = table.rows.records.get(key)
    if record is not None:
        ended(table, key, record.windows[-1].terms if record.windows else None)


def run_accepted(table: Table, run: Run, cmd: c.SubmitRun) -> None:
    """Let a past tick keep the window of its new run, if that corrects its former one."""
    key = f"{run.project}/{run.job}"
    record = table.rows.records.get(key)
    if record is None or not isinstance(cmd, c.SubmitCorrecting):
        return
    after_ms, tick_ms, _state = tick_record.span_of(table, run, TickState.NONE)
    is_corrected = any(first_ms < tick_ms <= last_ms for first_ms, last_ms in cmd.corrects)
    later = [row for row in record.windows if row.until_ms >= tick_ms]
    if not is_corrected or not later or tick_record.is_added(record, tick_ms):
        return
    earlier = [row for row in record.windows if row.until_ms < tick_ms]
    former = later[0].terms
    _store(table, key, (*earlier, WindowUntil(after_ms, former), WindowUntil(tick_ms, cmd.window), *later))
    had_succeeded = tick_ms in record.repeated
    if had_succeeded and former is not None:
        _keep_replaced(table, key, ReplacedWindow(after_ms, tick_ms, former))


def _keep_replaced(table: Table, key: str, new: ReplacedWindow) -> None:
    """Store a replaced window, joined with equal neighbours. Only the oldest matter, so the newest may be dropped."""
    record = table.rows.records[key]
    kept: list[ReplacedWindow] = []
    for row in sorted((*record.replaced_windows, new), key=attrgetter("after_ms")):
        continues_last = bool(kept) and kept[-1].terms == row.terms and row.after_ms <= kept[-1].through_ms
        if continues_last:
            kept[-1] = replace(kept[-1], through_ms=max(kept[-1].through_ms, row.through_ms))
        else:
            kept.append(row)
    table.put_record(key, replace(record, replaced_windows=tuple(kept[:WINDOWS_MAX])))


def _store(table: Table, key: str, rows: Iterable[WindowUntil]) -> None:
    """Store some windows without the empty ones, and with equal neighbours joined. The oldest may become unknown."""
    windows: list[WindowUntil] = []
    for row in rows:
        if windows and row.until_ms <= windows[-1].until_ms:
            continue
        if windows and row.terms == windows[-1].terms:
            windows.pop()
        windows.append(row)
    if len(windows) > WINDOWS_MAX:
        windows[:-WINDOWS_MAX] = [WindowUntil(windows[-WINDOWS_MAX - 1].until_ms, None)]
    table.put_record(key, replace(table.rows.records[key], windows=tuple(windows)))


def timetables_known_after_ms(record: TickRecord) -> int:
    """Return the end of the last timetable that an earlier release has replaced, without recording its window."""
    unknown_count = len(record.periods) - record.known_periods
    return record.periods[unknown_count - 1].until_ms if unknown_count > 0 else NEVER


def windows_known_after_ms(record: TickRecord) -> int:
    """Return the last time at which a job had no window, or one that the record has dropped."""
    return max((row.until_ms for row in record.windows if row.terms is None), default=NEVER)
